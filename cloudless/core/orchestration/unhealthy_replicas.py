"""Count the unhealthy replicas of each workload for alerting.

The count is cheap to compute, and a grace period for new tasks prevents premature alerts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from cloudless.core.model import TaskState
from cloudless.core.state.cluster_view import Task, View

STARTUP_GRACE_MS = 300_000
"""The time that a new task is given to start and become ready."""
_FAILURE_STATES = (TaskState.BACKOFF, TaskState.FAILED, TaskState.STOPPED)

Ref = tuple[str, str]


def count_unhealthy_replicas(view: View, unplaced: Mapping[Ref, int], now_ms: int) -> dict[Ref, int]:
    """Return the number of failing, unready or unplaced replicas of each workload.

    The result is keyed by (namespace, name). Each replica is evaluated by its newest task, and a completed task is
    healthy. A workload that has no tasks because it is waiting for a dependency also counts, because the dependency may
    never be met.
    """
    newest: dict[tuple[Ref, int], Task] = {}
    for task in view.tasks.values():
        desired = task.desired
        if not task.wanted or desired.run:
            continue
        slot_key = ((desired.namespace, desired.workload), desired.slot)
        existing = newest.get(slot_key)
        if existing is None or existing.desired_create_revision < task.desired_create_revision:
            newest[slot_key] = task
    counts = Counter(ref for (ref, _), task in newest.items() if _is_unhealthy(task, now_ms))
    counts.update(unplaced)
    counts |= _count_awaiting_dependencies(view, now_ms)
    return {ref: count for ref, count in counts.items() if count and ref in view.workloads}


def _count_awaiting_dependencies(view: View, now_ms: int) -> Counter[Ref]:
    waiting = {ref: workload.record for ref, workload in view.workloads.items() if workload.record.spec.after}
    return Counter(
        {
            ref: record.spec.replicas
            for ref, record in waiting.items()
            if not (record.spec.schedule or view.tasks_of(*ref)) and now_ms - record.created_at_ms > STARTUP_GRACE_MS
        }
    )


def _is_unhealthy(task: Task, now_ms: int) -> bool:
    observed = task.observed
    if observed is not None:
        if observed.state in _FAILURE_STATES:
            return True
        if observed.state is TaskState.COMPLETED or (observed.state is TaskState.RUNNING and observed.ready):
            return False
    return now_ms - task.desired.created_at_ms > STARTUP_GRACE_MS
