"""NetworkService handlers that switch the maintenance page and report whether the proxies have applied it."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, serialize_request, with_puts
from cloudless.coordinator.identity.caller import allowed_namespaces, current_actor, may_see
from cloudless.core.model import MaintenanceSwitch
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.network.external_access.maintenance_status import (
    list_direct_ports,
    list_page_urls,
    list_pending_proxies,
    list_unavailable_proxies,
)
from cloudless.core.network.external_access.node_network_status import NetworkNode, list_nodes
from cloudless.core.network.maintenance.lookup import has_site, list_covered, list_switches
from cloudless.core.network.maintenance.switching import parse_switch, plan_switch_off, plan_switch_on
from cloudless.core.plan import PutRecord
from cloudless.core.state import View
from cloudless.errors import FieldViolation, InvalidSpec, NotFound
from cloudless.rpc import codec
from cloudless.rpc.v1 import network_pb2 as pb
from cloudless.rpc.v1 import objects_pb2


class MaintenanceHandlers:
    def __init__(self, access: StateAccess) -> None:
        self._access = access

    async def SetMaintenance(self, request: pb.SetMaintenanceRequest, context: Any) -> pb.MaintenanceResponse:
        namespace = request.namespace or "default"
        _check_request(namespace, request)
        switch = parse_switch(request.workload, request.message, request.allow_from)
        switch = replace(switch, since_ms=self._access.clock.wall_ms(), started_by=current_actor())

        def decide(view: View) -> WriteDecision:
            try:
                if request.enabled:
                    change = plan_switch_on(view, namespace, switch)
                else:
                    change = plan_switch_off(view, namespace, switch.workload)
            except NotFound as error:
                if not switch.workload and (targets := _list_sites_named(view, namespace)):
                    error.hint = f"{namespace} is a service, so specify {' or '.join(targets)}"
                raise
            return WriteDecision(
                change and with_puts(change, self._build_event(namespace, switch, request.enabled)), {}
            )

        # A full etcd must not keep a site in maintenance.
        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=not request.enabled
        )
        return self._build_response(self._access.view, namespace, written.revision)

    async def GetMaintenance(self, request: pb.GetMaintenanceRequest, context: Any) -> pb.MaintenanceResponse:
        view = await self._access.read_view(request.read, context)
        return self._build_response(view, request.namespace or "default")

    def _build_event(self, namespace: str, switch: MaintenanceSwitch, is_enabled: bool) -> PutRecord:
        subject = f"workload/{namespace}/{switch.workload}" if switch.workload else f"namespace/{namespace}"
        if not is_enabled:
            return self._access.event("MaintenanceOff", subject, "visitors reach the application again")
        exceptions = f", except for {', '.join(switch.allow_from)}" if switch.allow_from else ""
        message = f": {switch.message}" if switch.message else ""
        return self._access.event("MaintenanceOn", subject, f"visitors see the maintenance page{exceptions}{message}")

    def _build_response(self, view: View, namespace: str, revision: int = 0) -> pb.MaintenanceResponse:
        nodes = list_nodes(view, restricted=bool(allowed_namespaces()))
        return pb.MaintenanceResponse(
            header=self._access.header(revision),
            sites=[_to_site(view, namespace, switch, nodes) for switch in list_switches(view, namespace)],
            pending_proxies={node.id: node.network.proxy_fault for node in list_pending_proxies(view, nodes)},
            unavailable_proxies=[node.id for node in list_unavailable_proxies(nodes)],
        )


def _list_sites_named(view: View, name: str) -> list[str]:
    refs = sorted(ref for ref in view.workloads if ref[1] == name and may_see(ref[0]))
    return ["/".join(ref) for ref in refs if has_site(view.workloads[ref].record)]


def _check_request(namespace: str, request: pb.SetMaintenanceRequest) -> None:
    problems = [
        FieldViolation(field, "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'")
        for field, name in (("namespace", namespace), ("workload", request.workload))
        if name and not NAME_PATTERN.fullmatch(name)
    ]
    if not request.enabled and (request.message or request.allow_from):
        problems.append(FieldViolation("enabled", "must be true if `message` or `allow_from` is set"))
    if problems:
        raise InvalidSpec(problems)


def _to_site(view: View, namespace: str, switch: MaintenanceSwitch, nodes: list[NetworkNode]) -> pb.MaintenanceSite:
    records = list_covered(view, namespace, switch.workload)
    return pb.MaintenanceSite(
        settings=codec.to_message(switch, objects_pb2.MaintenanceSwitch),
        urls=list_page_urls(records, nodes),
        direct_ports=[f"{port} ({record.name})" for record in records for port in list_direct_ports(record)],
    )
