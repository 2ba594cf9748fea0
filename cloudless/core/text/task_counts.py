"""Format the task counts of a workload."""

from __future__ import annotations

from typing import Protocol


class TaskCounts(Protocol):
    """The fields of the API's workload summary that describe the progress of a rollout."""

    desired: int
    active: int
    ready: int
    updated: int
    completed: int
    failed: int
    state: str


def format_task_counts(summary: TaskCounts) -> str:
    """Return a summary of task counts, such as `5 of 5 ready, 2 updated, 3 old`.

    For a finished job, the summary has the form `5 of 5 completed`.
    """
    if summary.state == "SCHEDULED":
        return "scheduled"
    if summary.completed and not summary.active:
        parts = [f"{summary.completed} of {summary.desired} completed"]
    else:
        parts = [f"{summary.ready} of {summary.desired} ready", f"{summary.updated} updated"]
        parts += [f"{summary.active - summary.updated} old"] if summary.active > summary.updated else []
        parts += [f"{summary.completed} completed"] if summary.completed else []
    parts += [f"{summary.failed} failed"] if summary.failed else []
    return ", ".join(parts)
