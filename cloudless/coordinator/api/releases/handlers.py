"""ReleaseService handlers that list, restore and delete the releases of a Compose project."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request
from cloudless.coordinator.api.workload_admission import authorize_updates
from cloudless.coordinator.identity.caller import current_actor, is_viewer, may_see
from cloudless.coordinator.state.release_transactions import build_rollback
from cloudless.core.compose.hand_back.phases import require_not_handed_back
from cloudless.core.compose.releases.history import list_removed_services, plan_adoption, plan_history_deletion
from cloudless.core.compose.releases.rollback import RollbackOptions, RollbackPlan, plan_rollback
from cloudless.core.compose.releases.services import as_started, get_service_name, is_stopped, list_services
from cloudless.core.compose.releases.status import evaluate_release
from cloudless.core.compose_labels import PENDING_START_ANNOTATION
from cloudless.core.manifest import diff_values, redact_record
from cloudless.core.model import ComposeProjectRecord
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.plan import Change, merge_changes
from cloudless.core.state import View
from cloudless.core.state.releases import find_project
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import release_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions


class ReleaseHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access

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
        if is_viewer():
            removed = [redact_record(record) for record in removed]
        return pb.ListReleasesResponse(
            header=self._access.header(),
            project=project.name,
            safe_releases=True,
            releases=[codec.to_message(release, objects_pb2.ReleaseSummary) for release in releases],
            removed_services=[codec.to_message(record, objects_pb2.WorkloadRecord) for record in removed],
        )

    async def RestoreRelease(self, request: pb.RestoreReleaseRequest, context: Any) -> pb.RestoreReleaseResponse:
        namespace = parse_namespace(request.namespace)
        if request.number < 0:
            raise InvalidSpec([FieldViolation("number", "must be a release number, or 0 for the default release")])

        def decide(view: View) -> WriteDecision:
            return self._decide_rollback(view, namespace, request)

        if request.dry_run:
            answer = decide(await self._access.read_view(ReadOptions(), context)).answer
            return pb.RestoreReleaseResponse(header=self._access.header(), **answer)
        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.RestoreReleaseResponse(header=self._access.header(written.revision), **written.answer)

    async def RestoreReleaseWithData(
        self, request: pb.RestoreReleaseRequest, context: Any
    ) -> pb.RestoreReleaseResponse:
        raise NotImplementedError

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

    def _decide_rollback(self, view: View, namespace: str, request: pb.RestoreReleaseRequest) -> WriteDecision:
        require_not_handed_back(view, namespace)
        project = _get_project(view, namespace, request.if_newest_number)
        options = RollbackOptions(
            number=request.number, run_jobs=request.run_jobs, synced_folders=frozenset(request.synced_folders)
        )
        plan = plan_rollback(
            view, project, options, current_actor(), self._access.clock.wall_ms(), self._access.ids.new
        )
        authorize_updates(view, list(plan.updates.values()))
        change = build_rollback(self._access.event, view, namespace, plan, may_see)
        unaccepted = [text for text in plan.volume_changes if text not in request.accepted_volume_changes]
        if unaccepted and not request.dry_run:
            raise Conflict(
                f"the rollback to release {plan.target.number} needs a confirmation: {'; '.join(unaccepted)}",
                hint="run the rollback again and confirm the volume changes; no volume is deleted",
            )
        response = _build_response(project, plan)
        if request.dry_run:  # The response to a write is stored, so it must not contain the values of variables.
            response["risks"] = plan.risks
            response["fields"] = _list_restored_fields(view, namespace, plan)
        return WriteDecision(change if change.keys() else None, response)


def parse_namespace(namespace: str) -> str:
    if namespace and not NAME_PATTERN.fullmatch(namespace):
        message = "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'"
        raise InvalidSpec([FieldViolation("namespace", message)])
    return namespace or "default"


def _get_project(view: View, namespace: str, if_newest_number: int) -> ComposeProjectRecord:
    if (project := find_project(view, namespace)) is None:
        raise NotFound(
            f"cannot roll back, because namespace {namespace} has no earlier release of a Compose project",
            hint="run `cloudless compose ls` to list the deployed projects",
        )
    if if_newest_number not in (0, newest_number := project.releases[-1].number):
        raise Conflict(
            f"the rollback was canceled, because release {newest_number} was deployed in the meantime",
            hint="run `cloudless compose history` to see the new release",
        )
    return project


def _list_restored_fields(view: View, namespace: str, plan: RollbackPlan) -> list[pb.RestoredField]:
    deployed = list_services(view, namespace)
    records = (as_started(update.record) for name, update in plan.updates.items() if name in deployed)
    return [
        pb.RestoredField(service=get_service_name(record), path=path, before=old, after=new)
        for record in records
        for path, old, new in diff_values(as_started(deployed[record.name]).spec, record.spec)
    ]


def _build_response(project: ComposeProjectRecord, plan: RollbackPlan) -> dict[str, Any]:
    records = (update.record for update in plan.updates.values() if not update.record.deleted_at_ms)
    return {
        "restored_number": plan.target.number,
        "replaced_number": project.releases[-1].number,
        "number": plan.history.newest.number if plan.history is not None else 0,
        "changes": [
            {"service": change.service, "action": change.action, "fields": change.fields} for change in plan.changes
        ],
        "workloads": [
            record.name
            for record in records
            if not is_stopped(record) or PENDING_START_ANNOTATION in record.annotations
        ],
        "volume_changes": plan.volume_changes,
        "folder_changes": [asdict(change) for change in plan.folder_changes],
        "notes": (*plan.notes, *plan.risks),
    }
