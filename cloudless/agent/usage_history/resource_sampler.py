"""Sample the resource usage and the shortages of this host and of each workload that has running tasks on it."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from cloudless.adapters.host.system_stats import read_machine_usage
from cloudless.agent.tasks.resource_usage import measure_tasks
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import ExecutorKind
from cloudless.core.monitoring.usage_history import shortages
from cloudless.core.monitoring.usage_history.series import CPU, MEMORY, NODE, SeriesKey
from cloudless.core.tasks.resource_usage import UNKNOWN, Usage, cpu_millicores
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.ports import Clock

BATCH_SIZE = 6
"""This is below the limit for concurrent Docker calls, so that sampling does not delay starting and stopping tasks."""
TIMEOUT_S = 30.0


class _Reading(NamedTuple):
    at_s: float
    usage: Usage


_UNMEASURED = _Reading(0.0, Usage())
_Pair = tuple[str, _Reading, _Reading]
"""The owner of a series, and the previous and the current reading of the host or of one task."""


class ResourceSampler:
    """Memory usage is the value at the time of the sample. All other values are averages since the previous sample."""

    def __init__(self, runner: TaskRunner, clock: Clock, read_host: Callable[[], Usage] = read_machine_usage) -> None:
        self._runner = runner
        self._clock = clock
        self._read_host = read_host
        self._host = _UNMEASURED
        self._attempts: dict[tuple[str, int], _Reading] = {}

    async def sample(self) -> dict[SeriesKey, float]:
        """If one task of a workload cannot be measured, the workload's value is UNKNOWN instead of too low."""
        host = _Reading(self._clock.monotonic_s(), await asyncio.to_thread(self._read_host))
        tasks = [task for task in self._runner.tasks.values() if task.pid]
        readings = await self._measure(tasks)
        pairs = [(NODE, self._host, host)] + [
            (f"{task.desired.namespace}/{task.desired.workload}", self._get_baseline(task), readings[task.id])
            for task in tasks
        ]
        self._host = host
        self._attempts = {(task.id, task.attempt): readings[task.id] for task in tasks}
        return _compute_usage(pairs) | _compute_shortages(pairs)

    async def _measure(self, tasks: list[LocalTask]) -> dict[str, _Reading]:
        readings = {task.id: _UNMEASURED for task in tasks}
        with suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT_S):
                for start in range(0, len(tasks), BATCH_SIZE):
                    usages = await measure_tasks(self._runner, tasks[start : start + BATCH_SIZE])
                    now_s = self._clock.monotonic_s()
                    readings |= {task_id: _Reading(now_s, usage) for task_id, usage in usages.items()}
        return readings

    def _get_baseline(self, task: LocalTask) -> _Reading:
        if previous := self._attempts.get((task.id, task.attempt)):
            return previous
        # Each attempt of a container has its own counters, but the attempts of a process share one cgroup.
        has_new_counter = task.attempt == 1 or task.desired.spec.executor is ExecutorKind.DOCKER
        if has_new_counter and self._host is not _UNMEASURED:
            return _Reading(self._host.at_s, Usage(cpu_s=0, counters=shortages.NEW_TASK_COUNTERS))
        return _UNMEASURED


def _compute_usage(pairs: list[_Pair]) -> dict[SeriesKey, float]:
    parts: defaultdict[SeriesKey, list[float]] = defaultdict(list)
    for owner, before, after in pairs:
        parts[SeriesKey(owner, "", CPU)].append(cpu_millicores(before.usage, after.usage, after.at_s - before.at_s))
        parts[SeriesKey(owner, "", MEMORY)].append(after.usage.memory_bytes)
    return {key: UNKNOWN if UNKNOWN in values else sum(values) for key, values in parts.items()}


def _compute_shortages(pairs: list[_Pair]) -> dict[SeriesKey, float]:
    parts: defaultdict[SeriesKey, list[float]] = defaultdict(list)
    for owner, before, after in pairs:
        readings = shortages.compute_shortages(before.usage.counters, after.usage.counters, after.at_s - before.at_s)
        for metric in shortages.HOST_METRICS if owner == NODE else shortages.WORKLOAD_METRICS:
            parts[SeriesKey(owner, "", metric)].append(readings[metric])
    return {key: shortages.combine_tasks(key.metric, values) for key, values in parts.items()}
