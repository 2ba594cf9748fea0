"""Interpret the tunnel reports of the nodes, for the leader, the list of problems and the client."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations
from typing import TYPE_CHECKING

from cloudless.core.model.network.encryption import NodeTunnel
from cloudless.core.network.port_ranges import PROBE_PORT, TUNNEL_PORT

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import Node

NO_KEY, BLOCKED, TOO_LARGE, FILTERED = "no-key", "blocked", "too-large", "filtered"
_CAUSES = {
    NO_KEY: "a node has no usable WireGuard key or address; update it with `cloudless node add`",
    BLOCKED: f"no WireGuard packets arrive; allow UDP port {TUNNEL_PORT} between the nodes in all firewalls, and also "
    f"UDP port {PROBE_PORT} in the hosts' own firewalls",
    TOO_LARGE: "small packets arrive, but full-size packets do not; lower the MTU of a node's network interface",
    FILTERED: f"WireGuard is connected, but its traffic is dropped; allow UDP port {PROBE_PORT} and the task ports "
    "between the nodes on all interfaces",
}
"""The causes of a broken pair. If the two nodes disagree, the earlier cause explains the later one."""
OFF_COMMAND = "`cloudless network set --encryption off`"
_SHOWN_MAX = 3


def get_tunnel(node: Node) -> NodeTunnel:
    return (node.info.network.tunnel if node.info and node.info.network else None) or NodeTunnel()


def describe_cause(faults: Iterable[str]) -> str:
    reported = set(faults)
    return next((text for fault, text in _CAUSES.items() if fault in reported), _CAUSES[BLOCKED])


def find_broken_pairs(tunnels: Mapping[str, NodeTunnel]) -> dict[tuple[str, str], str]:
    """Describe each pair in which a node has reported a fault."""
    pairs = {(min(a, b), max(a, b)) for a, tunnel in tunnels.items() for b in tunnel.faults if b in tunnels}
    return {
        (a, b): f"the tunnel between nodes {a} and {b} does not work: "
        + describe_cause((tunnels[a].faults.get(b, ""), tunnels[b].faults.get(a, "")))
        for a, b in sorted(pairs)
    }


def list_failures(tunnels: Mapping[str, NodeTunnel]) -> list[str]:
    errors = [f"node {name}: {tunnel.error}" for name, tunnel in sorted(tunnels.items()) if tunnel.error]
    return errors or list(find_broken_pairs(tunnels).values())


def list_unconfirmed(tunnels: Mapping[str, NodeTunnel]) -> Iterator[str]:
    """Describe the nodes without a tunnel, and the pairs that have not exchanged probes in both directions."""
    yield from (f"node {name} has not started its tunnel" for name in sorted(tunnels) if not tunnels[name].stage)
    for a, b in combinations(sorted(name for name in tunnels if tunnels[name].stage), 2):
        if not (tunnels[a].vpn and tunnels[b].vpn) and not (a in tunnels[b].connected and b in tunnels[a].connected):
            yield f"nodes {a} and {b} have not connected on UDP port {TUNNEL_PORT}"


def join_reasons(reasons: list[str]) -> str:
    omitted = len(reasons) - _SHOWN_MAX
    return "; ".join(reasons[:_SHOWN_MAX]) + f" (and {omitted} more)" * (omitted > 0)
