"""Measure the resource usage of this node and its tasks on demand.

The meter is idle between requests. A rate requires two samples that are at least `WINDOW_S` apart, and the first
sample may be reused from an earlier request. Concurrent callers share one measurement.
"""

from __future__ import annotations

import asyncio
import os
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cloudless.adapters.host.disk_stats import measure_space
from cloudless.adapters.host.memory_stats import get_preview_spare_bytes, measure_memory
from cloudless.adapters.host.system_stats import read_machine_usage
from cloudless.agent.tasks.overlap_memory import OverlapMemory
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.tasks.resource_usage import UNKNOWN, Usage, cpu_millicores
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import ExecutorError
from cloudless.ports import Clock, Executor
from cloudless.rpc.v1 import usage_pb2 as pb

WINDOW_S = 0.5
WINDOW_MAX_S = 30.0
"""A sample that is older than this is too stale to compute a current rate."""


@dataclass(frozen=True, slots=True)
class UsageSample:
    """A snapshot of the usage counters of the host and its tasks."""

    at_s: float
    machine: Usage
    tasks: Mapping[str, Usage]


async def measure_tasks(runner: TaskRunner, tasks: Iterable[LocalTask] | None = None) -> dict[str, Usage]:
    """Return the usage of `tasks`, or of all running tasks. Tasks whose executor does not respond are omitted."""
    by_executor: defaultdict[Executor, list[str]] = defaultdict(list)
    for task in runner.tasks.values() if tasks is None else tasks:
        if task.pid and (executor := runner.find_executor(task.id)) is not None:
            by_executor[executor].append(task.id)
    usages: dict[str, Usage] = {}
    for executor, task_ids in by_executor.items():
        with suppress(ExecutorError, OSError):
            usages |= await executor.measure_usage(task_ids)
    return usages


class UsageMeter:
    """Measures the resource usage of the node and its tasks on demand.

    `measure_tasks` returns the usage of every running task by task ID. `off_loop` runs file reads outside the event
    loop, because a failing disk can block them.
    """

    def __init__(
        self,
        node_id: str,
        data_dir: Path,
        measure_tasks: Callable[[], Awaitable[Mapping[str, Usage]]],
        clock: Clock,
        off_loop: Callable[..., Awaitable[Any]] = asyncio.to_thread,
        overlap: OverlapMemory | None = None,
    ) -> None:
        self._overlap = overlap
        self._node_id = node_id
        self._data_dir = data_dir
        self._measure_tasks = measure_tasks
        self._clock = clock
        self._off_loop = off_loop
        self._last: UsageSample | None = None
        self._measuring: asyncio.Task[pb.NodeUsage] | None = None

    async def measure(self) -> pb.NodeUsage:
        """Measure the current resource usage of this node and its tasks. This takes up to `WINDOW_S` plus the
        executors' response time.
        """
        if self._measuring is None or self._measuring.done():
            self._measuring = asyncio.create_task(self._measure(), name="usage")
        return await asyncio.shield(self._measuring)

    async def _measure(self) -> pb.NodeUsage:
        before = self._last
        if before is None or self._clock.monotonic_s() - before.at_s > WINDOW_MAX_S:
            before = await self._take_sample()
        missing_s = before.at_s + WINDOW_S - self._clock.monotonic_s()
        if missing_s > 0:
            await self._clock.sleep(missing_s)
        after = self._last = await self._take_sample()
        result: pb.NodeUsage = await self._off_loop(self._compare, before, after)
        if (memory := measure_memory()) is not None:
            result.preview_memory_bytes = get_preview_spare_bytes(memory)
        if self._overlap is not None and (spare_bytes := self._overlap.measure_spare_bytes()) is not None:
            result.spare_memory_bytes = spare_bytes
            sizes = self._overlap.measure_tasks()
            for task in result.tasks:
                task.unreclaimable_memory_bytes = sizes.get(task.task_id, 0)
        return result

    async def _take_sample(self) -> UsageSample:
        machine = await self._off_loop(read_machine_usage)
        return UsageSample(self._clock.monotonic_s(), machine, await self._measure_tasks())

    def _compare(self, before: UsageSample, after: UsageSample) -> pb.NodeUsage:
        between_s = after.at_s - before.at_s
        result = pb.NodeUsage(node_id=self._node_id, usage=_rate(before.machine, after.machine, between_s))
        if cores := os.cpu_count():  # The kernel counts whole ticks, and a busy agent notes a sample's time late.
            result.usage.cpu_millicores = min(result.usage.cpu_millicores, 1000 * cores)
        try:
            disk_space = measure_space(self._data_dir)
            result.disk_free_bytes = disk_space.free_bytes
            result.disk_total_bytes = disk_space.total_bytes
        except OSError:
            result.disk_free_bytes = result.disk_total_bytes = UNKNOWN
        for task_id, usage in sorted(after.tasks.items()):
            result.tasks.add(task_id=task_id, usage=_rate(before.tasks.get(task_id, Usage()), usage, between_s))
        return result


def _rate(before: Usage, after: Usage, between_s: float) -> pb.Usage:
    return pb.Usage(cpu_millicores=cpu_millicores(before, after, between_s), memory_bytes=after.memory_bytes)
