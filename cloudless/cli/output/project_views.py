"""Summarize each project in one table row: its health, release, last backup and URL."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.serialization import to_plain
from cloudless.core import unit_formatting
from cloudless.core.text.workload_state import display_state
from cloudless.rpc.v1 import objects_pb2

if TYPE_CHECKING:
    from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse
    from cloudless.rpc.v1.problem_pb2 import ClusterProblem
    from cloudless.rpc.v1.project_pb2 import ProjectOverview, ServiceOverview

_HEALTH_BY_URGENCY = ("failing", "degraded", "maintenance", "updating", "starting", "stopping", "stopped", "healthy")
_HEALTH_BY_STATE = {
    "FAILED": "failing",
    "RESTARTING": "failing",
    "UPDATING": "updating",
    "PENDING": "starting",
    "STARTING": "starting",
    "DELETING": "stopping",
    "SCALED_TO_ZERO": "stopped",
    "RUNNING": "healthy",
    "COMPLETED": "healthy",
    "SCHEDULED": "healthy",
}
_HEALTH_BY_SEVERITY = {"critical": "failing", "error": "degraded"}
_HEALTH_BY_ROUTE_STATE = {"READY": "healthy", "MAINTENANCE": "maintenance", "FAILING": "failing"}
_RELEASE_NOTES = {
    objects_pb2.RELEASE_STATUS_DEPLOYING: " deploying",
    objects_pb2.RELEASE_STATUS_FAILED: " failed",
    objects_pb2.RELEASE_STATUS_INTERRUPTED: " interrupted",
}


def build_project_listing(status: GetStatusResponse) -> Listing[ProjectOverview]:
    return Listing(
        kind="project",
        name=lambda project: project.namespace,
        plain=to_plain,
        columns=[
            Column("PROJECT", lambda project: project.namespace),
            Column("HEALTH", lambda project: assess_health(project, status)),
            Column("RELEASE", _describe_release, optional=True),
            Column("LAST BACKUP", _describe_backup, optional=True),
            Column("URL", _describe_urls, optional=True),
        ],
    )


def assess_health(project: ProjectOverview, status: GetStatusResponse) -> str:
    """A project is healthy only if the current and complete list of problems confirms it. Warnings do not count."""
    if status.health == "unavailable":
        return "unknown"
    if not project.services:
        return "removed" if project.is_removed else "no services"
    findings = {_assess_service(service) for service in project.services}
    findings |= _assess_routes(project)
    findings |= _assess_problems(project, status)
    health = min(findings, key=_HEALTH_BY_URGENCY.index)
    if health == "stopped" and any(service.running for service in project.services):
        return "partly stopped"
    if health != "healthy":
        return health
    if project.preview_of:  # The status omits the problems of previews.
        return "running"
    has_failed_rule = any(problem.kind == "rule-failed" for problem in status.cluster_problems)
    return "unknown" if has_failed_rule or status.cluster_problems_omitted else health


def _assess_service(service: ServiceOverview) -> str:
    state = display_state(service.state, service.running, service.restarting)
    health = _HEALTH_BY_STATE.get(state, "degraded")
    has_failure = service.HasField("rollout_failure") or service.last_run_failed
    return "degraded" if has_failure and health not in ("failing", "stopped") else health


def _assess_routes(project: ProjectOverview) -> set[str]:
    running = {service.name for service in project.services if service.state == "RUNNING"}
    routes = (route for route in project.routes if route.workload in running or route.state == "MAINTENANCE")
    return {_HEALTH_BY_ROUTE_STATE.get(route.state, "degraded") for route in routes}


def _assess_problems(project: ProjectOverview, status: GetStatusResponse) -> set[str]:
    own = (problem for problem in status.cluster_problems if _is_own_problem(problem, project.namespace))
    return {_HEALTH_BY_SEVERITY.get(problem.severity, "healthy") for problem in own}


def _is_own_problem(problem: ClusterProblem, namespace: str) -> bool:
    """The problem of a node or a certificate counts only if it affects a route, as in the console."""
    if problem.id.partition("/")[2].startswith(f"{namespace}/"):
        return True
    return bool(problem.routes) and any(name.startswith(f"{namespace}/") for name in problem.workloads)


def _describe_release(project: ProjectOverview) -> str:
    if project.is_removed or not project.HasField("last_release"):
        return "-"
    release = project.last_release
    origin = " rollback" if release.restored_number else ""
    return f"{release.number}{_RELEASE_NOTES.get(release.status, origin)}"


def _describe_backup(project: ProjectOverview) -> str:
    """Return the age of the oldest of the volumes' last backups, and what those backups do not cover."""
    if project.preview_of or not project.volumes:
        return "-"
    times_ms = [volume.last_backup_at_ms for volume in project.volumes if volume.last_backup_at_ms]
    if not times_ms:
        return "pending" if any(volume.backups_scheduled for volume in project.volumes) else "none"
    notes = []
    if len(times_ms) < len(project.volumes):
        notes.append(f"{len(times_ms)} of {len(project.volumes)}")
    if any(volume.is_backup_on_own_node for volume in project.volumes):
        notes.append("local")
    age = unit_formatting.duration(max(1, (now_ms() - min(times_ms)) / 1000))
    return f"{age} ago ({', '.join(notes)})" if notes else f"{age} ago"


def _describe_urls(project: ProjectOverview) -> str:
    urls = {route.url.removesuffix("/") for route in project.routes}
    if not urls:
        return "-"
    shortest = min(sorted(urls), key=lambda url: ("*" in url, len(url)))
    return f"{shortest} (+{len(urls) - 1})" if len(urls) > 1 else shortest
