"""ImageService handlers, which report and deploy the new digests of registry tags."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from cloudless.coordinator.api.compose_plan.restore_point import add_restore_point
from cloudless.coordinator.api.dry_run import ManifestChange, plan_manifests
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.registry_images.resolver import Resolution
from cloudless.coordinator.api.registry_images.tag_checker import CACHE_TTL_S, TagChecker
from cloudless.coordinator.api.releases.deployments import add_releases
from cloudless.coordinator.api.releases.images import LOOKUP_SHARE
from cloudless.coordinator.api.state_access import WriteDecision, deadline_s, serialize_request
from cloudless.coordinator.api.volumes.data_loss_warnings import find_replacement_warnings
from cloudless.coordinator.api.workload_admission import admit_updates, check_updates
from cloudless.coordinator.api.workload_risks import RiskCheck, reject_risks, to_messages
from cloudless.coordinator.identity.caller import current_actor, is_viewer
from cloudless.coordinator.workers.planner_thread import check_task_limit
from cloudless.core import keys
from cloudless.core.compose.safeguards.risk import Risk
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.model import WorkloadRecord
from cloudless.core.monitoring.notifications.destinations import get_destination
from cloudless.core.orchestration import SpecChange, count_planned
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.registry_images.deployed_images import ROLLED_BACK_NOTE, DeployedImage, was_rolled_back
from cloudless.core.registry_images.updates import get_tag_users, plan_tag_update
from cloudless.core.state import View
from cloudless.core.state.releases import is_compose_service
from cloudless.core.tasks.image_name import find_image_name_error, normalize_image
from cloudless.core.tasks.registry_digests import DIGEST, read_digests
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, UserError
from cloudless.rpc.v1 import image_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload

REFRESH_INTERVAL_S = 10.0
VIEWER_REFRESH_INTERVAL_S = 300.0


class ImageUpdateHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._context = context
        self._access = context.access
        self._planner = context.planner
        self._resolver = context.image_resolver
        self._risks = RiskCheck(context)
        self.checker = TagChecker(context.access, self._resolver.nodes)

    async def ListDeployedImages(
        self, request: pb.ListDeployedImagesRequest, context: Any
    ) -> pb.ListDeployedImagesResponse:
        await self._access.read_view(request.read, context)
        interval_s = VIEWER_REFRESH_INTERVAL_S if is_viewer() else REFRESH_INTERVAL_S
        max_age_s = interval_s if request.refresh else CACHE_TTL_S
        images = await self.checker.check(request.namespace, max_age_s, LOOKUP_SHARE * deadline_s(context))
        return pb.ListDeployedImagesResponse(header=self._access.header(), images=map(_to_message, images))

    async def UpdateImage(self, request: pb.UpdateImageRequest, context: Any) -> pb.UpdateImageResponse:
        _validate_update(request)
        namespace, image = request.namespace or "default", normalize_image(request.image)
        if request.dry_run:
            return await self._dry_run(namespace, image, context)
        updates: Sequence[SpecChange] = ()
        with suppress(UserError):  # The write reports the error, unless it is the retry of a committed request.
            view = await self._access.read_view(ReadOptions(), context)
            updates = plan_tag_update(view, namespace, image, request.digest, self._access.clock.wall_ms())
        risks = await self._risks.check_records((update.record for update in updates), request.accepted_risks)
        decide = partial(self._decide_update, namespace, image, request, risks)
        written = await self._access.write(request.options, serialize_request(request), decide, context)
        header = self._access.header(written.revision)
        return pb.UpdateImageResponse(header=header, digest=request.digest, **written.answer)

    async def SetImageNotices(self, request: pb.SetImageNoticesRequest, context: Any) -> pb.SetImageNoticesResponse:
        decide = partial(self._decide_notices, request)
        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.SetImageNoticesResponse(header=self._access.header(written.revision))

    async def _dry_run(self, namespace: str, image: str, context: Any) -> pb.UpdateImageResponse:
        resolution = await self._resolve(namespace, image, context)
        view = self._access.view
        updates = plan_tag_update(view, namespace, image, resolution.digest, self._access.clock.wall_ms())
        check_updates(view, updates)
        revisions = _map_revisions(view, updates)
        warnings = [_list_warnings(view, update.record, resolution) for update in updates]
        plans = await self._plan_tasks(view, namespace, updates)
        for plan, texts in zip(plans, warnings, strict=True):
            plan.warnings[:] = list(dict.fromkeys((*texts, *plan.warnings)))
        await add_restore_point(self._context, view, (update.record for update in updates), plans)
        risks = await self._risks.check_records((update.record for update in updates), timeout_s=deadline_s(context))
        return pb.UpdateImageResponse(
            header=self._access.header(),
            digest=resolution.digest,
            plans=plans,
            planned_revisions=revisions,
            risks=to_messages(risks),
        )

    async def _resolve(self, namespace: str, image: str, context: Any) -> Resolution:
        """Resolve the tag as every deployment does, which also checks that the image fits the nodes."""
        records = get_tag_users(await self._access.read_view(ReadOptions(), context), namespace, image)
        others = {name for record in records for name in read_digests(record.spec)} - {image}
        (resolution,) = await self._resolver.resolve(records, "always", LOOKUP_SHARE * deadline_s(context), others)
        if not resolution.digest:
            raise Conflict(resolution.error or resolution.warning)
        return resolution

    async def _plan_tasks(self, view: View, namespace: str, updates: Sequence[SpecChange]) -> Sequence[PlannedWorkload]:
        changes, tasks, now_ms = [], 0, self._access.clock.wall_ms()
        for update in updates:
            manifest = WorkloadManifest(namespace=namespace, name=update.record.name)
            changes.append(ManifestChange(manifest, view.workloads[namespace, manifest.name], update, "changed"))
            tasks += count_planned(view, namespace, manifest.name, update.record.spec)
        check_task_limit(tasks)
        return await self._planner.make(
            view, tasks, current_actor(), lambda snapshot: plan_manifests(snapshot, changes, now_ms)
        )

    def _decide_update(
        self, namespace: str, image: str, request: pb.UpdateImageRequest, risks: Sequence[Risk], view: View
    ) -> WriteDecision:
        updates = plan_tag_update(view, namespace, image, request.digest, self._access.clock.wall_ms())
        if request.planned_revisions and dict(request.planned_revisions) != _map_revisions(view, updates):
            raise Conflict(f"the workloads that use image {image} have changed since the plan; review the update again")
        if not updates:
            return WriteDecision(None, {})
        generations = {update.record.name: update.record.generation for update in updates}
        message = f"updated image {image} to {request.digest}"
        events = [
            self._access.event("WorkloadApplied", f"workload/{namespace}/{name}", message) for name in generations
        ]
        change = admit_updates(view, updates, events, message)
        reject_risks(risks)
        projects = [namespace] if any(is_compose_service(update.record) for update in updates) else []
        pulled = {image: request.digest}
        change, release = add_releases(self._access, view, change, projects, updates, is_up=False, pulled=pulled)
        return WriteDecision(change, {"generations": generations, **release})

    def _decide_notices(self, request: pb.SetImageNoticesRequest, view: View) -> WriteDecision:
        destination = get_destination(view, request.name)
        if destination.heartbeat:
            raise Conflict(f"the destination {destination.name} receives only heartbeats; choose another destination")
        key = keys.notification_destination(destination.name)
        message = f"{'enabled' if request.enabled else 'disabled'} the summary of image updates"
        event = self._access.event("DestinationSet", f"destination/{destination.name}", message)
        puts = (PutRecord(key, replace(destination, image_updates=request.enabled)), event)
        unchanged = Precondition(key, self._access.replica.machine.mod_revision(key))
        return WriteDecision(Change(puts=puts, preconditions=(unchanged,), reason=message), {})


def _validate_update(request: pb.UpdateImageRequest) -> None:
    problems = [FieldViolation("image", error)] if (error := find_image_name_error(request.image)) else []
    if not request.dry_run and not DIGEST.fullmatch(request.digest):
        problems.append(FieldViolation("digest", "must be the digest from a dry run, such as sha256:…"))
    if problems:
        raise InvalidSpec(problems)


def _map_revisions(view: View, updates: Sequence[SpecChange]) -> dict[str, int]:
    records = (update.record for update in updates)
    return {record.name: view.workloads[record.namespace, record.name].mod_revision for record in records}


def _list_warnings(view: View, updated: WorkloadRecord, resolution: Resolution) -> list[str]:
    existing, image = view.workloads[updated.namespace, updated.name].record, resolution.lookup.image
    warnings = [resolution.warning, *find_replacement_warnings(view, existing, updated.spec)]
    if was_rolled_back(view, existing, image, resolution.digest):
        warnings.append(ROLLED_BACK_NOTE)
    if not read_digests(existing.spec)[image]:
        warnings.append("the current image has no recorded digest, so a rollback cannot restore it")
    return list(filter(None, warnings))


def _to_message(image: DeployedImage) -> pb.DeployedImage:
    return pb.DeployedImage(
        namespace=image.namespace,
        image=image.image,
        workloads=[record.name for record in image.workloads],
        state=image.state.value,
        deployed_digest=image.digest,
        registry_digest=image.check.digest,
        multi_platform=image.check.is_index,
        checked_at_ms=image.check.checked_at_ms,
        notes=image.notes,
        update_command=image.update_command,
    )
