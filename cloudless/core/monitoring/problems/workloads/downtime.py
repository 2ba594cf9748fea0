"""Determine since when a replica has been down, why, and from when that is a problem.

::

    the replica                                                   is a problem after
    ────────────────────────────────────────────────────────────  ────────────────────────────────────────
    is paused, or has started to fail its health check            no delay
    stopped serving by itself                                     `OUTAGE_GRACE_MS` (*)
    cannot be started, or has used up its health check's retries  `OUTAGE_GRACE_MS` (*)
    waits for a dependency that is failed, stopped or missing     `OUTAGE_GRACE_MS` (*)
    was replaced or restarted on purpose, and is running again    its start period + `OUTAGE_GRACE_MS` (*)
    is in any other state, such as pulling its image              `STARTUP_GRACE_MS`

    (*) only if the workload has no ready replica
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PENDING_START_ANNOTATION
from cloudless.core.model import StartCondition, TaskState, WorkloadRecord
from cloudless.core.orchestration.migrations import describe_migration, get_progress
from cloudless.core.orchestration.start_order.conditions import UnmetDependency, find_failed_dependency
from cloudless.core.orchestration.unhealthy_replicas import STARTUP_GRACE_MS
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.tasks.crash_history import FailureReason

OUTAGE_GRACE_MS = 60_000
CLOCK_SKEW_MS = 5_000


@dataclass(frozen=True, slots=True)
class Downtime:
    """`since_ms` is 0 if it is unknown. `due_ms` is the time from which the downtime is a problem."""

    since_ms: int
    due_ms: int
    reason: str = FailureReason.NOT_READY
    message: str = ""


def evaluate_downtime(record: WorkloadRecord, tasks: Sequence[Task], *, is_outage: bool) -> Downtime:
    """Evaluate a replica that is not ready. `tasks` are all stored tasks of its slot, oldest first."""
    current = next((task for task in reversed(tasks) if task.active), None)
    reason, message = _describe_state(current or next((task for task in tasks[-1:] if task.wanted), None))
    if current is not None and current.observed is not None:
        if is_paused(current):
            return Downtime(0, 0, reason, message)
        if has_lost_readiness(current) and not 0 < current.desired.restart_attempt == current.observed.attempt:
            return Downtime(current.observed.ready_since_ms, 0, reason, message)
    served = _find_last_serving(record, tasks)
    down_ms = _get_down_since_ms(served) if served else 0
    start_ms = _find_start_ms(current) if current else max([record.updated_at_ms, *map(get_last_change_ms, tasks)])
    due_ms = [start_ms + STARTUP_GRACE_MS + 1]
    if is_outage and served is not None and served.wanted and not _was_restarted(served):
        due_ms.append(down_ms + OUTAGE_GRACE_MS)
    elif is_outage and current is not None and (observed := current.observed) is not None:
        # A start that makes progress, such as a pull, has a message.
        is_retrying = observed.state is TaskState.STARTING and observed.attempt > 1 and not observed.message
        if is_retrying or observed.state is TaskState.BACKOFF or observed.readiness_failure:
            due_ms.append(start_ms + OUTAGE_GRACE_MS)
        elif served is not None and observed.state is TaskState.RUNNING and not observed.ready_since_ms:
            due_ms.append(observed.started_at_ms + _get_start_period_ms(current) + OUTAGE_GRACE_MS)
    return Downtime(down_ms or start_ms, min(due_ms), reason, message)


def is_dependency_stuck(view: View, record: WorkloadRecord, awaited: Sequence[UnmetDependency], now_ms: int) -> bool:
    """Return whether an awaited workload, or the owner of a sidecar, cannot start unless a user acts."""
    for name in filter(None, (record.spec.container.sidecar_of.workload, *(entry.workload for entry in awaited))):
        other = view.workloads.get((record.namespace, name))
        if other is None or not (other.record.spec.replicas or PENDING_START_ANNOTATION in other.record.annotations):
            return True
    return find_failed_dependency(view, record.namespace, awaited, now_ms, {}) is not None


def is_exited_server(view: View, record: WorkloadRecord, task: Task) -> bool:
    """Return whether a task that has exited with 0 was meant to keep running, unlike a job."""
    observed, service = task.observed, record.spec.service
    if observed is None or ONE_OFF_ANNOTATION in record.annotations:
        return False
    is_exposed = service.routes or any(port.published for port in service.ports)
    was_healthy = task.desired.spec.readiness_probe is not None and observed.ready_since_ms > 0
    if not (is_exposed or was_healthy or ReasonCode.STOPPED_EXTERNALLY.matches(observed.reason_code)):
        return False
    others = (workload.record for ref, workload in view.workloads.items() if ref[0] == record.namespace)
    awaited = (entry for other in others for entry in other.spec.after if entry.workload == record.name)
    return all(entry.condition is not StartCondition.COMPLETED for entry in awaited)


def is_paused(task: Task) -> bool:
    return task.observed is not None and task.observed.reason_code == ReasonCode.CONTAINER_PAUSED


def has_lost_readiness(task: Task) -> bool:
    observed = task.observed
    return (
        observed is not None and task.state is TaskState.RUNNING and not observed.ready and observed.ready_since_ms > 0
    )


def get_last_change_ms(task: Task) -> int:
    reported_ms = (task.observed.started_at_ms, task.observed.finished_at_ms) if task.observed else ()
    return max(task.desired.created_at_ms, task.desired.stopped_at_ms, *reported_ms)


def _find_last_serving(record: WorkloadRecord, tasks: Sequence[Task]) -> Task | None:
    """Return the task that was ready last, unless the slot was empty on purpose afterward, as after `compose stop`."""
    needed_ms = record.updated_at_ms
    for task in sorted(tasks, key=lambda task: (task.ended, -task.desired_create_revision)):
        ended_ms = get_last_change_ms(task) if task.ended else needed_ms
        if ended_ms < needed_ms - CLOCK_SKEW_MS:
            return None
        if _get_down_since_ms(task):
            return task
        needed_ms = min(needed_ms, task.desired.created_at_ms)
    return None


def _get_down_since_ms(task: Task) -> int:
    return task.observed.down_since_ms if task.observed else 0


def _find_start_ms(task: Task) -> int:
    """Return since when an active task has been trying to become ready. Failed attempts do not reset the time."""
    observed = task.observed
    if observed is None or observed.down_since_ms or observed.crash_history:
        return _get_down_since_ms(task) or task.desired.created_at_ms
    return get_last_change_ms(task) if observed.started_at_ms or observed.restarts else task.desired.created_at_ms


def _was_restarted(task: Task) -> bool:
    observed = task.observed
    return observed is not None and not task.crashes and task.desired.restart_attempt >= max(1, observed.attempt - 1)


def _get_start_period_ms(task: Task) -> int:
    probe = task.desired.spec.readiness_probe
    return int(max(probe.start_period_s, probe.initial_delay_s) * 1000) if probe else 0


def _describe_state(task: Task | None) -> tuple[str, str]:
    if task is None or (observed := task.observed) is None:
        return FailureReason.NOT_READY, ""
    if is_paused(task):
        return FailureReason.PAUSED, f"the container is paused on node {task.desired.node_id}"
    if get_progress(task).is_working:
        return FailureReason.NOT_READY, describe_migration(task)
    if observed.state is TaskState.RUNNING and observed.message:
        return FailureReason.HEALTH_CHECK, observed.readiness_failure or observed.message
    history = observed.crash_history
    if history and (history.last_at_ms == observed.finished_at_ms or (task.crashes and not observed.message)):
        return history.reason, history.message
    return FailureReason.NOT_READY, observed.message
