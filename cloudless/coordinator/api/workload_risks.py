"""Find the risks of a change that is not the deployment of a Compose file, and handle FindRisks.

An apply, an edit, a restart and an image update fail with any risk whose kind the request has not accepted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.compose_plan.database_changes import DatabaseCheck
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import deadline_s
from cloudless.coordinator.identity.caller import current_actor, is_viewer
from cloudless.coordinator.workers.manifest_cache import read_once
from cloudless.core.compose.releases.services import get_service_name
from cloudless.core.compose.safeguards.exposure import ExposureChange, find_exposure_risks
from cloudless.core.compose.safeguards.older_defaults import find_closed_ports, find_converted_variables
from cloudless.core.compose.safeguards.risk import Risk, RiskKind, build_risk_error
from cloudless.core.compose.safeguards.service_history import find_previous_version
from cloudless.core.manifest import WorkloadManifest, redact_record
from cloudless.core.manifest.defaults import keeps_open_ports
from cloudless.core.model import WorkloadRecord
from cloudless.core.registry_images.selection import ApplyOrigin, is_in_project, pin_manifest, pin_pushed_images
from cloudless.core.state import View
from cloudless.core.state.cluster_view import feature_level_of
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.database_check_pb2 import CheckDatabasesRequest

WRITE_CHECK_TIMEOUT_S = 20.0
"""A write ignores its caller's deadline. A client's first attempt is short, and it then retries with a longer one."""
_DATABASE_KINDS = frozenset({RiskKind.DATABASE_VERSION, RiskKind.EMPTY_VOLUME})


class RiskCheck:
    def __init__(self, context: HandlerContext) -> None:
        self._context = context

    async def FindRisks(self, request: pb.FindRisksRequest, context: Any) -> pb.FindRisksResponse:
        manifests = await read_once(self._context.read_manifests, request.manifest, current_actor())
        await self._context.access.read_view(ReadOptions(), context)
        origin = ApplyOrigin.CONSOLE_EDIT if request.record_edits else ApplyOrigin.OTHER
        risks = await self.check_manifests(manifests, origin, timeout_s=deadline_s(context))
        return pb.FindRisksResponse(header=self._context.access.header(), risks=to_messages(risks))

    async def check_manifests(
        self,
        manifests: Sequence[WorkloadManifest],
        origin: ApplyOrigin,
        accepted: Collection[str] = (),
        *,
        timeout_s: float = WRITE_CHECK_TIMEOUT_S,
    ) -> list[Risk]:
        """Return the risks of an apply that are not accepted."""
        if set(RiskKind).issubset(accepted):
            return []
        view = self._context.access.view
        risks = await self._check([_pin_images(view, manifest, origin) for manifest in manifests], accepted, timeout_s)
        of_defaults = (risk for manifest in manifests for risk in _find_risks_of_defaults(view, manifest))
        return risks + [risk for risk in of_defaults if risk.kind not in accepted]

    async def check_records(
        self,
        records: Iterable[WorkloadRecord],
        accepted: Collection[str] = (),
        *,
        timeout_s: float = WRITE_CHECK_TIMEOUT_S,
    ) -> list[Risk]:
        """Return the risks of storing the records that are not accepted."""
        return await self._check(list(map(_to_manifest, records)), accepted, timeout_s)

    async def _check(
        self, manifests: Sequence[WorkloadManifest], accepted: Collection[str], timeout_s: float
    ) -> list[Risk]:
        view = self._context.access.view
        risks = [risk for manifest in manifests if manifest.spec.ports for risk in _find_exposure(view, manifest)]
        if not _DATABASE_KINDS.issubset(accepted):
            check = DatabaseCheck(self._context, manifests, CheckDatabasesRequest(pull="missing"), is_pinned=True)
            risks += (found.risk for found in await check.run(timeout_s))
        return [risk for risk in risks if risk.kind not in accepted]


def reject_risks(risks: Sequence[Risk]) -> None:
    """Raise Conflict if there is a risk. Call this within the write, so that a retry gets the stored response."""
    if risks:
        kinds = list(dict.fromkeys(risk.kind for risk in risks))
        options = " ".join(f"--accept {kind}" for kind in kinds)
        raise build_risk_error(risks, f"add {options}, or send {', '.join(kinds)} in the request's `acceptedRisks`")


def to_messages(risks: Iterable[Risk]) -> list[pb.WorkloadRisk]:
    return [pb.WorkloadRisk(kind=risk.kind, problem=risk.problem, remedy=risk.remedy) for risk in risks]


def _pin_images(view: View, manifest: WorkloadManifest, origin: ApplyOrigin) -> WorkloadManifest:
    if not manifest.spec.image:
        return manifest
    pushed = replace(manifest, spec=pin_pushed_images(view, manifest))
    return replace(manifest, spec=pin_manifest(view, pushed, origin))


def _to_manifest(record: WorkloadRecord) -> WorkloadManifest:
    return WorkloadManifest(
        namespace=record.namespace,
        name=record.name,
        labels=record.labels,
        annotations=record.annotations,
        spec=record.spec,
    )


def _find_risks_of_defaults(view: View, manifest: WorkloadManifest) -> Iterator[Risk]:
    stored = view.workloads.get((manifest.namespace, manifest.name))
    if stored is None:
        return
    if not keeps_open_ports(stored.record, feature_level_of(view)):
        yield from find_closed_ports(stored.record, manifest.spec)
    # A viewer must not be able to test a guess of a hidden value.
    yield from find_converted_variables(redact_record(stored.record) if is_viewer() else stored.record, manifest.spec)


def _find_exposure(view: View, manifest: WorkloadManifest) -> list[Risk]:
    previous, is_compose = find_previous_version(view, manifest), is_in_project(manifest)
    name = get_service_name(previous) if previous and is_compose else manifest.name
    before = previous.spec if previous else None
    return find_exposure_risks(ExposureChange(name=name, before=before, after=manifest.spec, is_compose=is_compose))
