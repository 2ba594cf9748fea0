"""Plan the lists of the nodes that serve the console and of the coordinators that receive its requests.

An agent chooses its own ID and reports its own address, so both only make its node a candidate. The node is accepted
after the leader has connected to the address of the coordinator, and the agent has presented its certificate there.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.cluster.seeds.addresses import join_address
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.model import ConsoleNode
from cloudless.core.network.console.publication import find_active_identity, find_published_console, list_console_nodes
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, record_unchanged


class Candidate(NamedTuple):
    """A node that appears to share a host with a coordinator. Its agent must authenticate itself at `address`."""

    node: ConsoleNode
    address: str


def list_candidates(view: View) -> list[Candidate]:
    return [candidate for name in sorted(view.coordinators) for candidate in _list_candidates_of(view, name)]


def list_unverified(view: View) -> list[Candidate]:
    """Return the candidates that the leader must connect to."""
    verified = {node.id for node in list_console_nodes(view)}
    return [
        candidate
        for candidate in list_candidates(view)
        if candidate.node.id not in verified
        and view.nodes[candidate.node.id].reachable
        and not _is_published_port(view, candidate.address)
    ]


def plan_hosts(view: View, members: Collection[str], verified: Collection[ConsoleNode]) -> Change | None:
    """Add newly verified nodes, and remove the nodes and addresses of coordinators that have left or moved.

    `members` contains the IDs of all coordinators. It is empty while the member list is unknown.
    """
    console = find_published_console(view)
    if console is None or not members:
        return None
    addresses = {**console.coordinators, **{name: record.http_address for name, record in view.coordinators.items()}}
    coordinators = {
        name: addresses[name]
        for name in sorted(members)
        if addresses.get(name) and find_active_identity(view, IdentityKind.COORDINATOR, name)
    }
    valid_ids = {node.id for node in list_console_nodes(view)}
    nodes = {
        node.id: node
        for node in (*verified, *(node for node in console.nodes if node.id in valid_ids))
        if node.coordinator_id in coordinators and not _has_coordinator_moved(view, node)
    }
    updated = replace(console, coordinators=coordinators, nodes=tuple(nodes[name] for name in sorted(nodes)))
    if updated == console:
        return None
    return Change(
        puts=(PutRecord(keys.PUBLISHED_CONSOLE, updated),),
        preconditions=(record_unchanged(view, keys.PUBLISHED_CONSOLE),),
        reason="update the hosts that serve the console",
    )


def _list_candidates_of(view: View, coordinator_id: str) -> Iterator[Candidate]:
    """Yield the node that has the coordinator's ID, as set by the installer, or else the nodes at its address."""
    host = _parse_host(view.coordinators[coordinator_id].api_address)
    for node_id in [coordinator_id] if coordinator_id in view.nodes else sorted(view.nodes):
        info = view.nodes[node_id].info
        if info is None or (node_id != coordinator_id and _parse_host(info.address) != host):
            continue
        agent, port = find_active_identity(view, IdentityKind.AGENT, node_id), info.address.rpartition(":")[2]
        if agent is not None and port.isdecimal():
            node = ConsoleNode(
                id=node_id, coordinator_id=coordinator_id, host=host, enrolled_at_ms=agent.enrolled_at_ms
            )
            yield Candidate(node, join_address(host, int(port)))


def _is_published_port(view: View, address: str) -> bool:
    """Return whether connections to the address may be forwarded to another node, in which case they prove nothing."""
    number = int(address.rpartition(":")[2])
    return any(
        port.published == number for entry in view.workloads.values() for port in entry.record.spec.service.ports
    )


def _has_coordinator_moved(view: View, node: ConsoleNode) -> bool:
    coordinator = view.coordinators.get(node.coordinator_id)
    return coordinator is not None and _parse_host(coordinator.api_address) != node.host


def _parse_host(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")
