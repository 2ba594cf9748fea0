"""One task at a time has a volume: here, on the node that has the data, it is known for sure who still runs.

Whatever leaders decide and however late this agent hears of it, a task gets a volume only when the last attempt of any
other that had it has ended. Volumes that tasks share are not asked about, and of a claim only the tasks of one slot.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager

from cloudless.core.model import TaskDesired, TaskState
from cloudless.core.tasks.local_task import LocalTask
from cloudless.core.tasks.states import is_final
from cloudless.core.volumes.names import name_lock
from cloudless.errors import Temporary

MAY_RUN = frozenset({TaskState.STARTING, TaskState.RUNNING, TaskState.STOPPING})
"""States in which an attempt may be under way."""


LENT = "waits until its volume has been copied to another node"


class VolumeUse:
    """Who may have which volume, among the node's `tasks`, which others change."""

    def __init__(self, tasks: Mapping[str, LocalTask]) -> None:
        self._tasks = tasks
        self._holders: dict[str, set[str]] = {}
        self._lent: Counter[str] = Counter()

    def recover(self) -> None:
        """Find out from the tasks of an earlier life who may have a volume still: also several, one of which runs."""
        for task in self._tasks.values():
            if task.attempt and task.state in MAY_RUN:
                for volume_id in volumes_of_its_own(task.desired):
                    self._holders.setdefault(volume_id, set()).add(task.id)

    def take(self, desired: TaskDesired) -> str:
        """Give a task its volumes; return "" or the task that may still run with one of them, changing nothing."""
        wanted = volumes_of_its_own(desired)
        for volume_id in wanted:
            if holder := self.find_holder(volume_id, other_than=desired.id):
                return holder
        self._holders.update((volume_id, {desired.id}) for volume_id in wanted)
        return ""

    def find_holder(self, volume_id: str, other_than: str = "") -> str:
        """Return the task that may run with the volume, "" if none does."""
        holders = self._holders.get(volume_id, set())
        # Who has let go has to ask again: two that were to start before a crash would wait for each other.
        holders -= {task_id for task_id in holders if not self._may_run(task_id)}
        return min(holders - {other_than}, default="")

    def _may_run(self, task_id: str) -> bool:
        task = self._tasks.get(task_id)
        return task is not None and task.state in MAY_RUN

    @contextmanager
    def lend(self, volume_id: str) -> Iterator[None]:
        """Keep all tasks from a volume while it is copied. Raises Temporary while one may write to it, or start."""
        self._require_ended(volume_id)
        self._lent[volume_id] += 1  # whoever had it copied before may be gone without a word
        try:
            yield
        finally:
            self._lent[volume_id] -= 1

    def _require_ended(self, volume_id: str) -> None:
        tasks = (task for task in self._tasks.values() if volume_id in task.desired.volume_ids.values())
        if user := next((task.id for task in tasks if not is_final(task.state)), ""):
            raise Temporary(f"task {user} has not ended, which has the volume")

    def is_lent(self, desired: TaskDesired) -> bool:
        """Return whether a volume of the task is being copied."""
        return any(self._lent[volume_id] for volume_id in desired.volume_ids.values())

    def find_users(self, volume_id: str) -> Iterable[str]:
        """Return the tasks that may run with the volume, shared or not."""
        tasks = (task for task in self._tasks.values() if volume_id in task.desired.volume_ids.values())
        return [task.id for task in tasks if task.state in MAY_RUN]


def volumes_of_its_own(desired: TaskDesired) -> tuple[str, ...]:
    """Return what a task has to itself of persistent volumes: their ids, and of claims the part of its slot."""
    alone = (volume for volume in desired.spec.volumes if volume.exclusive and volume.name in desired.volume_ids)
    return tuple(
        sorted({name_lock(desired.volume_ids[one.name], desired.workload, one, desired.slot) for one in alone})
    )
