"""Reject a `hostPort` that is already used by a coordinator, an agent or a proxy. Only the nodes where the workload can
run are checked.

A task that waits for such a port takes it as soon as a coordinator, agent or proxy restarts. Only conflicts that a
change introduces are rejected, so a workload that already has a conflict can still be updated.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence

from cloudless.core.identity.trusted_coordinators import list_coordinators
from cloudless.core.model import CoordinatorRecord, NodeInfo, Placement, PortProtocol, WorkloadRecord
from cloudless.core.network.console.publication import list_console_nodes
from cloudless.core.network.external_access.system_ports import (
    DEFAULT_PROXY_PORTS,
    NeededPort,
    list_agent_ports,
    list_coordinator_ports,
    list_proxy_ports,
)
from cloudless.core.network.settings import is_proxy_node, network_of
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.scheduling.node_affinity import matches_term
from cloudless.core.scheduling.taints import BLOCKING_EFFECTS, find_untolerated_taint
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import Conflict, FieldViolation

Changes = Sequence[tuple[WorkloadRecord | None, WorkloadRecord]]
"""The records of the changed workloads, as (before, after) pairs."""

_NO_NODE = ""
"""Represents the future nodes of a workload whose placement matches no node yet."""
_PLACEMENT_HINT = "use `spec.placement` to exclude the nodes where cloudless needs the port"
_ROUTE_HINT = (
    "change the other workload to use an ingress route or a different host port (you can deploy both workloads "
    "together). Alternatively, move the proxy to other nodes with `cloudless network set --proxy-labels`"
)


def changes_host_ports(changes: Changes) -> bool:
    """Return whether the changes affect any host ports. This is the case if a workload with host ports is created, or
    if its host ports or placement change.
    """
    return any(
        _list_numbers(after)
        and (
            before is None
            or (_list_numbers(before), before.spec.placement) != (_list_numbers(after), after.spec.placement)
        )
        for before, after in changes
    )


def list_host_port_conflicts(
    view: View, changes: Changes, name_workload: Callable[[WorkloadRecord], str]
) -> Iterator[Conflict]:
    """Yield an error for each port that cloudless needs and that the changes would let a task bind.

    This includes adding the first route when a task can already bind a proxy port.
    """
    stored = {ref: workload.record for ref, workload in view.workloads.items() if not workload.record.deleted_at_ms}
    changed = {(after.namespace, after.name): after for _, after in changes}
    records = stored | changed
    had_routes = any(record.spec.service.routes for record in stored.values())
    routed = next((record for record in records.values() if record.spec.service.routes), None)
    affected = records if routed and not had_routes else changed
    with_ports = {ref: record for ref, record in affected.items() if _list_numbers(record)}
    if not with_ports:
        return
    always_needed, proxy_ports = _list_ports(view)
    needed_before = [*always_needed, *(proxy_ports if had_routes else ())]
    needed_after = [*always_needed, *(proxy_ports if routed else ())]
    for ref, record in with_ports.items():
        existing = _map_conflicts(view, stored[ref], needed_before) if ref in stored else {}
        existing_numbers = {number for number, _ in existing}
        reported: set[int] = set()
        for (number, node_id), port in _map_conflicts(view, record, needed_after).items():
            if (number, node_id) in existing or (node_id == _NO_NODE and number in existing_numbers):
                continue
            if number in reported:
                continue
            reported.add(number)
            if routed is None or port in always_needed:
                yield _build_port_conflict(record, port, node_id)
            elif ref not in changed:
                yield _build_route_conflict(routed, port, name_workload(record))
            else:
                purpose = f"{port.purpose}, needed because {name_workload(routed)} has ingress routes"
                yield _build_port_conflict(record, port._replace(purpose=purpose), node_id)


def build_conflict(record: WorkloadRecord, field: str, reason: str, hint: str, reason_code: str = "") -> Conflict:
    """Build the error for a name or port that a workload cannot use. `field` is its path, with list indexes."""
    section = re.sub(r"\[\d+\]", "[]", field).removesuffix("[]")
    return Conflict(
        f"workload {qualified(record.namespace, record.name)}: {section}: {reason}",
        hint=hint,
        problems=[FieldViolation(field, reason, f"{record.namespace}/{record.name}", reason_code)],
    )


def _list_numbers(record: WorkloadRecord) -> list[int]:
    return [port.host_port for port in record.spec.ports if port.host_port and port.protocol is PortProtocol.TCP]


def _list_ports(view: View) -> tuple[list[NeededPort], list[NeededPort]]:
    """Return the ports that cloudless listens on. The first list has the coordinator and agent ports, and the second
    list has the proxy ports. The proxy ports are needed only while a route exists.
    """
    nodes = {node_id: node.info for node_id, node in sorted(view.nodes.items()) if node.info is not None}
    running = [record for _, record in sorted(view.coordinators.items())]
    enrolled = (identity.name for identity in list_coordinators(view.identities) if not identity.revoked_at_ms)
    stopped = [CoordinatorRecord(id=name) for name in enrolled if name not in view.coordinators]
    always_needed = [*list_coordinator_ports(running, stopped, nodes), *list_agent_ports(nodes)]
    always_needed += list_proxy_ports({node.id: node.info for node in list_console_nodes(view) if node.info})
    return always_needed, list(_list_proxy_ports(view, nodes))


def _list_proxy_ports(view: View, nodes: Mapping[str, NodeInfo]) -> Iterator[NeededPort]:
    settings = network_of(view)
    proxy_nodes = {node_id: info for node_id, info in nodes.items() if is_proxy_node(view.nodes[node_id], settings)}
    yield from list_proxy_ports(proxy_nodes)
    if not proxy_nodes:
        yield from (NeededPort(number, "a port of the proxy", ()) for number in DEFAULT_PROXY_PORTS)


def _map_conflicts(view: View, record: WorkloadRecord, needed: list[NeededPort]) -> dict[tuple[int, str], NeededPort]:
    """Find the conflicts between a workload's host ports and the ports that cloudless needs. The result is keyed by
    port number and node.
    """
    numbers = _list_numbers(record)
    contested = [port for port in needed if port.number in numbers]
    if not contested:
        return {}
    candidates = {node_id for node_id, node in view.nodes.items() if matches_placement(record.spec.placement, node)}
    conflicts: dict[tuple[int, str], NeededPort] = {}
    for port in contested:
        for node_id in (node_id for node_id in port.node_ids if node_id in candidates) if candidates else (_NO_NODE,):
            conflicts.setdefault((port.number, node_id), port)
    return conflicts


def matches_placement(placement: Placement, node: Node) -> bool:
    """Return whether a workload's placement constraints allow it to run on the node. Temporary states, such as
    offline or cordoned, do not count.
    """
    info, labels = node.info, node.labels
    return (
        info is not None
        and (not placement.regions or info.region in placement.regions)
        and (not placement.zones or info.zone in placement.zones)
        and placement.node_selector.items() <= labels.items()
        and all(term.weight or matches_term(term, labels.get(term.key)) for term in placement.node_affinity)
        and find_untolerated_taint(node.spec.taints, placement.tolerations, BLOCKING_EFFECTS) is None
    )


def _build_port_conflict(record: WorkloadRecord, port: NeededPort, node_id: str) -> Conflict:
    placement_detail = (
        f"the workload can be scheduled on node {node_id}, where this port is reserved"
        if node_id
        else "no node matches the workload's placement yet"
    )
    if node_id and not port.is_certain:
        placement_detail += " (this node might share a host with the coordinator)"
    index = next(
        index
        for index, declared in enumerate(record.spec.ports)
        if (declared.host_port, declared.protocol) == (port.number, PortProtocol.TCP)
    )
    return build_conflict(
        record,
        f"spec.ports[{index}].hostPort",
        f"port {port.number}/tcp is reserved by cloudless ({port.purpose}); {placement_detail}",
        f"set `hostPort` to another port, such as {10_000 + port.number % 10_000}, or {_PLACEMENT_HINT}",
        ReasonCode.PORT_RESERVED.with_subject(port.number, "tcp"),
    )


def _build_route_conflict(routed: WorkloadRecord, port: NeededPort, holder: str) -> Conflict:
    reason = f"ingress routes need port {port.number}/tcp ({port.purpose}), but it is already a host port of {holder}"
    return build_conflict(routed, "spec.ingress[0]", reason, _ROUTE_HINT)
