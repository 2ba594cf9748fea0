"""Kill the stopping tasks that a failed disk, pool or Docker engine keeps from exiting.

A task whose killed processes still wait for the disk stays STOPPING with the reason `CUT_OFF`. That permits a failover.
It permits neither a move nor a new task on this node, because a write that is in progress may still complete.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field

from cloudless.core.model import ExecutorKind, Instance, NodeCondition, TaskState
from cloudless.core.model.node_condition import DISK_FAILED, POOL_BROKEN, RUNTIME_FAILURES, RUNTIME_GRACE_S
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.tasks.state_machine_types import Event, Exited, LocalTask, StatusMessageChanged
from cloudless.ports import Clock

PERIOD_S = 1.0
KILLED = "killed through its cgroup, because the node's disk or Docker has failed"
MAY_START = "an unfinished start may still complete; repair the host or turn it off"
NOT_KILLED = "the agent cannot kill the task through its cgroup; repair the host or turn it off"


@dataclass(slots=True)
class TaskCutoff:
    """`kill` returns how many of a task's processes have not exited yet, or None if one may still run."""

    tasks: Mapping[str, LocalTask]
    post_event: Callable[[str, Event], None]
    list_conditions: Callable[[], Iterable[NodeCondition]]
    kill: Callable[[str], Awaitable[int | None]]
    clock: Clock
    _reported_s: dict[str, float] = field(default_factory=dict)
    _stopping_since_s: dict[str, float] = field(default_factory=dict)

    async def run(self) -> None:
        while True:
            await self.clock.sleep(PERIOD_S)
            await self.check()

    async def check(self) -> None:
        now_s = self.clock.monotonic_s()
        stopping = [task for task in self.tasks.values() if task.state is TaskState.STOPPING]
        self._stopping_since_s = {task.id: self._stopping_since_s.get(task.id, now_s) for task in stopping}
        conditions = self._list_lasting_conditions(now_s)
        for task in stopping:
            if now_s - self._stopping_since_s[task.id] >= _find_grace_s(task, conditions):
                self.post_event(task.id, await self._cut_off(task))

    def _list_lasting_conditions(self, now_s: float) -> list[NodeCondition]:
        """A slow engine is briefly reported as hung, and can still stop its containers cleanly."""
        conditions = list(self.list_conditions())
        self._reported_s = {condition.kind: self._reported_s.get(condition.kind, now_s) for condition in conditions}
        return [c for c in conditions if c.unwritable_ms or now_s - self._reported_s[c.kind] >= RUNTIME_GRACE_S]

    async def _cut_off(self, task: LocalTask) -> Event:
        remaining = await self.kill(task.id)
        if remaining is None:
            return StatusMessageChanged(task.attempt, NOT_KILLED)
        if not task.pid:
            return StatusMessageChanged(task.attempt, MAY_START)
        if remaining:
            return StatusMessageChanged(task.attempt, KILLED, ReasonCode.CUT_OFF)
        return Exited(Instance(task_id=task.id, attempt=task.attempt, running=False, message=KILLED))


def _find_grace_s(task: LocalTask, conditions: Collection[NodeCondition]) -> float:
    """A task that cannot write to its volume cannot shut down cleanly either, so it needs no grace period."""
    is_unwritable = task.desired.protected_volume_ids and any(condition.unwritable_ms for condition in conditions)
    if is_unwritable or task.reason_code == ReasonCode.CUT_OFF:
        return 0.0
    causes = {DISK_FAILED}
    if task.desired.protected_volume_ids:
        causes.add(POOL_BROKEN)
        if task.desired.spec.executor is ExecutorKind.DOCKER:
            causes |= RUNTIME_FAILURES
    return task.desired.spec.stop_grace_s if any(condition.kind in causes for condition in conditions) else math.inf
