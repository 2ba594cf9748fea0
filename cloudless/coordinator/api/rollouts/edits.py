"""EditService handlers that edit single settings of a workload, and preview edits, restarts and rollbacks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from cloudless.adapters.yaml_documents import TEXT_BYTES_MAX
from cloudless.coordinator.api.lazy_handlers import HandlerContext
from cloudless.coordinator.api.plan_preview import ManifestChange, plan_manifests
from cloudless.coordinator.api.registry_images.resolver import with_resolved
from cloudless.coordinator.api.releases.deployments import add_releases
from cloudless.coordinator.api.rollouts.handlers import plan_image_update
from cloudless.coordinator.api.state_access import WriteDecision, check_revision, serialize_request
from cloudless.coordinator.api.storage.data_loss_warnings import find_replacement_warnings, find_scale_warnings
from cloudless.coordinator.api.workload_admission import authorize_updates
from cloudless.coordinator.api.workloads import find_workload
from cloudless.coordinator.identity.caller import current_actor, may_see
from cloudless.coordinator.workers.planner_thread import check_task_limit
from cloudless.core.artifacts.references import require_pushed
from cloudless.core.compose.console_edits import record_edits
from cloudless.core.manifest import WorkloadManifest, diff_fields
from cloudless.core.orchestration import SpecChange, count_planned
from cloudless.core.orchestration.rollout_operations import restart, undo
from cloudless.core.secrets import renew_secrets, require_versions_exist
from cloudless.core.state import View, Workload
from cloudless.core.state.releases import is_compose_service, stores_releases
from cloudless.core.tasks.image_name import find_image_name_error
from cloudless.core.workload_edits import WorkloadEdit, plan_edit
from cloudless.core.workload_transactions import build_transaction, guard_updates
from cloudless.errors import Conflict, InvalidSpec, Problem, TooLarge
from cloudless.rpc.v1 import edit_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.workload_pb2 import (
    ROLLOUT_ACTION_RESTART,
    ROLLOUT_ACTION_UNDO,
    PlannedWorkload,
    UpdateRolloutRequest,
)

VARIABLES_MAX = 5_000
"""The number of variables in one request. It limits the time that the validation blocks the event loop."""


class EditHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._planner = context.planner
        self._resolver = context.get_image_resolver()

    async def EditWorkload(self, request: pb.EditWorkloadRequest, context: Any) -> pb.EditWorkloadResponse:
        edit = _parse_edit(request)
        if edit.image and not request.dry_run:
            edit = replace(edit, registry_digest=await self._resolve_image(request, context))

        def plan(view: View) -> tuple[Workload, SpecChange | None]:
            existing = _get_changeable(view, request.namespace, request.name)
            check_revision(existing.mod_revision, request.options, f"workload {request.name}")
            update = plan_edit(view, existing.record, edit, self._access.clock.wall_ms())
            return existing, record_edits(view, [update], current_actor())[0] if update is not None else None

        if request.dry_run:
            view = await self._access.read_view(ReadOptions(), context)
            existing, update = plan(view)
            warnings = find_scale_warnings(view, existing.record, edit.replicas) if edit.replicas is not None else ()
            planned = await self._preview(view, existing, update, warnings)
            return pb.EditWorkloadResponse(header=self._access.header(), plan=planned, revision=existing.mod_revision)
        written = await self._access.write(
            request.options, serialize_request(request), lambda view: self._decide(view, *plan(view)), context
        )
        return pb.EditWorkloadResponse(header=self._access.header(written.revision), **written.answer)

    async def PlanRollout(self, request: pb.PlanRolloutRequest, context: Any) -> pb.PlanRolloutResponse:
        _validate_plan_request(request)
        view = await self._access.read_view(request.read, context)
        existing = _get_changeable(view, request.namespace, request.name)
        record, now_ms = existing.record, self._access.clock.wall_ms()
        update: SpecChange | None
        if request.action == ROLLOUT_ACTION_RESTART:
            update = plan_image_update(view, record, UpdateRolloutRequest(action=request.action), {}, now_ms)
            update = update or restart(view, record, now_ms, renew_secrets(view, record))
        elif (update := undo(view, record, request.to_generation, now_ms)) is not None:
            require_versions_exist(view, update.record)
            require_pushed(view, update.record)
        warnings = find_replacement_warnings(view, record, update.record.spec) if update is not None else ()
        return pb.PlanRolloutResponse(
            header=self._access.header(),
            plan=await self._preview(view, existing, update, warnings),
            revision=existing.mod_revision,
            task_generation=(update.record if update is not None else record).task_generation,
        )

    async def _resolve_image(self, request: pb.EditWorkloadRequest, context: Any) -> str:
        existing = self._access.view.workloads.get((request.namespace or "default", request.name))
        if existing is None or existing.record.spec.image == request.image or find_image_name_error(request.image):
            return ""
        spec = replace(existing.record.spec, image=request.image, image_digest="", registry_digest="")
        edited = replace(existing.record, spec=spec)
        resolutions = await self._resolver.resolve_for_write([edited], "policy", context, retries=True)
        return with_resolved(edited, resolutions).spec.registry_digest

    def _decide(self, view: View, existing: Workload, update: SpecChange | None) -> WriteDecision:
        if update is None:
            return WriteDecision(None, {"generation": existing.record.generation})
        record, updates = update.record, [update]
        authorize_updates(view, updates)
        fields = ", ".join(diff_fields(existing.record.spec, record.spec)) or "replicas"
        message = f"edited {fields} in generation {record.generation}"
        event = self._access.event("WorkloadApplied", f"workload/{record.namespace}/{record.name}", message)
        change = build_transaction(view, updates, guard_updates(view, updates, may_see), [event], message)
        release: dict[str, Any] = {}
        if is_compose_service(record) and stores_releases(view):
            change, release = add_releases(self._access, view, change, [record.namespace], updates, is_up=False)
        return WriteDecision(change, {"generation": record.generation, **release})

    async def _preview(
        self, view: View, existing: Workload, update: SpecChange | None, warnings: Sequence[str]
    ) -> PlannedWorkload:
        """Check an update as its commit would, and return its plan with the additional `warnings`."""
        namespace, name = existing.record.namespace, existing.record.name
        if update is None:
            return PlannedWorkload(namespace=namespace, name=name, action="unchanged")
        authorize_updates(view, [update])
        guard_updates(view, [update], may_see)
        changes = [ManifestChange(WorkloadManifest(namespace=namespace, name=name), existing, update, "changed")]
        tasks, now_ms = count_planned(view, namespace, name, update.record.spec), self._access.clock.wall_ms()
        check_task_limit(tasks)
        (plan,) = await self._planner.make(
            view, tasks, current_actor(), lambda snapshot: plan_manifests(snapshot, changes, now_ms)
        )
        plan.warnings[:] = list(dict.fromkeys((*warnings, *plan.warnings)))
        return plan


def _get_changeable(view: View, namespace: str, name: str) -> Workload:
    workload = find_workload(view, namespace, name)
    if workload.record.deleted_at_ms:
        raise Conflict(f"cannot change workload {name}, because it is being deleted")
    return workload


def _parse_edit(request: pb.EditWorkloadRequest) -> WorkloadEdit:
    if request.ByteSize() > TEXT_BYTES_MAX or len(request.set_env) + len(request.remove_env) > VARIABLES_MAX:
        raise TooLarge(f"an edit can contain at most {VARIABLES_MAX} variables and {TEXT_BYTES_MAX} bytes")
    if any(name in request.set_env for name in request.remove_env):
        raise InvalidSpec([Problem("remove_env", "must not contain a variable that is also in `set_env`")])
    return WorkloadEdit(
        set_env=dict(request.set_env),
        remove_env=frozenset(request.remove_env),
        image=request.image if request.HasField("image") else None,
        replicas=request.replicas if request.HasField("replicas") else None,
    )


def _validate_plan_request(request: pb.PlanRolloutRequest) -> None:
    if request.action not in (ROLLOUT_ACTION_RESTART, ROLLOUT_ACTION_UNDO):
        raise InvalidSpec([Problem("action", "must be RESTART or UNDO")])
    if request.to_generation and request.action != ROLLOUT_ACTION_UNDO:
        raise InvalidSpec([Problem("to_generation", "can be set only if the rollout action is UNDO")])
