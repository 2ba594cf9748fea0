"""Predict the restore point of a release for a plan, and handle PlanRestorePoint. A deployment never waits for this."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.standbys.standby_storage import AgentStandbyStorage
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.standbys.snapshot_calls import estimate_point
from cloudless.coordinator.workers.manifest_cache import read_once
from cloudless.core.compose.releases.restore_points.selection import plan_restore_point
from cloudless.core.compose.releases.services import Services, list_services
from cloudless.core.model import RestorePoint, WorkloadRecord
from cloudless.core.state import View
from cloudless.core.state.releases import is_compose_service
from cloudless.core.text.restore_points import SKIP_SETTING, describe_volumes
from cloudless.rpc.v1 import compose_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload

_UNKNOWN_DIGEST = "sha256:" + "0" * 64
"""The digest of an image that has not been built or pulled yet."""


class _Description(NamedTuple):
    note: str = ""
    warning: str = ""


class RestorePointHandler:
    def __init__(self, context: HandlerContext, workloads: WorkloadHandlers) -> None:
        self._context = context
        self._workloads = workloads

    async def PlanRestorePoint(self, request: pb.PlanRestorePointRequest, context: Any) -> pb.PlanRestorePointResponse:
        manifests = await read_once(self._context.read_manifests, request.manifest, current_actor())
        view = await self._context.access.read_view(ReadOptions(), context)
        records = self._workloads.predict_records(view, manifests)
        namespace, services = _merge_services(view, records)
        services = _with_new_images(services, request.pulled_workloads, registry_digest=_UNKNOWN_DIGEST)
        built = _with_new_images(services, request.built_workloads, image_digest=_UNKNOWN_DIGEST)
        response = pb.PlanRestorePointResponse(header=self._context.access.header())
        if point := await _estimate(self._context, view, namespace, built):
            is_certain = plan_restore_point(view, namespace, services) is not None
            response.note, response.warning = _describe(point, "" if is_certain else "if an image changes, ")
        return response


async def add_restore_point(
    context: HandlerContext, view: View, records: Iterable[WorkloadRecord], plans: Sequence[PlannedWorkload]
) -> None:
    """Describe the restore point of the release that stores `records`, in the plan of a workload that may migrate."""
    point = await _estimate(context, view, *_merge_services(view, records))
    if point is None or not plans:
        return
    plan = next((plan for plan in plans if plan.name in point.workloads), plans[0])
    plan.restore_point, warning = _describe(point)
    if warning:
        plan.warnings.append(warning)


def _merge_services(view: View, records: Iterable[WorkloadRecord]) -> tuple[str, Services]:
    """Return the namespace of the first Compose service, and all services of its project after the change."""
    changed = [record for record in records if is_compose_service(record)]
    if not changed:
        return "", {}
    namespace = changed[0].namespace
    own = {record.name: record for record in changed if record.namespace == namespace}
    return namespace, list_services(view, namespace) | own


def _with_new_images(services: Services, names: Sequence[str], **digest: Any) -> Services:
    updated = dict(services)
    for name in services.keys() & names:
        record = services[name]
        updated[name] = replace(record, spec=replace(record.spec, **digest), task_generation=record.generation + 1)
    return updated


async def _estimate(context: HandlerContext, view: View, namespace: str, services: Services) -> RestorePoint | None:
    point = plan_restore_point(view, namespace, services) if services else None
    if point is None:
        return None
    return await estimate_point(AgentStandbyStorage(view, context.dialer), view, namespace, point)


def _describe(point: RestorePoint, condition: str = "") -> _Description:
    if point.error and point.is_required:
        return _Description(
            warning=f"{condition}the release would not start, because its restore point cannot be created: "
            f"{point.error}; to deploy without one, set {SKIP_SETTING}"
        )
    if point.error:
        return _Description(warning=f"{condition}the release gets no restore point: {point.error}")
    contents = f"a restore point of {describe_volumes(point.volumes)}" if point.volumes else "no restore point"
    clauses = [f"{condition}the release gets {contents}"]
    if point.omitted:
        clauses.append(f"left out as too large to copy: {describe_volumes(point.omitted)}")
    if point.host_paths:
        clauses.append(f"host paths and network drives are never included: {', '.join(point.host_paths)}")
    return _Description(note="; ".join(clauses))
