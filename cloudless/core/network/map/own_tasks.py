"""What an agent makes of its own tasks: whether one is an endpoint, and for how long it may drain before it stops."""

from __future__ import annotations

from cloudless.core.model import TaskState
from cloudless.core.network.map.derive import build_task_entry
from cloudless.core.network.map.entries import TASKS, MapEntry
from cloudless.core.tasks.disconnected import is_fenced
from cloudless.core.tasks.local_task import LocalTask

DRAIN_MAX_S = 5.0


def derive_own_entry(task: LocalTask, host: str) -> MapEntry:
    """Return the entry that coordinators derive once they have heard how the task is."""
    if task.wanted and task.state is TaskState.RUNNING and task.ready:
        return build_task_entry(task.desired, host, task.ports)
    return MapEntry(key=TASKS + task.id)


def find_drain_s(task: LocalTask, unanswered_s: float) -> float:
    """Return for how long a stop signal may wait for other nodes, no coordinator having answered for `unanswered_s`.

    Never beyond `stopAfter`, and not if a person has given the task up: the next writer of its volume relies on both.
    """
    lives = task.state in (TaskState.RUNNING, TaskState.STOPPING) and task.started_at_ms
    was_endpoint = task.ports and (task.ready or task.ready_since_ms)
    if not lives or not was_endpoint or task.desired.given_up or is_fenced(task):
        return 0.0
    stop_after_s = task.desired.spec.stop_after_s
    return max(0.0, min(DRAIN_MAX_S, stop_after_s - unanswered_s)) if stop_after_s else DRAIN_MAX_S
