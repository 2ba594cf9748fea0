"""Stop the task that is using up the host's memory, before the host starts to thrash.

Without swap, the kernel evicts the code of all programs before it kills one, and that can freeze a host for many
minutes. The guard needs neither Docker nor a coordinator for a kill. It measures the tasks only when the host's free
memory has changed, and `core.tasks.memory_shortage` selects the task.

The guard also acts under memory pressure if processes are stalled for 30% of the time. It must see a task's cgroup,
which excludes an agent in a container, and the process tasks of an agent without root. If a task outruns the guard, the
kernel's scores apply: -900 for the agent, the coordinator and etcd, and -500 for a recognized database.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from loguru import logger

from cloudless.adapters.host.memory_stats import HostMemory, get_floor_bytes, get_threshold_bytes
from cloudless.adapters.host.task_memory import TaskMemory
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model.node_condition import MemoryDiagnosis
from cloudless.core.tasks.memory_shortage import (
    Growth,
    MemoryHistory,
    MemorySample,
    Suspect,
    select_culprit,
    select_suspects,
)
from cloudless.core.tasks.state_machine_types import LocalTask, MemoryExhausted
from cloudless.core.text.durations import format_duration
from cloudless.core.text.quantities import format_size
from cloudless.core.volumes.database_server_identity import find_started_servers, starts_database_server
from cloudless.ports import Clock

LIMIT_STEP_MB = 50
THRASHING_PERCENT = 30.0
"""A host under memory pressure that is stalled for this share of the time has no usable reserve, even with swap."""


@dataclass(slots=True)
class MemoryGuard:
    """`kill` kills a task through its cgroup."""

    runner: TaskRunner
    tasks: TaskMemory
    kill: Callable[[str], Awaitable[object]]
    clock: Clock
    _history: MemoryHistory = field(default_factory=MemoryHistory)

    def check(self, memory: HostMemory) -> None:
        """Record a measurement of the host, and stop a task if the free memory has fallen below the floor."""
        free_bytes, floor_bytes, now_s = memory.free_bytes, get_floor_bytes(memory), self.clock.monotonic_s()
        if not self._history.needs_sample(free_bytes, floor_bytes, now_s):
            return
        has_fallen = self._history.has_fallen(free_bytes, floor_bytes)
        sizes = self.tasks.measure((task.id, task.attempt) for task in self.runner.tasks.values() if task.pid)
        self._history.add(MemorySample(now_s, free_bytes, sizes), floor_bytes)
        if has_fallen and (free_bytes < floor_bytes or _is_thrashing(memory)):
            growths = select_suspects(self._history.list_growth(memory.total_bytes, floor_bytes), floor_bytes)
            if culprit := select_culprit(map(self._describe_suspect, growths), memory.total_bytes):
                self._stop(culprit, memory)

    def diagnose(self, memory: HostMemory) -> MemoryDiagnosis | None:
        """Name the task that has grown most, unless that is too little. Only one that still grows needs a limit."""
        floor_bytes = get_floor_bytes(memory)
        growths = self._history.list_growth(memory.total_bytes, floor_bytes)
        growth = next((growth for growth in growths if growth.bytes >= floor_bytes), None)
        if growth is None or (task := self.runner.tasks.get(growth.attempt[0])) is None:
            return None
        return MemoryDiagnosis(
            workload=f"{task.desired.namespace}/{task.desired.workload}",
            growth_bytes=growth.bytes,
            size_bytes=growth.size_bytes,
            limit_mb=_suggest_limit_mb(growth, memory) if growth.ongoing_bytes else 0,
        )

    def _describe_suspect(self, growth: Growth) -> Suspect:
        task = self.runner.tasks[growth.attempt[0]]
        return Suspect(growth, task.desired.spec, self._is_migrating(task) or self._is_database(task))

    def _is_migrating(self, task: LocalTask) -> bool:
        return task.desired.step > 0 or task.desired.is_awaited_job or self.runner.progress.is_working(task)

    def _is_database(self, task: LocalTask) -> bool:
        spec, programs = task.desired.spec, self.tasks.list_programs((task.id, task.attempt))
        is_declared = starts_database_server(spec.image, (*spec.command, *spec.args))
        return is_declared or any(find_started_servers([program]) for program in programs)

    def _stop(self, culprit: Suspect, memory: HostMemory) -> None:
        """A task with data gets its stop signal, and is killed only if it then uses half of the floor."""
        task_id, attempt = culprit.growth.attempt
        is_stopping = bool(self.runner.tasks[task_id].unhealthy) or not self.runner.tasks[task_id].wanted
        is_overdue = is_stopping and memory.free_bytes < get_floor_bytes(memory) // 2
        is_killed = is_overdue or not culprit.has_data
        message = _describe_stop(culprit.growth, memory)
        self.runner.post_event(task_id, MemoryExhausted(attempt, message, is_killed))
        if is_killed:
            self.runner.background.spawn(self._kill(task_id))
        if is_killed or not is_stopping:
            logger.warning("{} task {task}: {}", "killing" if is_killed else "stopping", message, task=task_id)

    async def _kill(self, task_id: str) -> None:
        await self.kill(task_id)


def _is_thrashing(memory: HostMemory) -> bool:
    return memory.stalled_percent >= THRASHING_PERCENT and memory.available_bytes < get_threshold_bytes(memory)


def _suggest_limit_mb(growth: Growth, memory: HostMemory) -> int:
    """At the limit, the host needs no swap and stays clear of the floor. The margin is at most a quarter."""
    fitting_bytes = growth.size_bytes + memory.available_bytes - memory.swap_used_bytes - get_floor_bytes(memory)
    limit_bytes = max(0, fitting_bytes - min(get_threshold_bytes(memory), fitting_bytes // 4))
    return (limit_bytes >> 20) // LIMIT_STEP_MB * LIMIT_STEP_MB


def _describe_stop(growth: Growth, memory: HostMemory) -> str:
    recent = f"by {format_size(growth.bytes)} in the last {format_duration(growth.period_s)}"
    size = format_size(growth.size_bytes)
    cause = f"the node ran short of memory and stopped the task at {size}, after it had grown {recent}"
    limit_mb = _suggest_limit_mb(growth, memory)
    return f"{cause} (`mem_limit: {limit_mb}m` would protect the other services)" if limit_mb else cause
