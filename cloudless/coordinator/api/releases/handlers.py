"""ReleaseService handlers that list, restore and delete the releases of a Compose project."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.releases.responses import (
    add_data,
    build_response,
    to_release_message,
    to_warning_message,
)
from cloudless.coordinator.api.standbys.standby_storage import AgentStandbyStorage
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request, with_puts
from cloudless.coordinator.api.workload_admission import authorize_updates
from cloudless.coordinator.identity.caller import current_actor, is_viewer, may_see
from cloudless.coordinator.standbys.snapshot_calls import list_existing
from cloudless.coordinator.state.release_transactions import build_rollback
from cloudless.core import feature_gates
from cloudless.core.compose.hand_back.phases import require_not_handed_back
from cloudless.core.compose.releases.history import list_removed_services, plan_adoption, plan_history_deletion
from cloudless.core.compose.releases.restore_points.rollback_requests import (
    build_options,
    get_point,
    list_data_notes,
    list_point_groups,
    require_stored,
    select_point,
    start_rollback,
    warn_about_newer_data,
)
from cloudless.core.compose.releases.rollback import RollbackOptions, RollbackPlan, plan_rollback
from cloudless.core.compose.releases.status import evaluate_release
from cloudless.core.manifest import redact_record
from cloudless.core.model import ComposeProjectRecord, DataRollback
from cloudless.core.monitoring.problems.data_warnings import (
    find_data_warning,
    suggest_data_rollback,
)
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.plan import Change, merge_changes
from cloudless.core.standbys.undo_snapshots import Existing, require_snapshot_disk
from cloudless.core.state import View
from cloudless.core.state.cluster_view import require_level
from cloudless.core.state.releases import find_project
from cloudless.core.state.restore_points import find_active_rollback
from cloudless.errors import CloudlessError, Conflict, FieldViolation, InvalidSpec, NotFound
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import release_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions


class ReleaseHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._context = context

    async def ListReleases(self, request: pb.ListReleasesRequest, context: Any) -> pb.ListReleasesResponse:
        view = await self._access.read_view(request.read, context)
        namespace, now_ms = parse_namespace(request.namespace), self._access.clock.wall_ms()
        # A project without a history is listed with the release that its next change will store.
        adoption = plan_adoption(view, namespace, now_ms)
        project = adoption.project if adoption is not None else find_project(view, namespace)
        if project is None:
            return pb.ListReleasesResponse(header=self._access.header(), safe_releases=True)
        # The leader stores a new status after a short delay.
        releases = (evaluate_release(view, namespace, project.releases[-1], now_ms), *reversed(project.releases[:-1]))
        removed = list_removed_services(view, namespace) if request.with_removed_services else []
        rollback = project.data_rollback
        if is_viewer():
            removed = [redact_record(record) for record in removed]
        return pb.ListReleasesResponse(
            header=self._access.header(),
            project=project.name,
            safe_releases=True,
            releases=[to_release_message(view, namespace, release) for release in releases],
            data_rollback=codec.to_message(rollback, objects_pb2.DataRollback) if rollback else None,
            data_warning=to_warning_message(find_data_warning(view, project)),
            removed_services=[codec.to_message(record, objects_pb2.WorkloadRecord) for record in removed],
        )

    async def RestoreRelease(self, request: pb.RestoreReleaseRequest, context: Any) -> pb.RestoreReleaseResponse:
        namespace = _parse_request(request)
        return await self._restore(request, context, lambda view: self._decide_rollback(view, namespace, request))

    async def RestoreReleaseWithData(
        self, request: pb.RestoreReleaseRequest, context: Any
    ) -> pb.RestoreReleaseResponse:
        namespace = _parse_request(request)
        view = await self._access.read_view(ReadOptions(), context)
        existing: Existing | CloudlessError
        try:
            existing = await self._list_existing(view, namespace, request)
        except CloudlessError as error:  # A repeated request must still get its stored answer.
            existing = error
        return await self._restore(request, context, lambda view: self._decide_data_rollback(view, request, existing))

    async def DeleteReleases(self, request: pb.DeleteReleasesRequest, context: Any) -> pb.DeleteReleasesResponse:
        namespace = parse_namespace(request.namespace)

        def decide(view: View) -> WriteDecision:
            project = find_project(view, namespace)
            change = plan_history_deletion(view, namespace)
            if project is None or change is None:
                return WriteDecision(None, {})
            event = self._access.event("ReleasesDeleted", f"namespace/{namespace}", "deleted all releases")
            return WriteDecision(merge_changes(change, Change(puts=(event,))), {"deleted": len(project.releases)})

        content = serialize_request(request)
        written = await self._access.write(request.options, content, decide, context, allow_low_space=True)
        return pb.DeleteReleasesResponse(header=self._access.header(written.revision), **written.answer)

    async def _restore(
        self, request: pb.RestoreReleaseRequest, context: Any, decide: Callable[[View], WriteDecision]
    ) -> pb.RestoreReleaseResponse:
        if request.dry_run:
            answer = decide(await self._access.read_view(ReadOptions(), context)).answer
            return pb.RestoreReleaseResponse(header=self._access.header(), **answer)
        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.RestoreReleaseResponse(header=self._access.header(written.revision), **written.answer)

    def _decide_rollback(self, view: View, namespace: str, request: pb.RestoreReleaseRequest) -> WriteDecision:
        project = _get_project(view, namespace, request.if_newest_number)
        options = RollbackOptions(
            number=request.number, run_jobs=request.run_jobs, synced_folders=frozenset(request.synced_folders)
        )
        plan, change = self._plan(view, project, options, request)
        response = build_response(view, project, plan, dry_run=request.dry_run)
        if plan.history is not None:
            response["notes"] += tuple(suggest_data_rollback(view, plan.history.project, plan.target.number))
        return WriteDecision(change if change.keys() else None, response)

    def _decide_data_rollback(
        self, view: View, request: pb.RestoreReleaseRequest, existing: Existing | CloudlessError
    ) -> WriteDecision:
        namespace, now_ms = _parse_request(request), self._access.clock.wall_ms()
        require_level(view, "rollbacks with data", feature_gates.SAFE_DEFAULTS)
        project = _get_project(view, namespace, request.if_newest_number)
        active = find_active_rollback(project)
        if active is not None and request.number not in (0, active.target_number):
            raise Conflict(
                f"the data of release {active.target_number} is being restored at the moment",
                hint="wait until `cloudless compose history` shows the result",
            )
        target_number, release = select_point(view, project, active.target_number if active else request.number)
        rollback = active or DataRollback(
            order=self._access.ids.new(),
            target_number=target_number,
            point_number=release.number,
            replaced_number=project.releases[-1].number,
            created_by=current_actor(),
            run_jobs=request.run_jobs,
            synced_folders=tuple(request.synced_folders),
        )
        plan = self._plan(view, project, build_options(rollback, get_point(release)), request)[0]
        change = None
        if active is None:
            if isinstance(existing, CloudlessError):
                raise existing
            require_stored(view, namespace, release, existing)
            change, rollback = start_rollback(view, project, rollback, plan, now_ms)
            message = f"restore release {target_number} with the restore point of release {release.number}"
            change = with_puts(change, self._access.event("VolumeRevertRequested", f"namespace/{namespace}", message))
        response = build_response(view, project, plan, dry_run=request.dry_run)
        response["notes"] += (*list_data_notes(view, project, release), *warn_about_newer_data(view, project, rollback))
        return WriteDecision(change, add_data(view, namespace, response, rollback, get_point(release), now_ms))

    def _plan(
        self, view: View, project: ComposeProjectRecord, options: RollbackOptions, request: pb.RestoreReleaseRequest
    ) -> tuple[RollbackPlan, Change]:
        """Return the plan and the transaction of a rollback that the caller may make and has confirmed."""
        require_not_handed_back(view, project.namespace)
        plan = plan_rollback(
            view, project, options, current_actor(), self._access.clock.wall_ms(), self._access.ids.new
        )
        authorize_updates(view, list(plan.updates.values()))
        change = build_rollback(self._access.event, view, project.namespace, plan, may_see)
        unaccepted = [text for text in plan.volume_changes if text not in request.accepted_volume_changes]
        if unaccepted and not request.dry_run:
            raise Conflict(
                f"the rollback to release {plan.target.number} needs a confirmation: {'; '.join(unaccepted)}",
                hint="run the rollback again and confirm the volume changes; no volume is deleted",
            )
        return plan, change

    async def _list_existing(self, view: View, namespace: str, request: pb.RestoreReleaseRequest) -> Existing:
        release = select_point(view, _get_project(view, namespace, 0), request.number)[1]
        groups = list_point_groups(view, namespace, get_point(release))
        for group in groups:
            require_snapshot_disk(view, group)
        return await list_existing(AgentStandbyStorage(view, self._context.dialer), groups)


def _parse_request(request: pb.RestoreReleaseRequest) -> str:
    """Return the namespace of a valid request."""
    namespace = parse_namespace(request.namespace)
    if request.number < 0:
        raise InvalidSpec([FieldViolation("number", "must be a release number, or 0 for the default release")])
    return namespace


def parse_namespace(namespace: str) -> str:
    if namespace and not NAME_PATTERN.fullmatch(namespace):
        message = "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'"
        raise InvalidSpec([FieldViolation("namespace", message)])
    return namespace or "default"


def _get_project(view: View, namespace: str, if_newest_number: int) -> ComposeProjectRecord:
    if (project := find_project(view, namespace)) is None:
        raise NotFound(
            f"cannot roll back, because project {namespace} has no earlier release",
            hint="run `cloudless compose ls` to list the deployed projects",
        )
    if if_newest_number not in (0, newest_number := project.releases[-1].number):
        raise Conflict(
            f"the rollback was canceled, because release {newest_number} was deployed in the meantime",
            hint="run `cloudless compose history` to see the new release",
        )
    return project
