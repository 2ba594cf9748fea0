"""Derive the state of a run from its task, and decide when the run must end.

A run is never repeated, because its command may have had an effect. A run on an unreachable node stays active until
its timeout.

Timeouts never compare the clocks of two machines. The leader stores the elapsed time at checkpoints, and the next
leader continues from the last checkpoint. A leader change can therefore extend a timeout, but never shortens it. The
default timeout of a pre-deploy step limits only the time without progress.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import TaskObserved, TaskState, WorkloadRecord
from cloudless.core.model.run import Run, RunState, RunTrigger
from cloudless.core.orchestration.migrations import find_data_operation_end_ms, find_migration, get_progress
from cloudless.core.orchestration.node_downtime import REMOVED_S
from cloudless.core.orchestration.restart_backoff import describe_exit
from cloudless.core.orchestration.sidecars.owner_binding import find_lost_owner
from cloudless.core.orchestration.task_inventory import Occupant
from cloudless.core.orchestration.task_transactions import DecisionStamp
from cloudless.core.orchestration.volumes.image_volumes import find_lost_image_volume
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.state.releases import is_rollback
from cloudless.core.text.durations import format_duration
from cloudless.core.volumes.task_binding import find_stop_reason

START_TIMEOUT_S = 600.0
"""How long a manual or pre-deploy run may stay pending. A scheduled run waits until it can start."""
CHECKPOINTS = 4
CHECKPOINT_INTERVAL_MIN_MS = 1_000
SIGNAL_EXIT_CODE_BASE = 128


def evaluate_run(view: View, record: WorkloadRecord, run: Run, occupant: Occupant | None, stamp: DecisionStamp) -> Run:
    """Return the run in its current state. `occupant` is the run's task, unless that task has terminated."""
    task = view.tasks.get(run.task_id)
    if task is not None and task.observed is not None and task.ended:
        return _record_exit(run, task, task.observed)
    if not run.active:
        return run
    if reason := _find_cancel_reason(view, record, run):
        return replace(run, state=RunState.STOPPED, message=reason)
    if task is not None and not task.wanted:
        return _record_stop(run, task)
    if run.task_id and (reason := _find_interruption(view, occupant)):
        return replace(run, state=RunState.FAILED, message=reason)
    if _is_making_progress(view, record, run, occupant, stamp.now_ms):
        is_due = run.checkpoint_term != stamp.term or find_next_check_s(run, stamp) == 0
        return replace(run, elapsed_ms=0, checkpoint_term=stamp.term, checkpoint_ms=stamp.now_ms) if is_due else run
    return _advance_timer(run, occupant, stamp)


def find_next_check_s(run: Run, stamp: DecisionStamp) -> float | None:
    """Return the seconds until the run's timeout or next checkpoint, or None if the run has no timer."""
    if not (run.active and run.timeout_s):
        return None
    interval_ms = min(_get_checkpoint_interval_ms(run), run.timeout_s * 1000 - run.elapsed_ms)
    return max(0.0, run.checkpoint_ms + interval_ms - stamp.now_ms) / 1000


def _record_exit(run: Run, task: Task, observed: TaskObserved) -> Run:
    exit_code = SIGNAL_EXIT_CODE_BASE + observed.signal if observed.signal else observed.exit_code
    run = replace(
        run,
        started_at_ms=observed.started_at_ms,
        finished_at_ms=observed.finished_at_ms,
        exit_code=exit_code if exit_code >= 0 else None,
    )
    if observed.state is TaskState.COMPLETED:  # A node that was unreachable can report this after the timeout.
        return replace(run, state=RunState.SUCCEEDED, message="")
    if not run.active:
        return run
    return replace(run, state=RunState.FAILED, message=describe_exit(task)) if task.wanted else _record_stop(run, task)


def _record_stop(run: Run, task: Task) -> Run:
    reason = task.desired.reason
    is_requested = ReasonCode.STOPPED_BY_USER.matches(task.desired.reason_code)
    return replace(run, state=RunState.STOPPED if is_requested else RunState.FAILED, message=reason)


def _find_cancel_reason(view: View, record: WorkloadRecord, run: Run) -> str:
    """Return which change to the workload cancels the run, or "". Of all updates, only a rollback interrupts a step."""
    if run.step and run.task_id and run.rollout != record.rollout_generation and is_rollback(view, record):
        return "the workload was rolled back"
    if not record.spec.replicas and not run.while_stopped:
        return "the workload was scaled to 0"
    if run.state is not RunState.PENDING:
        return ""
    if run.trigger is RunTrigger.SCHEDULE:
        return "" if record.spec.schedule else "the schedule was removed"
    is_current = run.rollout == record.rollout_generation and run.step <= len(record.spec.pre_deploy)
    return "" if is_current else "the workload was updated before the run started"


def _find_interruption(view: View, occupant: Occupant | None) -> str:
    """Return why a started run cannot continue, or "". A drain waits for the run until the drain's deadline."""
    if occupant is None:
        return "the result is unknown, because the task no longer exists"
    node_id = occupant.task.desired.node_id
    if occupant.absent_s == REMOVED_S:
        return f"the result is unknown, because node {node_id} was removed"
    if occupant.drain_deadline_in_s == 0:
        return f"the drain deadline of node {node_id} has passed"
    if occupant.draining and not (occupant.displaced or view.nodes[node_id].spec.draining):
        return occupant.eviction_reason
    return (
        find_stop_reason(view, occupant.task)
        or find_lost_image_volume(view, occupant)
        or find_lost_owner(view, occupant)
    )


def _is_making_progress(view: View, record: WorkloadRecord, run: Run, occupant: Occupant | None, now_ms: int) -> bool:
    """Return whether the timeout of a pre-deploy step restarts. A pending step may be waiting for other work."""
    if run.step and run.state is RunState.PENDING:
        is_delayed = find_data_operation_end_ms(view, record, now_ms) > run.checkpoint_ms
        return is_delayed or find_migration(view, record) is not None
    if not run.has_idle_timeout or occupant is None:
        return False
    progress = get_progress(occupant.task)
    return progress.is_working if occupant.unknown else progress.may_be_working


def _advance_timer(run: Run, occupant: Occupant | None, stamp: DecisionStamp) -> Run:
    if not run.timeout_s:
        return run
    if run.checkpoint_term != stamp.term or not run.checkpoint_ms:
        return replace(run, checkpoint_term=stamp.term, checkpoint_ms=stamp.now_ms)
    passed_ms = stamp.now_ms - run.checkpoint_ms
    if run.elapsed_ms + passed_ms >= run.timeout_s * 1000:
        return replace(run, state=RunState.TIMED_OUT, message=_describe_timeout(run, occupant))
    if passed_ms >= _get_checkpoint_interval_ms(run):
        return replace(run, elapsed_ms=run.elapsed_ms + passed_ms, checkpoint_ms=stamp.now_ms)
    return run


def _get_checkpoint_interval_ms(run: Run) -> float:
    return max(CHECKPOINT_INTERVAL_MIN_MS, run.timeout_s * 1000 / CHECKPOINTS)


def _describe_timeout(run: Run, occupant: Occupant | None) -> str:
    timeout = format_duration(run.timeout_s)
    if occupant is None:
        return f"could not start within {timeout}: {run.message}"
    if occupant.unknown:
        return f"timed out after {timeout}; the result is unknown, because node {run.node_id} is unavailable"
    if run.has_idle_timeout and occupant.running:
        return f"timed out after {timeout} without progress; set `timeout` to allow more time"
    return f"timed out after {timeout}" + ("" if occupant.running else f" ({describe_exit(occupant.task)})")
