"""Name the release, and suggest its rollback, if an outage starts soon after a deployment."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cloudless.core.model import ReleaseKind
from cloudless.core.monitoring.cluster_problem import CRITICAL, ClusterProblem
from cloudless.core.monitoring.problem_actions import build_action
from cloudless.core.monitoring.problems.release_problems import build_rollback_action
from cloudless.core.orchestration.migrations import find_migration
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_project, is_compose_service

RECENT_MS = 30 * 60_000
_APPLICATION_FAILURES = frozenset(
    {
        "route-failing",
        "route-port-closed",
        "workload-crash-looping",
        "workload-degraded",
        "workload-failed",
        "workload-restarting",
    }
)


def name_recent_releases(view: View, problems: Sequence[ClusterProblem]) -> list[ClusterProblem]:
    """Only root causes change, because a notification shows their fix. A failed node is no reason for a rollback."""
    outages = {key for problem in problems if problem.severity == CRITICAL for key in (problem.id, *problem.causes)}
    return [_name_release(view, p) if p.id in outages and not p.causes else p for p in problems]


def _name_release(view: View, problem: ClusterProblem) -> ClusterProblem:
    namespace, _, name = problem.subject.partition("/")
    workload = view.workloads.get((namespace, name))
    if problem.kind not in _APPLICATION_FAILURES or workload is None or not is_compose_service(workload.record):
        return problem
    if find_migration(view, workload.record) is not None:
        logs = build_action("workload logs", namespace, name)
        fix = f"Wait for the migration, because stopping it can leave the data half migrated. Run {logs} to follow it."
        return replace(problem, fix=fix, actions=(logs,))
    project = find_project(view, namespace)
    if project is None or not any(release.has_succeeded for release in project.releases[:-1]):
        return problem
    release = project.releases[-1]
    is_recent = 0 < problem.since_ms - release.created_at_ms <= RECENT_MS
    if release.kind is not ReleaseKind.DEPLOYMENT or not release.changes or not is_recent:
        return problem
    rollback = build_rollback_action(workload.record)
    advice = f"This started soon after release {release.number} of {namespace}. To undo that release, run {rollback}."
    return replace(problem, fix=f"{advice} {problem.fix}", actions=(rollback, *problem.actions))
