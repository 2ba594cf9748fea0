"""Handlers that store the protection settings of volumes and requests for failovers. The leader acts on both."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.standbys.standby_messages import add_standbys
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request, with_puts
from cloudless.coordinator.api.volumes.volumes import check_volume_revision, parse_volume_ref, to_volume_message
from cloudless.core.model import FailoverMode, VolumeRecord
from cloudless.core.model.storage.protection_limits import RANGES_S
from cloudless.core.plan import Change
from cloudless.core.protection.standby_plan import list_needed_groups
from cloudless.core.standbys import protection_requests
from cloudless.core.standbys.failover import FailoverPlan, plan_failover
from cloudless.core.standbys.standby_choice import check_workloads
from cloudless.core.standbys.switch_records import get_switch
from cloudless.core.state import View
from cloudless.core.volumes.status import list_volumes
from cloudless.errors import Conflict, FieldViolation, InvalidSpec
from cloudless.rpc.v1 import volume_protection_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.objects_pb2 import FAILOVER_MODE_AUTO, FAILOVER_MODE_MANUAL
from cloudless.rpc.v1.volume_pb2 import PersistentVolume

_MODES = {FAILOVER_MODE_MANUAL: FailoverMode.MANUAL, FAILOVER_MODE_AUTO: FailoverMode.AUTO}


class ProtectionHandlers:
    """Handle the RPCs of VolumeProtectionService."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access

    async def ProtectVolume(self, request: pb.ProtectVolumeRequest, context: Any) -> pb.ProtectVolumeResponse:
        overrides = _parse_overrides(request)

        def decide(view: View, namespace: str, name: str) -> WriteDecision:
            plan = protection_requests.plan_protection(view, namespace, name, overrides)
            groups = (group for group in list_needed_groups(view, namespace) if group.protection is None)
            others = [other for group in groups for other in group.names if other not in plan.names]
            return WriteDecision(plan.change, _describe_protection(plan) | {"unprotected_volumes": others})

        return pb.ProtectVolumeResponse(**await self._write(request, context, decide, "VolumeProtected"))

    async def UnprotectVolume(self, request: pb.UnprotectVolumeRequest, context: Any) -> pb.UnprotectVolumeResponse:
        def decide(view: View, namespace: str, name: str) -> WriteDecision:
            return _build_decision(protection_requests.plan_protection_removal(view, namespace, name))

        return pb.UnprotectVolumeResponse(**await self._write(request, context, decide, "VolumeUnprotected"))

    async def FailOverVolume(self, request: pb.FailOverVolumeRequest, context: Any) -> pb.FailOverVolumeResponse:
        order_id = self._access.ids.new()

        def decide(view: View, namespace: str, name: str) -> WriteDecision:
            now_ms = self._access.clock.wall_ms()
            plan = plan_failover(view, namespace, name, order_id, now_ms, confirmed=request.host_is_off)
            if plan.needs_confirmation and not (request.host_is_off or request.dry_run):
                raise Conflict(
                    f"volume {name} cannot fail over, because containers may still write to it on node "
                    f"{plan.group.node_id}",
                    hint="power off the node's host, and then repeat the request with --host-is-off (or set "
                    "`host_is_off` in the API request)",
                )
            return WriteDecision(plan.change, _describe_failover(view, plan))

        return pb.FailOverVolumeResponse(**await self._write(request, context, decide, "VolumeFailoverRequested"))

    async def AcknowledgeFailover(
        self, request: pb.AcknowledgeFailoverRequest, context: Any
    ) -> pb.AcknowledgeFailoverResponse:
        def decide(view: View, namespace: str, name: str) -> WriteDecision:
            return _build_decision(protection_requests.plan_acknowledgment(view, namespace, name))

        fields = await self._write(request, context, decide, "VolumeFailoverAcknowledged")
        return pb.AcknowledgeFailoverResponse(**fields)

    async def _write(
        self, request: Any, context: Any, plan: Callable[[View, str, str], WriteDecision], event_kind: str
    ) -> dict[str, Any]:
        """Commit a decision unless the request is a dry run, and return the fields of the response.

        The decision's answer lists the names of the affected volumes under the key "volumes".
        """
        namespace, name = parse_volume_ref(request)
        is_dry_run = getattr(request, "dry_run", False)

        def decide(view: View) -> WriteDecision:
            check_volume_revision(view, namespace, name, request)
            decision = plan(view, namespace, name)
            if decision.change is None or is_dry_run:
                return decision
            event = self._access.event(event_kind, f"volume/{namespace}/{name}", decision.change.reason)
            return WriteDecision(with_puts(decision.change, event), decision.answer)

        if is_dry_run:
            answer, header = decide(await self._access.read_view(ReadOptions(), context)).answer, self._access.header()
        else:
            content = serialize_request(request)
            written = await self._access.write(request.options, content, decide, context, allow_low_space=True)
            answer, header = written.answer, self._access.header(written.revision)
        return {**answer, "header": header, "volumes": self._describe_volumes(namespace, answer["volumes"])}

    def _describe_volumes(self, namespace: str, names: list[str]) -> list[PersistentVolume]:
        view = self._access.view
        volumes = (volume for volume in list_volumes(view) if volume.revision and volume.namespace == namespace)
        messages = [to_volume_message(volume) for volume in volumes if volume.name in names]
        add_standbys(view, messages, self._access.clock.wall_ms())
        return messages


def _parse_overrides(request: pb.ProtectVolumeRequest) -> dict[str, Any]:
    if request.failover and request.failover not in _MODES:
        raise InvalidSpec([FieldViolation("failover", "must be manual or auto")])
    overrides = {field.name: value for field, value in request.ListFields() if field.name in RANGES_S}
    return overrides | ({"failover": _MODES[request.failover]} if request.failover else {})


def _describe_protection(plan: protection_requests.ProtectionPlan) -> dict[str, Any]:
    is_automatic = plan.settings.failover is FailoverMode.AUTO
    durations = {name: getattr(plan.settings, name) for name in RANGES_S}
    return {
        "volumes": list(plan.names),
        "settings": {"failover": FAILOVER_MODE_AUTO if is_automatic else FAILOVER_MODE_MANUAL, **durations},
        "standby_node_id": plan.standby_node_id,
        "restarted_task_ids": list(plan.restarted_task_ids),
        "downtime_s": protection_requests.estimate_downtime_s(plan.settings) if is_automatic else None,
        "max_loss_s": protection_requests.compute_max_loss_s(plan.settings) if is_automatic else None,
        "unchanged": plan.change is None,
    }


def _describe_failover(view: View, plan: FailoverPlan) -> dict[str, Any]:
    obstacle = check_workloads(view, plan.group, plan.standby.node_id)
    node = view.nodes.get(plan.group.node_id)
    return {
        "volumes": list(plan.group.names),
        "order": get_switch((_list_written(plan.change) or plan.group.records)[0]).order,
        "from_node_id": plan.group.node_id,
        "to_node_id": plan.standby.node_id,
        "captured_at_ms": plan.standby.captured_at_ms,
        "offline_since_ms": node.status.since_ms if node and node.status and not node.reachable else 0,
        "needs_confirmation": plan.needs_confirmation,
        "warnings": [f"the containers may not start after the failover, because {obstacle}"] if obstacle else [],
    }


def _build_decision(change: Change | None) -> WriteDecision:
    return WriteDecision(change, {"volumes": [record.name for record in _list_written(change)]})


def _list_written(change: Change | None) -> tuple[VolumeRecord, ...]:
    return tuple(put.record for put in (change.puts if change else ()) if isinstance(put.record, VolumeRecord))
