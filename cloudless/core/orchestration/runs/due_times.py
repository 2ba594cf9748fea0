"""Turn each due time of a schedule into either a pending run or a recorded skip.

`handled_until_ms` advances in the same write, so a due time is handled once even if the leader changes or its clock
moves backward. If several due times have passed, only the latest one gets a run. A recovered cluster skips all due
times until it is resumed, because the original cluster may have run them.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.cron import Cron, parse_cron
from cloudless.core.model import WorkloadRecord
from cloudless.core.model.run import OverlapPolicy, Run, RunHistory, RunSchedule, RunState
from cloudless.core.orchestration.runs.history import append_run, store_history, update_run
from cloudless.core.orchestration.runs.status import is_automation_paused, list_live_run_tasks, read_history
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View, Workload
from cloudless.errors import UserError

CATCH_UP_AFTER_MS = 30_000
"""A run that is this late follows an outage, so the result of the previous run may not have been reported yet."""
CLOCK_ERROR_MS = 600_000
"""If a handled due time is this far in the future, a clock is or was wrong."""
MISSED = "missed during an outage or a clock change"
PAUSED = "due before the recovered cluster was resumed; the original cluster may have run it"


def plan_due_runs(view: View, workload: Workload, now_ms: int) -> Change | None:
    """Return the change that brings the history up to the wall-clock time `now_ms`, or None if it is up to date."""
    record, schedule = workload.record, workload.record.spec.schedule
    if record.deleted_at_ms or keys.runs(record.namespace, record.name) in view.quarantined:
        return None
    stored = read_history(view, record)
    if schedule is None or not record.spec.replicas:
        history = replace(stored, schedule="", schedule_error="", next_due_ms=0)
    else:
        history = _advance(view, record, schedule, _activate(stored, record, schedule, now_ms), now_ms)
    if history == stored:
        return None
    return store_history(
        view, workload, history, Change(reason=f"advance the schedule of {record.namespace}/{record.name}")
    )


def _activate(history: RunHistory, record: WorkloadRecord, schedule: RunSchedule, now_ms: int) -> RunHistory:
    """Start a new, changed or resumed schedule at the time of the user's change. This also clears a clock error."""
    identity = f"{schedule.cron} {schedule.time_zone or 'UTC'}"
    if history.schedule == identity:
        return history
    handled_ms = 0 if history.handled_until_ms > now_ms + CLOCK_ERROR_MS else history.handled_until_ms
    since_ms = max(handled_ms, min(record.updated_at_ms, now_ms))
    return replace(history, schedule=identity, handled_until_ms=since_ms, next_due_ms=0)


def _advance(view: View, record: WorkloadRecord, schedule: RunSchedule, history: RunHistory, now_ms: int) -> RunHistory:
    if now_ms < history.next_due_ms:
        return history
    try:
        cron = parse_cron(schedule.cron, schedule.time_zone)
    except UserError as error:  # The leader may lack a time zone that another coordinator has accepted.
        return replace(history, schedule_error=error.message, next_due_ms=0)
    if (due_ms := cron.find_latest_due_ms(history.handled_until_ms, now_ms)) is not None:
        caught_up = _skip_missed(history, cron, due_ms, now_ms)
        is_catch_up = caught_up is not history or now_ms - due_ms > CATCH_UP_AFTER_MS
        may_wait = is_catch_up or schedule.overlap is not OverlapPolicy.SKIP
        if is_automation_paused(view):
            history = _record_skip(history, cron.next_due_ms(history.handled_until_ms), due_ms, PAUSED, now_ms)
        elif reason := _find_skip_reason(view, record, history, may_wait=may_wait):
            history = _record_skip(caught_up, due_ms, due_ms, reason, now_ms)
        else:
            history = append_run(caught_up, Run(due_ms=due_ms, created_at_ms=now_ms))
        history = replace(history, handled_until_ms=due_ms)
    return replace(history, schedule_error="", next_due_ms=cron.next_due_ms(history.handled_until_ms))


def _skip_missed(history: RunHistory, cron: Cron, due_ms: int, now_ms: int) -> RunHistory:
    last_missed_ms = cron.find_latest_due_ms(history.handled_until_ms, due_ms - 1)
    if last_missed_ms is None:
        return history
    return _record_skip(history, cron.next_due_ms(history.handled_until_ms), last_missed_ms, MISSED, now_ms)


def _find_skip_reason(view: View, record: WorkloadRecord, history: RunHistory, *, may_wait: bool) -> str:
    if pending := [run for run in history.runs if run.state is RunState.PENDING and run.due_ms]:
        return f"run {pending[0].number} was still waiting to start"
    if not may_wait and (live := list_live_run_tasks(view, record)):
        return f"run {live[0].desired.run} was still active"
    return ""


def _record_skip(history: RunHistory, first_ms: int, last_ms: int, reason: str, now_ms: int) -> RunHistory:
    """Record skipped due times. Consecutive skips share an entry, so that they do not displace the runs."""
    previous = history.runs[-1] if history.runs else None
    if previous is not None and (previous.state, previous.message) == (RunState.SKIPPED, reason):
        return update_run(history, replace(previous, due_ms=last_ms))
    skip = Run(state=RunState.SKIPPED, message=reason, skipped_from_ms=first_ms, due_ms=last_ms, created_at_ms=now_ms)
    return append_run(history, skip)
