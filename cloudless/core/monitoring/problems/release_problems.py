"""Report failed releases and rollouts. After a rollback, the problem remains as a warning until the next deployment."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence

from cloudless.core.compose_labels import SERVICE_ANNOTATION
from cloudless.core.model import (
    AutoRollback,
    AutoRollbackState,
    ComposeProjectRecord,
    ReleaseStatus,
    ReleaseSummary,
    RolloutPhase,
    RolloutRecord,
    WorkloadRecord,
)
from cloudless.core.monitoring.cluster_problem import ERROR, WARNING, ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.data_warnings import find_data_warning
from cloudless.core.orchestration.revisions import find_rollout
from cloudless.core.orchestration.rollout import UNDONE_BY_USER
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import (
    find_project,
    find_release,
    find_reverted,
    get_failed_workload,
    is_compose_service,
    list_projects,
)
from cloudless.core.state.restore_points import find_active_rollback
from cloudless.core.tasks.task_template import same_task_template
from cloudless.core.text.restore_points import SKIP_SETTING

FAILED, ROLLED_BACK = "failed", "rolled-back"
_POINT_FIX = f"Remove the cause and deploy again, or add {SKIP_SETTING} to deploy without a restore point."


def find_release_problems(view: View, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    covered: set[str] = set()
    for project in list_projects(view):
        if may_see(project.namespace) and (problem := _find_release_problem(view, project)):
            covered.update(problem.workloads)
            yield problem
    rollouts = (entry.record for entry in view.entries_of(RolloutRecord).values())
    refs = [(r.namespace, r.workload) for r in rollouts if _has_failed(r)]
    for ref in sorted(refs):
        is_listed = ref in view.workloads and may_see(ref[0]) and "/".join(ref) not in covered
        if is_listed and (problem := _find_rollout_problem(view, view.workloads[ref].record)):
            yield problem


def build_rollback_action(record: WorkloadRecord) -> ProblemAction:
    if is_compose_service(record):
        return build_action("compose rollback", record.namespace, arguments=f"-p {record.namespace}")
    return build_action("workload rollout undo", record.namespace, record.name)


def _find_release_problem(view: View, project: ComposeProjectRecord) -> ClusterProblem | None:
    namespace, newest = project.namespace, project.releases[-1]
    failed = find_reverted(project) or newest
    is_undecided = newest.auto_rollback is not None and newest.auto_rollback.state is AutoRollbackState.MONITORING
    if failed is newest and (newest.status is not ReleaseStatus.FAILED or is_undecided):
        return None
    is_undone = failed.status is ReleaseStatus.INTERRUPTED and newest.restored_point_number
    if is_undone and newest.status is not ReleaseStatus.FAILED:
        return None  # A user has undone the release completely.
    if not (affected := _list_affected(view, namespace, failed)):
        return None
    outcome, reason = _describe_outcome(view, project, failed, affected)
    diagnosis = _suggest_diagnosis(view, project, failed, affected, is_restored=reason == ROLLED_BACK)
    fix, actions = _suggest_fix(project, affected[0], diagnosis, may_roll_back=failed is newest and reason == FAILED)
    if (point := failed.restore_point) is not None and point.is_required and point.error:
        outcome, fix, actions = (
            f", and was not started, because its restore point failed: {point.error}",
            _POINT_FIX,
            [],
        )
    if warning := find_data_warning(view, project):
        outcome, fix, actions = f"{outcome}; {warning.message}", f"{warning.fix} {fix}", [warning.action, *actions]
    return build_problem(
        "release-failed",
        f"{namespace}/{failed.number}",
        f"release {failed.number} of {namespace} failed{outcome}",
        fix,
        severity=ERROR if reason == FAILED else WARNING,
        since_ms=failed.created_at_ms,
        reason=reason,
        actions=actions,
        workloads=(f"{namespace}/{record.name}" for record in affected),
    )


def _list_affected(view: View, namespace: str, failed: ReleaseSummary) -> list[WorkloadRecord]:
    """Return the services that may have failed, except those that a user has stopped."""
    records = (view.workloads[ref].record for ref in sorted(ref for ref in view.workloads if ref[0] == namespace))
    services = [record for record in records if is_compose_service(record) and not record.deleted_at_ms]
    name = get_failed_workload(failed)
    changed = {change.service for change in failed.changes}
    named = [record for record in services if record.name == name]
    suspected = [record for record in services if record.annotations.get(SERVICE_ANNOTATION, record.name) in changed]
    return [record for record in named or suspected or services if record.spec.replicas]


def _describe_outcome(
    view: View, project: ComposeProjectRecord, failed: ReleaseSummary, affected: Sequence[WorkloadRecord]
) -> tuple[str, str]:
    """Return the rest of the problem's message, and its reason code."""
    newest = project.releases[-1]
    rollback = failed.auto_rollback or AutoRollback()
    is_overridden = failed is not newest and rollback.state is not AutoRollbackState.DONE
    notes = () if is_overridden else rollback.notes  # They explain why the cluster had not rolled back.
    cause = "; ".join((failed.reason, *notes))
    if failed is not newest:
        with_data = ", together with its data" if newest.restored_point_number else ""
        outcome = f" and was rolled back to release {newest.restored_number}{with_data}: {cause}"
        if newest.status is ReleaseStatus.FAILED:
            return f"{outcome}; the rollback has failed too: {newest.reason}", FAILED
        return outcome, ROLLED_BACK
    for record in affected:
        rollout, number = _find_current_rollout(view, record), _find_release_number(view, project, record)
        if rollout is not None and rollout.rollback_of and number != newest.number:
            target = f"release {number}" if number else "its previous version"
            reason = FAILED if rollout.phase is RolloutPhase.FAILED else ROLLED_BACK
            return f", and {record.name} was rolled back to {target}: {rollout.cause}", reason
    if len(project.releases) == 1:
        return f": {cause}", FAILED
    return f" and has not been rolled back: {cause}", FAILED


def _find_release_number(view: View, project: ComposeProjectRecord, record: WorkloadRecord) -> int:
    """Return the newest release that contains the workload's current template, or 0."""
    for summary in reversed(project.releases):
        release = find_release(view, project.namespace, summary.number)
        services = release.services if release else ()
        if any(other.name == record.name and same_task_template(other.spec, record.spec) for other in services):
            return summary.number
    return 0


def _suggest_diagnosis(
    view: View,
    project: ComposeProjectRecord,
    failed: ReleaseSummary,
    affected: Sequence[WorkloadRecord],
    *,
    is_restored: bool,
) -> ProblemAction:
    """A task that never started has no logs. After a rollback, the release history keeps its error."""
    namespace = project.namespace
    if not all(_has_never_started(view, project, failed, record) for record in affected):
        return build_action("compose logs", namespace, arguments=f"-p {namespace} --since 24h")
    if is_restored:
        return build_action("compose history", namespace, arguments=f"-p {namespace} -o wide")
    return build_action("workload explain", namespace, affected[0].name)


def _has_never_started(
    view: View, project: ComposeProjectRecord, failed: ReleaseSummary, record: WorkloadRecord
) -> bool:
    end_ms = next((later.created_at_ms for later in project.releases if later.number > failed.number), math.inf)
    tasks = tasks_of(view, record.namespace, record.name)
    released = (task for task in tasks if failed.created_at_ms <= task.desired.created_at_ms < end_ms)
    return not any(task.observed and task.observed.started_at_ms for task in released)


def _suggest_fix(
    project: ComposeProjectRecord, service: WorkloadRecord, diagnosis: ProblemAction, *, may_roll_back: bool
) -> tuple[str, list[ProblemAction]]:
    fix, undo = f"Run {diagnosis} to find the cause. Then deploy a corrected version", build_rollback_action(service)
    newest = project.releases[-1]
    rollback = newest.auto_rollback or AutoRollback(state=AutoRollbackState.SKIPPED)
    if may_roll_back and newest.restored_number:  # Without a release number, a second rollback is rejected.
        data_flag = " --with-data" if newest.restored_point_number else ""
        command = f"`cloudless rollback -p {project.namespace}{data_flag} --to {newest.number - 1}`"
        return f"{fix}, or run {command} to undo the rollback.", [diagnosis]
    if may_roll_back and rollback.state is AutoRollbackState.WAITING and not find_active_rollback(project):
        return f"{fix}. If no data is being migrated, run {undo} to stop waiting.", [diagnosis, undo]
    is_safe = rollback.state is AutoRollbackState.SKIPPED and not rollback.is_partial
    if may_roll_back and is_safe and len(project.releases) > 1:
        return f"{fix}, or run {undo}.", [diagnosis, undo]
    return f"{fix}.", [diagnosis]


def _has_failed(rollout: RolloutRecord) -> bool:
    return rollout.phase is RolloutPhase.FAILED or (rollout.rollback_of > 0 and rollout.cause != UNDONE_BY_USER)


def _find_current_rollout(view: View, record: WorkloadRecord) -> RolloutRecord | None:
    stored = find_rollout(view, record)
    return stored.record if stored is not None and stored.record.rollout == record.rollout_generation else None


def _find_rollout_problem(view: View, record: WorkloadRecord) -> ClusterProblem | None:
    rollout, name = _find_current_rollout(view, record), f"{record.namespace}/{record.name}"
    if rollout is None or record.deleted_at_ms or not record.spec.replicas:
        return None
    is_restored = rollout.phase is not RolloutPhase.FAILED
    if is_restored and record.failed_pre_deploy_run:
        return None  # `pre-deploy-failed` reports this rollback.
    project = find_project(view, record.namespace) if is_compose_service(record) else None
    if is_restored and project is not None and project.releases[-1].created_at_ms > rollout.started_at_ms:
        return None
    actions = [build_action("workload logs", record.namespace, record.name)]
    fix = f"Run {actions[0]} to find the cause. Then deploy a corrected version"
    if is_restored:
        actions.append(build_action("workload restart", record.namespace, record.name))
        outcome = (
            f"{rollout.rollback_of} failed and was rolled back to generation {rollout.generation}: {rollout.cause}"
        )
        fix += f". To keep the restored version and end this warning, run {actions[1]}"
    else:
        outcome = f"{rollout.generation} has failed: {rollout.reason}"
        if not rollout.rollback_of:
            actions.append(build_action("workload rollout undo", record.namespace, record.name))
            fix += f", or run {actions[1]}"
    return build_problem(
        "rollout-failed",
        name,
        f"the update of {name} to generation {outcome}",
        f"{fix}.",
        severity=WARNING if is_restored else ERROR,
        since_ms=rollout.started_at_ms,
        reason=ROLLED_BACK if is_restored else FAILED,
        actions=actions,
        workloads=[name],
    )
