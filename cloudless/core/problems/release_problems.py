"""Report a release that the cluster has rolled back or could not roll back, until the next deployment."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.core.cluster_problem import ERROR, WARNING, ClusterProblem
from cloudless.core.model import AutoRollbackState, ComposeProjectRecord, ReleaseStatus
from cloudless.core.problems.catalog import build_problem
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_rolled_back, is_compose_service, list_projects


def find_release_problems(view: View, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    for project in list_projects(view):
        if may_see(project.namespace) and (problem := _find_problem(view, project)):
            yield problem


def _find_problem(view: View, project: ComposeProjectRecord) -> ClusterProblem | None:
    namespace, newest = project.namespace, project.releases[-1]
    failed = find_rolled_back(project) or newest
    rollback = failed.auto_rollback
    if failed.status is not ReleaseStatus.FAILED or rollback is None or not rollback.failed_workload:
        return None
    records = (workload.record for ref, workload in view.workloads.items() if ref[0] == namespace)
    services = [record.name for record in records if is_compose_service(record) and not record.deleted_at_ms]
    if not services or rollback.state is AutoRollbackState.UNNEEDED:
        return None
    is_restored = failed is not newest
    outcome = f"was rolled back to release {rollback.target_number}" if is_restored else "has not been rolled back"
    fix = f"Run `cloudless compose logs -p {namespace} --since 24h` to find the cause. Then deploy a corrected version"
    if not is_restored and not rollback.is_partial and rollback.state is AutoRollbackState.SKIPPED:
        fix += f", or run `cloudless compose rollback -p {namespace}`"
    if rollback.state is AutoRollbackState.WAITING:
        fix += f". If no data is being migrated, run `cloudless compose rollback -p {namespace}` to stop waiting"
    affected = [rollback.failed_workload] if rollback.failed_workload in services else services
    return build_problem(
        "release-failed",
        f"{namespace}/{failed.number}",
        "; ".join((f"release {failed.number} of {namespace} failed and {outcome}: {failed.reason}", *rollback.notes)),
        f"{fix}.",
        severity=ERROR if newest.status is ReleaseStatus.FAILED else WARNING,
        since_ms=newest.created_at_ms,
        workloads=(f"{namespace}/{name}" for name in affected),
    )
