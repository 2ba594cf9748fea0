"""Describe a workload's schedule and runs for `workload explain`."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration.runs.status import find_last_result, is_automation_paused, read_history
from cloudless.core.state.cluster_view import View
from cloudless.core.text.durations import format_duration


def describe_schedule(view: View, record: WorkloadRecord, now_ms: int) -> str:
    schedule, due_ms = record.spec.schedule, read_history(view, record).next_due_ms
    assert schedule is not None
    text = f'"{schedule.cron}" ({schedule.time_zone or "UTC"})'
    if not record.spec.replicas:
        return f"the schedule {text} is suspended"
    if is_automation_paused(view):
        return f"{text}, but schedules are paused until an admin runs `cloudless cluster resume`"
    return f"{text}, next run in {format_duration(max(0, due_ms - now_ms) / 1000)}" if due_ms else text


def describe_runs(view: View, record: WorkloadRecord) -> Iterator[str]:
    """Yield a line for each active run, and for the last result of a schedule."""
    history = read_history(view, record)
    if record.spec.schedule and (last := find_last_result(history)) is not None:
        yield f"run {last.number} failed: {last.message}" if last.failed else f"run {last.number} succeeded"
    for run in history.runs:
        if run.active and run.task_id:
            yield f"run {run.number} is active as task {run.task_id} on node {run.node_id}"
        elif run.active and not run.step:
            yield f"run {run.number} has not started: {run.message or 'it is queued'}"
