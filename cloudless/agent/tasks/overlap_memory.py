"""Let a replacement start next to an old task only if the node has enough memory for both.

The replacement is expected to need as much memory as the old task uses now. It must leave the threshold of the
`memory-pressure` condition free, and the memory that other replacements on the node are still going to take. Otherwise
it is blocked, and the leader stops the old task first (`core.orchestration.start_first.memory_shortage`).

A task that stops is measured too, because its replacement needs the freed memory again. Nothing is journaled, so a
restarted agent does not count the replacements that started earlier.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cloudless.adapters.host.memory_stats import get_threshold_bytes, measure_memory
from cloudless.adapters.host.task_memory import TaskMemory
from cloudless.agent.tasks.volumes.locks import MAY_RUN
from cloudless.core.model import TaskState
from cloudless.core.reason_codes import Reason, ReasonCode
from cloudless.core.tasks.crash_history import FailureReason
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.ports import Clock

GROWTH_S = 120.0
"""How long a replacement is expected to grow even if it is already ready."""
REPLACEMENT_DELAY_S = 15.0
"""How long the memory of a terminated task is kept for a replacement that has not been assigned yet."""

_Slot = tuple[str, int]


@dataclass(slots=True)
class _Expectation:
    """The memory that the tasks of a slot will use together, as of the admission or the stop of `task_id`."""

    task_id: str
    memory_bytes: int
    since_s: float


class OverlapMemory:
    """Blocks no task until `meter` is set. The runner updates `tasks`."""

    def __init__(self, tasks: Mapping[str, LocalTask], clock: Clock) -> None:
        self.meter: TaskMemory | None = None
        self._tasks = tasks
        self._clock = clock
        self._expectations: dict[_Slot, _Expectation] = {}
        self._awaited_ids: dict[str, str] = {}

    def after_step(self, before: LocalTask, after: LocalTask) -> None:
        if self.meter is None:
            return
        slot = _get_slot(after)
        if before.wanted and not after.wanted and before.state is TaskState.RUNNING and not after.desired.run:
            self._expectations[slot] = _Expectation(after.id, self._sum_bytes([before]), self._clock.monotonic_s())
        elif is_final(after.state) and not is_final(before.state):
            expectation = self._expectations.get(slot)
            if expectation is not None and expectation.task_id == after.id:
                expectation.since_s = self._clock.monotonic_s()

    def forget(self, task_id: str) -> None:
        self._awaited_ids.pop(task_id, None)
        if len(self._expectations) > len(self._tasks):
            self._drop_settled()

    def find_blocker(self, task: LocalTask) -> Reason:
        """Return why a task must wait for an old task to stop, or an empty reason if it may start.

        A task that has already run is never blocked, so that a crashing version cannot displace the old task.
        """
        has_run = task.crash_history is not None and task.crash_history.reason != FailureReason.START_FAILED
        old = self._find_old_task(task) if task.desired.checks_memory and not has_run else None
        if old is None or self._admit(task, old):
            return Reason()
        self._awaited_ids[task.id] = old.id
        message = f"waiting for task {old.id} to stop because the node does not have enough memory for both"
        return Reason(message, ReasonCode.WAITING_FOR_MEMORY.with_subject(old.id))

    def measure_spare_bytes(self, excluded: _Slot | None = None) -> int | None:
        """Return the memory that a second task may take, or None if it is unknown. The result can be negative."""
        memory = measure_memory() if self.meter is not None else None
        if memory is None:
            return None
        self._drop_settled()
        spare_bytes = memory.available_bytes - get_threshold_bytes(memory)
        for slot, expectation in self._expectations.items():
            if slot != excluded:
                spare_bytes -= max(0, expectation.memory_bytes - self._sum_bytes(self._list_live(slot)))
        return spare_bytes

    def measure_tasks(self, tasks: Iterable[LocalTask] | None = None) -> dict[str, int]:
        """Return the bytes that the running tasks use, by task ID. A task that cannot be measured has its request."""
        running = [task for task in (self._tasks.values() if tasks is None else tasks) if task.pid]
        sizes = self.meter.measure((task.id, task.attempt) for task in running) if self.meter is not None else {}
        return {
            task.id: sizes.get((task.id, task.attempt), task.desired.spec.requests.memory_mb << 20) for task in running
        }

    def _find_old_task(self, task: LocalTask) -> LocalTask | None:
        """Return the task that this task replaces, or another old replica on this node. A task awaits only one."""
        desired, awaited_id = task.desired, self._awaited_ids.get(task.id)
        candidates = (
            other
            for other in self._tasks.values()
            if other.state in MAY_RUN and other.desired.workload_uid == desired.workload_uid and not other.desired.run
            if other.desired.task_generation != desired.task_generation and awaited_id in (None, other.id)
        )
        return min(candidates, key=lambda other: (other.desired.slot != desired.slot, other.id), default=None)

    def _admit(self, task: LocalTask, old: LocalTask) -> bool:
        """Return whether a second task fits, and if so, set its memory aside."""
        slot = _get_slot(task)
        spare_bytes, needed_bytes = self.measure_spare_bytes(excluded=slot), self._sum_bytes([old])
        if spare_bytes is not None and needed_bytes > spare_bytes:
            return False
        kept_bytes = self._sum_bytes(other for other in self._list_live(slot) if other.wanted)
        self._expectations[slot] = _Expectation(task.id, kept_bytes + needed_bytes, self._clock.monotonic_s())
        return True

    def _drop_settled(self) -> None:
        now_s = self._clock.monotonic_s()
        for slot, expectation in list(self._expectations.items()):
            live = self._list_live(slot)
            is_steady = all(task.wanted and task.state is TaskState.RUNNING and task.ready for task in live)
            if is_steady and now_s - expectation.since_s >= (GROWTH_S if live else REPLACEMENT_DELAY_S):
                del self._expectations[slot]

    def _list_live(self, slot: _Slot) -> list[LocalTask]:
        tasks = (task for task in self._tasks.values() if _get_slot(task) == slot and not task.desired.run)
        return [task for task in tasks if not is_final(task.state)]

    def _sum_bytes(self, tasks: Iterable[LocalTask]) -> int:
        return sum(self.measure_tasks(tasks).values())


def _get_slot(task: LocalTask) -> _Slot:
    return task.desired.workload_uid, task.desired.slot
