"""Track the sessions in which users can write through a task, for `TaskObserved.access_mark`.

A mark changes in memory before the session starts, and a terminated task accepts no session. A task's final report
therefore covers all of its sessions. Marks are not journaled, because every agent process issues different ones.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from cloudless.core.model.task import NEVER_ACCESSED
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.errors import NotFound


class AccessTracker:
    """`report` is called with the ID of each task whose mark has changed."""

    def __init__(self, tasks: Mapping[str, LocalTask], report: Callable[[str], None]) -> None:
        self.incarnation = 0
        self._tasks = tasks
        self._report = report
        self._marks: dict[str, str] = {}
        self._open_sessions: Counter[str] = Counter()
        self._mark_count = 0

    def get_mark(self, task_id: str) -> str:
        return "" if self._open_sessions[task_id] else self._marks.get(task_id, NEVER_ACCESSED)

    def renew_mark(self, task_id: str) -> None:
        self._mark_count += 1
        self._marks[task_id] = f"{self.incarnation}.{self._mark_count}"

    def forget(self, task_id: str) -> None:
        self._marks.pop(task_id, None)

    @contextmanager
    def track_session(self, task_id: str) -> Iterator[None]:
        """Mark a known task and the tasks that share its namespaces. Raises NotFound if the task has terminated."""
        task = self._tasks[task_id]
        if is_final(task.state):
            raise NotFound(f"task {task_id} is not running")
        reachable = Counter(other.id for other in self._tasks.values() if _get_owner_id(other) == _get_owner_id(task))
        for idle_id in reachable.keys() - self._open_sessions.keys():
            self.renew_mark(idle_id)
            self._report(idle_id)
        self._open_sessions += reachable
        try:
            yield
        finally:
            self._open_sessions -= reachable
            for idle_id in reachable.keys() - self._open_sessions.keys():
                self._report(idle_id)


def _get_owner_id(task: LocalTask) -> str:
    return task.desired.owner_task_id or task.id
