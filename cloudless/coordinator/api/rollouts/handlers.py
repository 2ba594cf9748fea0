"""WorkloadService handlers for rollout status, rollout actions and revision history."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.registry_images.requests import resolve_for_restart
from cloudless.coordinator.api.registry_images.resolver import ImageResolver
from cloudless.coordinator.api.releases.deployments import add_releases
from cloudless.coordinator.api.rollouts.long_poll import find_available_in_s, wait_for_change
from cloudless.coordinator.api.state_access import (
    StateAccess,
    WriteDecision,
    check_revision,
    serialize_request,
    with_puts,
)
from cloudless.coordinator.api.volumes.data_loss_warnings import find_replacement_warnings
from cloudless.coordinator.api.workload_admission import authorize_change, build_rollout_write
from cloudless.coordinator.api.workload_cache import to_workload
from cloudless.coordinator.api.workload_risks import RiskCheck, reject_risks
from cloudless.coordinator.api.workloads import find_workload, render_manifest
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.workers.planner_thread import MakePlan, plan_inline
from cloudless.core.artifacts.references import describe_pins, require_pushed
from cloudless.core.compose.safeguards.risk import Risk
from cloudless.core.manifest import diff_fields
from cloudless.core.model import WorkloadRecord, WorkloadSpec
from cloudless.core.orchestration import SpecChange, count_planned, explain_workload, find_revision, find_rollout
from cloudless.core.orchestration.current_wait import CurrentWait
from cloudless.core.orchestration.migrations import describe_ongoing_work
from cloudless.core.orchestration.revisions import renew_template
from cloudless.core.orchestration.rollout_operations import pause, promote, restart, resume, undo
from cloudless.core.orchestration.start_first.home_page_check import find_page_error
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.registry_images.selection import renew_images
from cloudless.core.secrets import list_versions, renew_secrets, require_versions_exist
from cloudless.core.state import View, Workload
from cloudless.core.state.releases import find_project, find_rolled_back, is_compose_service
from cloudless.core.tasks.registry_digests import Digests, read_digests, with_digests
from cloudless.core.tasks.task_template import with_template
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import Conflict, FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.rollout_outcome import build_outcome
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import workload_pb2 as pb

GENERATION_MAX = 2**62
_ACTION_PAST_TENSE = {
    pb.ROLLOUT_ACTION_PAUSE: "paused",
    pb.ROLLOUT_ACTION_RESUME: "resumed",
    pb.ROLLOUT_ACTION_PROMOTE: "promoted",
    pb.ROLLOUT_ACTION_UNDO: "undone",
    pb.ROLLOUT_ACTION_RESTART: "restarted",
}
_TASK_CREATING_ACTIONS = (pb.ROLLOUT_ACTION_UNDO, pb.ROLLOUT_ACTION_RESTART)


class RolloutHandlers:
    """Handle the GetRollout, UpdateRollout and ListRevisions RPCs."""

    def __init__(
        self,
        access: StateAccess,
        make_plan: MakePlan = plan_inline,
        resolver: ImageResolver | None = None,
        risks: RiskCheck | None = None,
    ) -> None:
        self._risks = risks
        self._resolver = resolver
        self._access = access
        self._make_plan = make_plan

    async def GetRollout(self, request: pb.GetRolloutRequest, context: Any) -> pb.GetRolloutResponse:
        if not 0 <= request.generation <= GENERATION_MAX:
            raise InvalidSpec(
                [FieldViolation("generation", "must be a generation number, or 0 for the latest rollout")]
            )
        waited_s = await wait_for_change(self._access, request, context)
        view = await self._access.read_view(request.read, context)
        record = find_workload(view, request.namespace, request.name).record
        ref, header, now_ms = (record.namespace, record.name), self._access.header(), self._access.clock.wall_ms()

        # The outcome compares the facts with each other, so all of them must come from the same view.
        def describe(view: View) -> pb.GetRolloutResponse:
            response = _describe_rollout(view, find_workload(view, *ref), now_ms)
            response.header.CopyFrom(header)
            response.outcome.CopyFrom(build_outcome(response, "/".join(ref), request.generation))
            _explain_release_rollback(view, find_workload(view, *ref).record, response.outcome)
            if request.HasField("wait_s"):
                response.waited_s = waited_s
                if (delay_s := find_available_in_s(view, find_workload(view, *ref).record, now_ms)) is not None:
                    response.available_in_s = delay_s
            return response

        return await self._make_plan(view, count_planned(view, *ref), current_actor(), describe)

    async def UpdateRollout(self, request: pb.UpdateRolloutRequest, context: Any) -> pb.UpdateRolloutResponse:
        _validate_update_request(request)
        warnings: list[str] = []
        restarting = request.action == pb.ROLLOUT_ACTION_RESTART
        local_digests, image_warnings = await self._resolve_images(request, context) if restarting else ({}, [])
        risks = await self._find_risks(request, local_digests)

        def decide(view: View) -> WriteDecision:
            existing = find_workload(view, request.namespace, request.name)
            check_revision(existing.mod_revision, request.options, f"workload {request.name}")
            if existing.record.deleted_at_ms:
                raise Conflict(f"workload {request.name} is being deleted")
            deployed = plan_image_update(view, existing.record, request, local_digests, self._access.clock.wall_ms())
            changed = deployed or self._get_action(request)(view, existing.record)
            if changed is None:
                return WriteDecision(None, {})
            authorize_change(view, existing.record, changed.record)
            reject_risks(risks)
            if request.action == pb.ROLLOUT_ACTION_UNDO:
                require_versions_exist(view, changed.record)
                require_pushed(view, changed.record)
            record = replace(changed.record, updated_at_ms=self._access.clock.wall_ms())
            if request.action in _TASK_CREATING_ACTIONS:
                warnings[:] = find_replacement_warnings(view, existing.record, record.spec)
            if request.keep_files and not deployed:
                record = replace(record, resumed_generation=record.task_generation)
            message = "restarted" if restarting else f"rollout {_ACTION_PAST_TENSE[request.action]}"
            change = build_rollout_write(view, replace(changed, record=record), message)
            if deployed and is_compose_service(record):
                change, _ = add_releases(
                    self._access, view, change, [record.namespace], [deployed], is_up=False, is_restart=True
                )
            subject = f"workload/{record.namespace}/{record.name}"
            return WriteDecision(with_puts(change, self._access.event("RolloutUpdated", subject, message)), {})

        written = await self._access.write(
            request.options,
            serialize_request(request),
            decide,
            context,
            allow_low_space=request.action not in _TASK_CREATING_ACTIONS,
        )
        workload = find_workload(self._access.view, request.namespace, request.name)
        return pb.UpdateRolloutResponse(
            header=self._access.header(written.revision),
            workload=to_workload(self._access.view, workload),
            warnings=[*warnings, *image_warnings],
            reason_codes=dict.fromkeys(image_warnings, ReasonCode.IMAGE_NOT_UPDATED),
        )

    async def _resolve_images(self, request: pb.UpdateRolloutRequest, context: Any) -> tuple[Digests, list[str]]:
        existing = self._access.view.workloads.get((request.namespace or "default", request.name))
        if existing is None:
            return {}, []
        return await resolve_for_restart(self._resolver, existing.record, context, is_resolved=request.images_resolved)

    async def _find_risks(self, request: pb.UpdateRolloutRequest, local_digests: Digests) -> list[Risk]:
        """The callers that set `keep_files`, which are `compose restart` and the console, review the risks first."""
        view = self._access.view
        existing = view.workloads.get((request.namespace or "default", request.name))
        if self._risks is None or existing is None or request.keep_files:
            return []
        update = plan_image_update(view, existing.record, request, local_digests, self._access.clock.wall_ms())
        return await self._risks.check_records([update.record], request.accepted_risks) if update else []

    def _get_action(self, request: pb.UpdateRolloutRequest) -> Callable[[View, WorkloadRecord], SpecChange | None]:
        match request.action:
            case pb.ROLLOUT_ACTION_PAUSE:
                return pause
            case pb.ROLLOUT_ACTION_RESUME:
                return resume
            case pb.ROLLOUT_ACTION_PROMOTE:
                return promote
        now_ms = self._access.clock.wall_ms()
        if request.action == pb.ROLLOUT_ACTION_RESTART:
            return lambda view, record: restart(view, record, now_ms, renew_secrets(view, record, request.new_values))
        return lambda view, record: undo(view, record, request.to_generation, now_ms)

    async def ListRevisions(self, request: pb.ListRevisionsRequest, context: Any) -> pb.ListRevisionsResponse:
        view = await self._access.read_view(request.read, context)
        record = find_workload(view, request.namespace, request.name).record
        history = [find_revision(view, record, generation) for generation in reversed(record.history)]
        specs = {revision.generation: revision.spec for revision in history if revision is not None} | {
            record.task_generation: record.spec
        }
        revisions = [pb.Revision(current=True, **_describe_revision(record, record.task_generation, specs))]
        revisions += [
            pb.Revision(
                replaced_at_ms=revision.replaced_at_ms,
                reason=revision.reason,
                **_describe_revision(record, revision.generation, specs),
            )
            for revision in history
            if revision is not None
        ]
        return pb.ListRevisionsResponse(header=self._access.header(), revisions=revisions)


def plan_image_update(
    view: View, record: WorkloadRecord, request: pb.UpdateRolloutRequest, local_digests: Digests, now_ms: int
) -> SpecChange | None:
    """Return the update for a restart that deploys another image, or None for any other request."""
    if request.action != pb.ROLLOUT_ACTION_RESTART:
        return None
    if is_compose_service(record):  # Only the Compose commands set `keep_files`.
        spec = renew_images(view, record, with_pushed=request.keep_files)
    else:
        spec = with_digests(record.spec, {**read_digests(record.spec), **local_digests})
    if spec == record.spec:
        return None
    return renew_template(view, record, now_ms, "", renew_secrets(view, replace(record, spec=spec), request.new_values))


def _describe_rollout(view: View, workload: Workload, now_ms: int) -> pb.GetRolloutResponse:
    record = workload.record
    explanation = explain_workload(view, record.namespace, record.name, now_ms)
    ongoing_work = describe_ongoing_work(view, record)
    response = pb.GetRolloutResponse(
        workload=to_workload(view, workload),
        waiting=explanation.lines[1:],
        hindrances=explanation.hindrances,
        reason_codes=explanation.reason_codes,
        available=explanation.available,
        surplus=explanation.surplus,
        crashing="" if ongoing_work else explanation.crashing,
        crashes=0 if ongoing_work else explanation.crashes,
        last_crash=explanation.last_crash,
        rollback_in_s=explanation.rollback_in_s,
        blocked_by=explanation.blocked_by,
        second_server=explanation.second_server,
        prefetch_error=explanation.prefetch_error or None,
        readiness_failure=None if ongoing_work else _find_readiness_failure(view, record),
        ongoing_work=ongoing_work or None,
        wait=_to_wait_message(explanation.wait),
        start_failed=explanation.start_failed or None,
    )
    if page_error := find_page_error(view, record):
        response.page_error.CopyFrom(codec.to_message(page_error, objects_pb2.PageError))
    rollout = find_rollout(view, record)
    if rollout is not None and rollout.record.rollout == record.rollout_generation:
        response.rollout.CopyFrom(codec.to_message(rollout.record, objects_pb2.RolloutRecord))
    return response


def _to_wait_message(current: CurrentWait) -> pb.RolloutWait | None:
    if not current.wait:
        return None
    message = escape_controls(current.wait)
    return pb.RolloutWait(
        reason=current.wait.reason.code, message=message, needs_user=current.needs_user, hint=current.hint
    )


def _find_readiness_failure(view: View, record: WorkloadRecord) -> str | None:
    tasks = tasks_of(view, record.namespace, record.name) if record.spec.rollout.rollback_release else ()
    new = (task.observed for task in tasks if task.active and task.desired.task_generation == record.task_generation)
    failing = (report for report in new if report and report.readiness_failure and not report.progress.may_be_working)
    return next((escape_controls(report.readiness_failure) for report in failing), None)


def _explain_release_rollback(view: View, record: WorkloadRecord, outcome: pb.RolloutOutcome) -> None:
    """Name the cause if the change that superseded a rollout is the automatic rollback of its release."""
    project = find_project(view, record.namespace) if outcome.reason == "superseded" else None
    if project and (failed := find_rolled_back(project)) and project.releases[-1].created_at_ms == record.updated_at_ms:
        outcome.reason, outcome.message = "rolled-back", f"release {failed.number} was rolled back: {failed.reason}"


def _describe_revision(record: WorkloadRecord, generation: int, specs: Mapping[int, WorkloadSpec]) -> dict[str, Any]:
    """Return the manifest of a workload revision and its differences from the previous revision."""
    spec = specs[generation]
    older = max((number for number in specs if number < generation), default=0)
    before = specs[older] if older else spec
    fields = diff_fields(replace(with_template(spec, before), service=spec.service), spec)
    versions = list_versions(spec) + describe_pins(spec)
    newer = [version for version in versions if version not in list_versions(before) + describe_pins(before)]
    return {
        "generation": generation,
        "manifest": render_manifest(replace(record, spec=spec)),
        "changes": [*(field for field in fields if not field.endswith(("[].version", "(pushed)", "(digest)"))), *newer],
        "versions": versions,
    }


def _validate_update_request(request: pb.UpdateRolloutRequest) -> None:
    if request.action not in _ACTION_PAST_TENSE:
        actions = ", ".join(name.removeprefix("ROLLOUT_ACTION_") for name in pb.RolloutAction.keys()[1:])
        raise InvalidSpec([FieldViolation("action", f"must be one of {actions}")])
    if not 0 <= request.to_generation <= GENERATION_MAX:
        raise InvalidSpec(
            [FieldViolation("to_generation", "must be a generation number, or 0 for the previous generation")]
        )
    if request.to_generation and request.action != pb.ROLLOUT_ACTION_UNDO:
        raise InvalidSpec([FieldViolation("to_generation", "can be set only if the rollout action is UNDO")])
    if request.new_values and request.action != pb.ROLLOUT_ACTION_RESTART:
        raise InvalidSpec([FieldViolation("new_values", "can be set only if the rollout action is RESTART")])
    if request.keep_files and request.action != pb.ROLLOUT_ACTION_RESTART:
        raise InvalidSpec([FieldViolation("keep_files", "can be set only if the rollout action is RESTART")])
