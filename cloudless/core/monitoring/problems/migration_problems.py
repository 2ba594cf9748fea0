"""Report the migrations that have outlasted their deadline, and that the cluster therefore lets run."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.core.model import Rollout, WorkloadRecord
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_actions import build_action
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.release_problems import build_rollback_action
from cloudless.core.orchestration.migrations import describe_migration, get_progress, list_own_migrations
from cloudless.core.orchestration.runs.status import read_history
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.state.restore_points import find_point
from cloudless.core.text.durations import format_duration


def find_migration_problems(view: View, now_ms: int, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    working = (task.desired for task in view.tasks.values() if get_progress(task).is_working)
    for ref in sorted({(desired.namespace, desired.workload) for desired in working}):
        if ref in view.workloads and may_see(ref[0]):
            record = view.workloads[ref].record
            problems = (_find_problem(view, record, task, now_ms) for task in list_own_migrations(view, record))
            if problem := next(filter(None, problems), None):
                yield problem


def _find_problem(view: View, record: WorkloadRecord, task: Task, now_ms: int) -> ClusterProblem | None:
    deadline_s = _find_deadline_s(view, record, task)
    if deadline_s is None or now_ms - task.desired.created_at_ms < deadline_s * 1000:
        return None
    name = f"{record.namespace}/{record.name}"
    actions = [build_action("workload logs", record.namespace, record.name)]
    fix = f"Wait for it to finish, and run {actions[0]} to follow it."
    if record.history:
        actions.append(build_rollback_action(record))
        fix += f" To stop it, run {actions[1]}."
        if (point := find_point(view, record.namespace)) is None or not point.snapshot_id:
            fix += " That can leave the data half migrated."
        elif point.baseline is None:
            fix += " Add `--with-data` to undo the migration too, and all writes since it has started."
    return build_problem(
        "migration-running",
        name,
        f"a migration of {name} is still running after {format_duration(deadline_s)}: {describe_migration(task)}",
        fix,
        since_ms=task.desired.created_at_ms,
        actions=actions,
        workloads=[name],
    )


def _find_deadline_s(view: View, record: WorkloadRecord, task: Task) -> float | None:
    """Return None for a step that its explicit timeout will stop."""
    run = next((run for run in read_history(view, record).runs if run.task_id == task.id), None)
    if run is not None and run.timeout_s:
        return run.timeout_s if run.has_idle_timeout else None
    return record.spec.rollout.progress_deadline_s or Rollout().progress_deadline_s
