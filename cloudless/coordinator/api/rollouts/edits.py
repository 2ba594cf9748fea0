"""EditService handlers that edit single settings of a workload, and plan edits, restarts and rollbacks."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.compose_deploy.source_update import SourceUpdate, prepare_source_update
from cloudless.coordinator.api.compose_plan.restore_point import add_restore_point
from cloudless.coordinator.api.dry_run import ManifestChange, plan_manifests
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.registry_images.resolver import with_resolved
from cloudless.coordinator.api.rollouts.edit_plan import EditPlan
from cloudless.coordinator.api.rollouts.edit_requests import parse_edit
from cloudless.coordinator.api.rollouts.handlers import plan_image_update
from cloudless.coordinator.api.state_access import WriteDecision, check_revision, deadline_s, serialize_request
from cloudless.coordinator.api.volumes.data_loss_warnings import find_replacement_warnings
from cloudless.coordinator.api.workload_admission import authorize_updates, check_updates
from cloudless.coordinator.api.workload_risks import RiskCheck, reject_risks, to_messages
from cloudless.coordinator.api.workloads import find_workload
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.workers.fair_queue import FairQueue
from cloudless.coordinator.workers.planner_thread import check_task_limit
from cloudless.core.artifacts.references import require_pushed
from cloudless.core.compose.edited_settings import WorkloadEdit
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.orchestration import SpecChange, count_planned
from cloudless.core.orchestration.rollout_operations import restart, undo
from cloudless.core.secrets import renew_secrets, require_versions_exist
from cloudless.core.state import View, Workload
from cloudless.core.state.releases import is_compose_service
from cloudless.core.tasks.image_name import find_image_name_error
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, UserError
from cloudless.rpc.v1 import edit_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.workload_pb2 import (
    ROLLOUT_ACTION_RESTART,
    ROLLOUT_ACTION_UNDO,
    PlannedWorkload,
    UpdateRolloutRequest,
    WorkloadRisk,
)


class EditHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._context = context
        self._access = context.access
        self._planner = context.planner
        self._resolver = context.image_resolver
        self._risks = RiskCheck(context)
        self._queue = FairQueue("Compose editing")

    async def EditWorkload(self, request: pb.EditWorkloadRequest, context: Any) -> pb.EditWorkloadResponse:
        edit, running = parse_edit(request), request.running if request.HasField("running") else None
        if edit.image and not request.dry_run:
            edit = replace(edit, registry_digest=await self._resolve_image(request, context))
        source = await self._prepare_source(request, edit, context) if request.update_source else None

        def build_plan(view: View) -> EditPlan:
            existing = _get_changeable(view, request.namespace, request.name)
            check_revision(existing.mod_revision, request.options, f"workload {request.name}")
            plan = EditPlan(self._access, view, existing, edit, running, source)
            if request.plan_token not in ("", plan.compute_token()):
                raise Conflict("the project has changed since the plan was made", hint="review the new plan")
            return plan

        if request.dry_run:
            view = await self._access.read_view(ReadOptions(), context)
            plan = build_plan(view)
            response = await self._describe(view, plan, updates_source=source is not None)
            response.risks.extend(await self._describe_risks(plan.predict_updates(), context))
            return response
        updates: Sequence[SpecChange] = ()
        with suppress(UserError):  # The write reports the error, unless it is the retry of a committed request.
            view = await self._access.read_view(ReadOptions(), context)
            predicted = build_plan(view).predict_updates()
            authorize_updates(view, predicted)
            updates = predicted
        risks = await self._risks.check_records((update.record for update in updates), request.accepted_risks)

        def decide(view: View) -> WriteDecision:
            decision = build_plan(view).decide()
            reject_risks(risks)
            return decision

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.EditWorkloadResponse(header=self._access.header(written.revision), **written.answer)

    async def PlanRollout(self, request: pb.PlanRolloutRequest, context: Any) -> pb.PlanRolloutResponse:
        _validate_plan_request(request)
        view = await self._access.read_view(request.read, context)
        existing = _get_changeable(view, request.namespace, request.name)
        record, now_ms = existing.record, self._access.clock.wall_ms()
        update: SpecChange | None
        risks: list[WorkloadRisk] = []
        if request.action == ROLLOUT_ACTION_RESTART:
            as_console = UpdateRolloutRequest(action=request.action, keep_files=is_compose_service(record))
            update = plan_image_update(view, record, as_console, {}, now_ms)
            risks = await self._describe_risks([update] if update else [], context)
            update = update or restart(view, record, now_ms, renew_secrets(view, record))
        elif (update := undo(view, record, request.to_generation, now_ms)) is not None:
            require_versions_exist(view, update.record)
            require_pushed(view, update.record)
        warnings = find_replacement_warnings(view, record, update.record.spec) if update is not None else ()
        return pb.PlanRolloutResponse(
            header=self._access.header(),
            plan=(await self._dry_run(view, existing, [update] if update else [], warnings))[0],
            revision=existing.mod_revision,
            task_generation=(update.record if update is not None else record).task_generation,
            risks=risks,
        )

    async def _describe_risks(self, updates: Sequence[SpecChange], context: Any) -> list[WorkloadRisk]:
        records = (update.record for update in updates)
        return to_messages(await self._risks.check_records(records, timeout_s=deadline_s(context)))

    async def _resolve_image(self, request: pb.EditWorkloadRequest, context: Any) -> str:
        existing = self._access.view.workloads.get((request.namespace or "default", request.name))
        if existing is None or existing.record.spec.image == request.image or find_image_name_error(request.image):
            return ""
        spec = replace(existing.record.spec, image=request.image, image_digest="", registry_digest="")
        edited = replace(existing.record, spec=spec)
        resolutions = await self._resolver.resolve_for_write([edited], "policy", context, retries=True)
        return with_resolved(edited, resolutions).spec.registry_digest

    async def _prepare_source(
        self, request: pb.EditWorkloadRequest, edit: WorkloadEdit, context: Any
    ) -> SourceUpdate | None:
        async with self._queue.acquire(current_actor()):
            view = await self._access.read_view(ReadOptions(), context)
            existing = view.workloads.get((request.namespace or "default", request.name))
            if existing and is_compose_service(existing.record):
                return await prepare_source_update(view, existing.record, edit)
        return None

    async def _describe(self, view: View, plan: EditPlan, *, updates_source: bool) -> pb.EditWorkloadResponse:
        response = pb.EditWorkloadResponse(
            header=self._access.header(),
            revision=plan.existing.mod_revision,
            plan_token=plan.compute_token(),
            updates_source=updates_source,
            compose_fragment=plan.format_compose_fragment(),
        )
        updates = plan.predict_updates()
        planned, *others = await self._dry_run(view, plan.existing, updates, list(plan.list_warnings()))
        await add_restore_point(self._context, view, (update.record for update in updates), [planned, *others])
        response.plan.CopyFrom(planned)
        response.other_plans.extend(others)
        return response

    async def _dry_run(
        self, view: View, existing: Workload, updates: Sequence[SpecChange], warnings: Sequence[str]
    ) -> list[PlannedWorkload]:
        """Check updates as their commit would. The first plan belongs to `existing`, and includes the `warnings`."""
        namespace, name = existing.record.namespace, existing.record.name
        unchanged = PlannedWorkload(namespace=namespace, name=name, action="unchanged")
        if not updates:
            return [unchanged]
        check_updates(view, updates)
        changes, now_ms = [_to_manifest_change(view, update) for update in updates], self._access.clock.wall_ms()
        tasks = sum(count_planned(view, namespace, update.record.name, update.record.spec) for update in updates)
        check_task_limit(tasks)
        plans = await self._planner.make(
            view, tasks, current_actor(), lambda snapshot: plan_manifests(snapshot, changes, now_ms)
        )
        first = next((plan for plan in plans if plan.name == name), unchanged)
        first.warnings[:] = list(dict.fromkeys((*warnings, *first.warnings)))
        return [first, *(plan for plan in plans if plan.name != name)]


def _to_manifest_change(view: View, update: SpecChange) -> ManifestChange:
    manifest = WorkloadManifest(namespace=update.record.namespace, name=update.record.name)
    return ManifestChange(manifest, view.workloads[manifest.namespace, manifest.name], update, "changed")


def _get_changeable(view: View, namespace: str, name: str) -> Workload:
    workload = find_workload(view, namespace, name)
    if workload.record.deleted_at_ms:
        raise Conflict(f"cannot change workload {name}, because it is being deleted")
    return workload


def _validate_plan_request(request: pb.PlanRolloutRequest) -> None:
    if request.action not in (ROLLOUT_ACTION_RESTART, ROLLOUT_ACTION_UNDO):
        raise InvalidSpec([FieldViolation("action", "must be RESTART or UNDO")])
    if request.to_generation and request.action != ROLLOUT_ACTION_UNDO:
        raise InvalidSpec([FieldViolation("to_generation", "can be set only if the rollout action is UNDO")])
