"""Ensure that only one task at a time uses an exclusive volume.

The agent enforces this because only the node with the data can be sure which tasks are still running. A task acquires a
volume only after the last attempt of the previous holder has ended, regardless of leader decisions or delayed
assignments. Shared volumes are not locked. For a claim, the lock applies only to tasks in the same slot. In a rollout
with `overlapVolumes`, the new task holds the lock together with the task that it replaces (see `rollout_overlap`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager

from cloudless.core.model import TaskDesired, TaskState
from cloudless.core.reason_codes import Reason, ReasonCode
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.core.volumes.names import build_lock_name
from cloudless.errors import TemporaryError

MAY_RUN = frozenset({TaskState.STARTING, TaskState.RUNNING, TaskState.STOPPING})
"""The task states in which an attempt may be running."""


WAITING_FOR_COPY = "waiting for the task's volume to be copied to another node"


class VolumeLocks:
    """Tracks which task holds the lock on each exclusive volume. The runner updates `tasks`."""

    def __init__(self, tasks: Mapping[str, LocalTask], list_orphans: Callable[[], list[str]] = list) -> None:
        self._tasks = tasks
        self._list_orphans = list_orphans
        self._holders: dict[str, set[str]] = {}
        self._active_copies: Counter[str] = Counter()

    def recover(self) -> None:
        """Rebuild the volume locks from the tasks in the journal.

        A volume may have several possible holders after recovery, although only one of them can be running.
        """
        for task in self._tasks.values():
            if task.attempt and task.state in MAY_RUN:
                for volume_id in list_lock_keys(task.desired):
                    self._holders.setdefault(volume_id, set()).add(task.id)

    def acquire(self, desired: TaskDesired) -> str:
        """Acquire the locks on a task's exclusive volumes.

        Returns "" on success. Otherwise, returns the ID of a task that may still be using one of the volumes, and
        acquires nothing.
        """
        if holder := self.find_holder(desired):
            return holder
        for volume_id in list_lock_keys(desired):
            self._holders.setdefault(volume_id, set()).add(desired.id)
        return ""

    def find_holder(self, desired: TaskDesired) -> str:
        """Return the ID of a task whose lock on a volume blocks the task `desired`, or "" if there is none."""
        holders = {task_id for volume_id in list_lock_keys(desired) for task_id in self._list_holders(volume_id)}
        return min(holders - {desired.id, desired.overlapped_task_id}, default="")

    def _list_holders(self, volume_id: str) -> set[str]:
        holders = self._holders.get(volume_id, set())
        # A task that has stopped running must acquire the lock again. Otherwise, two tasks that were starting before a
        # crash would wait for each other.
        holders -= {task_id for task_id in holders if not self._may_run(task_id)}
        return holders

    def _may_run(self, task_id: str) -> bool:
        task = self._tasks.get(task_id)
        return task is not None and task.state in MAY_RUN

    @contextmanager
    def lock_for_copy(self, volume_id: str) -> Iterator[None]:
        """Block tasks from using a volume while it is copied.

        Raises TemporaryError if a task that uses the volume is still running or may start, or if there is an orphan.
        """
        if orphans := self._list_orphans():
            raise TemporaryError(f"orphaned task {orphans[0]} has not stopped yet and may be using the volume")
        self._require_ended(volume_id)
        self._active_copies[volume_id] += 1  # a counter, because an abandoned earlier copy may still hold the lock
        try:
            yield
        finally:
            self._active_copies[volume_id] -= 1

    def _require_ended(self, volume_id: str) -> None:
        tasks = (task for task in self._tasks.values() if volume_id in task.desired.volume_ids.values())
        if user := next((task.id for task in tasks if not is_final(task.state)), ""):
            raise TemporaryError(f"task {user} is using the volume and has not stopped yet")

    def is_being_copied(self, desired: TaskDesired) -> bool:
        """Return whether any of the task's volumes is being copied."""
        return any(self._active_copies[volume_id] for volume_id in desired.volume_ids.values())

    def find_users(self, volume_id: str) -> Iterable[str]:
        """Return the IDs of all starting, running or stopping tasks that mount the volume. This includes tasks that
        share the volume.
        """
        tasks = (task for task in self._tasks.values() if volume_id in task.desired.volume_ids.values())
        return [task.id for task in tasks if task.state in MAY_RUN]


def list_lock_keys(desired: TaskDesired) -> tuple[str, ...]:
    """Return the keys that are used to lock a task's exclusive volumes.

    The key is the volume ID. For a claim, the key also identifies the task's slot.
    """
    exclusive = (volume for volume in desired.spec.volumes if volume.exclusive and volume.name in desired.volume_ids)
    return tuple(
        sorted(
            {
                build_lock_name(desired.volume_ids[volume.name], desired.workload, volume, desired.slot)
                for volume in exclusive
            }
        )
    )


def describe_wait(task_id: str, data: str = "the same volume") -> Reason:
    """Return the status of a task that cannot start until the given task has stopped using `data`."""
    code = ReasonCode.WAITING_FOR_WRITER.with_subject(task_id)
    return Reason(f"waiting for task {task_id} to stop because it is using {data}", code)
