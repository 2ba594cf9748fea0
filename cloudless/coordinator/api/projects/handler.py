"""Handle ListProjects. A response reflects one revision of the cluster state and contains no workload specs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.backups.volumes.volume_ages import add_backup_times
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.network.ingress import list_failing_routes, to_route_message
from cloudless.coordinator.api.releases.responses import hide_foreign_kills
from cloudless.coordinator.api.standbys.standby_messages import add_standbys
from cloudless.coordinator.api.state_access import paginate
from cloudless.coordinator.api.volumes.volumes import to_volume_message
from cloudless.coordinator.api.workload_cache import WorkloadMessageCache
from cloudless.coordinator.identity.caller import allowed_namespaces, may_see
from cloudless.core.backups.volumes.catalog import is_paused, resolve_policy
from cloudless.core.backups.volumes.storage_nodes import LOCATION_PREFIX
from cloudless.core.compose.releases.services import list_services
from cloudless.core.compose.releases.status import evaluate_release
from cloudless.core.model import RolloutPhase, WorkloadRecord
from cloudless.core.network.certificates.status import list_certificate_statuses
from cloudless.core.network.external_access.node_network_status import list_nodes
from cloudless.core.network.external_access.routes import list_routes
from cloudless.core.orchestration.revisions import find_rollout
from cloudless.core.orchestration.runs.status import find_last_result, read_history
from cloudless.core.state import View
from cloudless.core.state.preview_catalog import find_preview, is_service_copy
from cloudless.core.state.releases import find_project, list_projects
from cloudless.core.volumes.status import VolumeStatus, list_volumes
from cloudless.rpc import codec
from cloudless.rpc.v1 import project_pb2 as pb

Projects = Mapping[str, pb.ProjectOverview]
"""The projects of one response, keyed by namespace."""


class ProjectHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._workloads = WorkloadMessageCache(context.access.replica)

    async def ListProjects(self, request: pb.ListProjectsRequest, context: Any) -> pb.ListProjectsResponse:
        view = await self._access.read_view(request.read, context)
        volumes, now_ms = list_volumes(view), self._access.clock.wall_ms()
        namespaces = {namespace for namespace, _ in view.workloads}
        namespaces.update(volume.namespace for volume in volumes)
        namespaces.update(project.namespace for project in list_projects(view))
        namespaces = {namespace for namespace in namespaces if not is_service_copy(view, namespace)}
        visible = [namespace for namespace in namespaces if request.namespace in ("", namespace) and may_see(namespace)]
        page, token = paginate(visible, request.page_token, request.limit)
        response = pb.ListProjectsResponse(header=self._access.header(), next_token=token)
        projects = {namespace: response.projects.add(namespace=namespace) for namespace in page}
        for preview in filter(None, (find_preview(view, namespace) for namespace in page)):
            projects[preview.namespace].preview_of = preview.project
        self._add_services(view, projects)
        _add_routes(view, projects, now_ms)
        _add_volumes(view, projects, volumes, now_ms)
        _add_releases(view, projects, now_ms)
        return response

    def _add_services(self, view: View, projects: Projects) -> None:
        for namespace, name in sorted(ref for ref in view.workloads if ref[0] in projects):
            project, workload = projects[namespace], view.workloads[namespace, name]
            record, summary = workload.record, self._workloads.get_message(workload).summary
            project.updated_at_ms = max(project.updated_at_ms, record.updated_at_ms)
            project.uses_external_storage |= _uses_external_storage(record)
            project.services.add(
                name=name,
                state=summary.state,
                desired=summary.desired,
                running=summary.running,
                ready=summary.ready,
                unknown=summary.unknown,
                restarting=summary.restarting,
                image=record.spec.image,
                rollout_failure=_find_rollout_failure(view, record),
                last_run_failed=_has_last_run_failed(view, record),
            )


def _uses_external_storage(record: WorkloadRecord) -> bool:
    return any((mount.host_path or mount.driver) and not mount.read_only for mount in record.spec.volumes)


def _has_last_run_failed(view: View, record: WorkloadRecord) -> bool:
    run = find_last_result(read_history(view, record))
    return run is not None and run.failed and run.rollout == record.rollout_generation


def _find_rollout_failure(view: View, record: WorkloadRecord) -> str | None:
    if (stored := find_rollout(view, record)) is None:
        return None
    rollout = stored.record
    has_failed = rollout.phase is RolloutPhase.FAILED and rollout.rollout == record.rollout_generation
    return rollout.reason if has_failed else None


def _add_routes(view: View, projects: Projects, now_ms: int) -> None:
    proxies = [node for node in list_nodes(view, restricted=bool(allowed_namespaces())) if node.proxy]
    certificates = {status.host: status for status in list_certificate_statuses(view, now_ms)}
    routes = [route for route in list_routes(view) if route.workload.namespace in projects]
    failing = list_failing_routes(view, routes, now_ms)
    for host_path in routes:
        route = to_route_message(view, host_path, proxies, certificates.get(host_path.host), failing)
        projects[route.namespace].routes.add(
            url=route.url, workload=route.workload, state=route.state, certificate_state=route.certificate_state
        )


def _add_volumes(view: View, projects: Projects, volumes: Sequence[VolumeStatus], now_ms: int) -> None:
    messages = []
    for status in volumes:
        if status.namespace not in projects:
            continue
        if status.drive:
            projects[status.namespace].uses_external_storage = True
        elif status.state not in ("COPY", "RELEASED"):
            messages.append(to_volume_message(status))
    add_backup_times(view, messages)
    add_standbys(view, messages, now_ms)
    for volume in messages:
        projects[volume.namespace].volumes.add(
            name=volume.name,
            last_backup_at_ms=volume.last_backup_at_ms,
            backups_scheduled=resolve_policy(view, volume.namespace, volume.name).enabled and not is_paused(view),
            standby_state=volume.standby.state,
            has_origin_backup=bool(volume.backup_target) and not volume.last_backup_at_ms,
            is_backup_on_own_node=volume.backup_target == f"{LOCATION_PREFIX}{volume.node_id}",
        )


def _add_releases(view: View, projects: Projects, now_ms: int) -> None:
    for namespace, project in projects.items():
        if (stored := find_project(view, namespace)) is not None:
            release = evaluate_release(view, namespace, stored.releases[-1], now_ms)
            codec.write_into(replace(hide_foreign_kills(release), changes=()), project.last_release)
            project.is_removed = not list_services(view, namespace)
