"""Read the recent output and the resource usage of failing workloads, and add probable causes to their problems."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from math import inf

from cloudless.core.model.network.service_fault import TIMEOUT, UNREACHABLE
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.workloads.exhausted_limits import describe_exhausted_limit
from cloudless.core.monitoring.problems.workloads.logged_errors import CRASH_KINDS, classify_output, select_tasks
from cloudless.core.state import Task, View
from cloudless.errors import CloudlessError
from cloudless.ports import Clock
from cloudless.rpc.v1.usage_pb2 import NodeUsage

PERIOD_S = 5.0
REFRESH_S = 30.0
PROBLEMS_PER_PERIOD = 4
LEAD_TIME_S = 15.0
"""The first error can be logged this long before a probe detects the failure."""

ReadOutput = Callable[[Task, float, bool], Awaitable[str]]
"""Takes a task, the maximum age of the output or 0, and whether to read the previous attempt."""
ReadUsage = Callable[[Collection[str]], Awaitable[Mapping[str, NodeUsage]]]


class CauseCheck:
    def __init__(
        self, clock: Clock, get_view: Callable[[], View], read_output: ReadOutput, read_usage: ReadUsage
    ) -> None:
        self._clock = clock
        self._get_view = get_view
        self._read_output = read_output
        self._read_usage = read_usage
        self._problems: dict[str, ClusterProblem] = {}
        self._notes: dict[str, tuple[str, str]] = {}
        self._read_at_s: dict[str, float] = {}

    def track(self, problems: Sequence[ClusterProblem]) -> None:
        """Set the current problems of all namespaces."""
        self._problems = {problem.id: problem for problem in problems}
        for problem_id in self._read_at_s.keys() - self._problems.keys():
            del self._read_at_s[problem_id]
            self._notes.pop(problem_id, None)

    def annotate(self, problem: ClusterProblem) -> ClusterProblem:
        note = "; ".join(filter(None, self._notes.get(problem.id, ())))
        return replace(problem, message=f"{problem.message}; {note}") if note else problem

    async def run(self) -> None:
        while True:
            await self._clock.sleep(PERIOD_S)
            await self.check()

    async def check(self) -> None:
        view, now_s = self._get_view(), self._clock.monotonic_s()
        reads: list[Awaitable[None]] = []
        for problem in sorted(self._problems.values(), key=lambda problem: self._read_at_s.get(problem.id, -inf)):
            if len(reads) == PROBLEMS_PER_PERIOD or now_s - self._read_at_s.get(problem.id, -inf) < REFRESH_S:
                break
            if tasks := select_tasks(view, problem):
                self._read_at_s[problem.id] = now_s
                reads.append(self._update_note(problem, tasks))
        await asyncio.gather(*reads)

    async def _update_note(self, problem: ClusterProblem, tasks: Sequence[Task]) -> None:
        """An earlier note remains if the usage fluctuates or the error has left the end of the log."""
        usage, output = await asyncio.gather(
            self._describe_usage(problem, tasks), self._describe_output(problem, tasks)
        )
        if problem.id in self._read_at_s:
            earlier_usage, earlier_output = self._notes.get(problem.id, ("", ""))
            self._notes[problem.id] = usage or earlier_usage, output or earlier_output

    async def _describe_usage(self, problem: ClusterProblem, tasks: Sequence[Task]) -> str:
        if problem.reason not in (TIMEOUT, UNREACHABLE):
            return ""
        nodes = await self._read_usage({task.desired.node_id for task in tasks})
        usage = {entry.task_id: entry.usage for node in nodes.values() for entry in node.tasks}
        notes = (
            describe_exhausted_limit(task, usage[task.id].cpu_millicores, usage[task.id].memory_bytes)
            for task in tasks
            if task.id in usage
        )
        return next(filter(None, notes), "")

    async def _describe_output(self, problem: ClusterProblem, tasks: Sequence[Task]) -> str:
        is_crash = problem.kind in CRASH_KINDS
        age_s = 0.0 if is_crash else max(0, self._clock.wall_ms() - problem.since_ms) / 1000 + LEAD_TIME_S
        for task in tasks:
            with suppress(CloudlessError):
                output = await self._read_output(task, age_s, is_crash and not task.ended)
                if error := classify_output(output):
                    return f"the log of {problem.namespace}/{task.desired.workload} mentions {error}"
        return ""
