"""Resolve the names of nodes, coordinators and zones to the nodes and coordinators that fail together."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cloudless.core.cluster.membership.member_status import MemberView
from cloudless.core.state.cluster_view import View
from cloudless.core.text.field_reader import quote
from cloudless.errors import NotFound

ZONE_PREFIX = "zone/"


@dataclass(frozen=True, slots=True)
class Loss:
    """The nodes and coordinators that fail at the same moment."""

    node_ids: frozenset[str] = frozenset()
    coordinator_ids: frozenset[str] = frozenset()


def resolve_loss(view: View, members: Sequence[MemberView], names: Iterable[str]) -> Loss:
    """Return everything on the named hosts. A host takes precedence over a zone with its name. Raises NotFound."""
    colocated = {member.label: _list_colocated_nodes(view, member) for member in members}
    node_ids, coordinator_ids = set[str](), set[str]()
    for name in names:
        if name in view.nodes:
            node_ids.add(name)
        elif name in colocated:
            coordinator_ids.add(name)
            node_ids |= colocated[name]
        else:
            node_ids |= _get_zone_nodes(view, name)
    coordinator_ids |= {name for name, nodes in colocated.items() if nodes & node_ids}
    return Loss(frozenset(node_ids), frozenset(coordinator_ids))


def _get_zone_nodes(view: View, name: str) -> set[str]:
    zone = name.removeprefix(ZONE_PREFIX)
    node_ids = {node.id for node in view.nodes.values() if zone and node.info is not None and node.info.zone == zone}
    if not node_ids:
        raise NotFound(
            f"the cluster has no node, coordinator or zone named {quote(name)}",
            hint="run `cloudless node list -o wide` to see the nodes and their zones",
        )
    return node_ids


def _list_colocated_nodes(view: View, member: MemberView) -> set[str]:
    """Return the node that has a coordinator's name, or else the nodes that have its address.

    Loopback addresses are ignored, because each process of a development cluster represents a separate host.
    """
    if member.name in view.nodes:
        return {member.name}
    hosts = {_host_of(url) for url in member.peer_urls if not _is_loopback(_host_of(url))}
    return {node.id for node in view.nodes.values() if node.info is not None and _host_of(node.info.address) in hosts}


def _host_of(address: str) -> str:
    return address.rpartition("://")[2].rpartition(":")[0]


def _is_loopback(host: str) -> bool:
    return host in ("localhost", "[::1]") or host.startswith("127.")
