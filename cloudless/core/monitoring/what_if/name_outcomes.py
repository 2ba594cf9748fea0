"""Predict whether the host names of routes still lead to a proxy after some nodes fail."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from cloudless.core.model import DnsZone
from cloudless.core.model.network.dns_zone import MANAGED
from cloudless.core.monitoring.loss_report import DEGRADED, MOVES, NOT_CHECKED, UNREACHABLE, NameOutcome
from cloudless.core.network.certificates.tls_hosts import map_routed
from cloudless.core.network.public_dns.node_addresses import (
    collect_addresses,
    is_serving,
    list_healthy,
    list_public_addresses,
)
from cloudless.core.network.public_dns.zone_catalog import describe_failure, find_zone, get_name
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.state.preview_catalog import is_production

ResolvedNames = Mapping[str, Sequence[str]]
"""The addresses of each host name that was looked up."""


def list_name_outcomes(
    view: View, resolved: ResolvedNames, lost_ids: Collection[str], *, has_quorum: bool
) -> Iterator[NameOutcome]:
    """Omit the names that point only to working proxies."""
    nodes = map_nodes_by_address(view)
    remaining = [node for node in list_healthy(view) if node.id not in lost_ids]
    for host, (namespace, _) in sorted(map_routed(view).items()):
        if not is_production(view, namespace):
            continue
        zone = find_managing_zone(view, host, namespace, resolved.get(host, ()))
        addresses = resolved.get(host) or (get_name(view, zone.name, host).values if zone else ())
        targets = [nodes[address] for address in addresses if address in nodes]
        down = [node.id for node in targets if node.id in lost_ids or not is_serving(view, node)]
        names = ", ".join(sorted({name if name in lost_ids else f"{name} (not serving now)" for name in down}))
        if down and zone and has_quorum and collect_addresses(remaining, zone):
            outcome, reason = (
                MOVES,
                f"the cluster withdraws {names}, and resolvers follow within {zone.settings.ttl_s} s",
            )
        elif down and len(down) == len(addresses):
            outcome, reason = UNREACHABLE, f"the name points only to {names}"
        elif down:
            outcome, reason = DEGRADED, f"the name still points to {names}, so some clients wait for a timeout"
        elif unknown := [address for address in addresses if address not in nodes]:
            outcome, reason = NOT_CHECKED, f"the address {unknown[0]} does not belong to a known node"
        elif not addresses and host in resolved:
            outcome, reason = NOT_CHECKED, "the coordinator cannot resolve the name"
        else:
            continue
        yield NameOutcome(namespace=namespace, host=host, outcome=outcome, reason=reason)


def find_managing_zone(view: View, host: str, namespace: str, resolved: Sequence[str]) -> DnsZone | None:
    """Return the zone in which the cluster keeps a name up to date, unless resolvers evidently use another zone."""
    if (zone := find_zone(view, host, namespace)) is None or describe_failure(view, zone):
        return None
    name = get_name(view, zone.name, host)
    is_used = not resolved or len({*resolved} & {*name.values}) >= min(2, len(name.values))
    return zone if name.state == MANAGED and is_used else None


def map_nodes_by_address(view: View) -> dict[str, Node]:
    """Omit any address that several nodes share, such as a router's address."""
    owners: dict[str, list[Node]] = {}
    for node in view.nodes.values():
        if info := node.info:
            others = info.network.addresses if info.network else ()
            advertised = info.address.rpartition(":")[0].strip("[]")
            for address in sorted({advertised, *others, *list_public_addresses(node)}):
                owners.setdefault(address, []).append(node)
    return {address: nodes[0] for address, nodes in owners.items() if len(nodes) == 1}
