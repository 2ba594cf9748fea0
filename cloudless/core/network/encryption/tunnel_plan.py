"""Derive the configuration of a node's tunnel from the service map."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace

from cloudless.core.cluster.seeds.addresses import PORT_MAX, is_ip
from cloudless.core.cluster.seeds.common_ports import FREE_PORTS_COMMAND, UNCOMMON_API_PORT, UNCOMMON_PEER_PORT
from cloudless.core.model import Port, PortProtocol
from cloudless.core.model.network.encryption import (
    ABSENT,
    ENFORCING,
    OFF,
    PROBING,
    TESTING,
    NetworkEncryption,
    NodeTunnel,
)
from cloudless.core.network.kernel.host_network import is_loopback_address
from cloudless.core.network.port_ranges import TRANSFER_PORTS
from cloudless.core.network.service_map import MappedNode, ServiceMap

KEY_PATTERN = re.compile(r"[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=")
OVERHEAD_BYTES = 80
LINK_MTU_MIN, LINK_MTU_MAX = 1000, 1500
"""Jumbo frames are not used, because they often work only within one data center."""
CONTROL_PORTS_MAX = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class TunnelPeer:
    """Another node. Without a `public_key`, the traffic to it is blocked."""

    id: str
    address: str
    public_key: str = ""
    control_ports: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class TunnelPlan:
    """`coordinator_ports` bypass the tunnel on every node, so that any node can become a coordinator at any time.

    `public_key` is the key that the other nodes expect from this node.
    """

    stage: int = ABSENT
    public_key: str = ""
    mtu: int = LINK_MTU_MAX - OVERHEAD_BYTES
    coordinator_ports: tuple[int, ...] = ()
    control_ports: tuple[int, ...] = ()
    peers: tuple[TunnelPeer, ...] = ()


def to_mapped(tunnel: NodeTunnel) -> NodeTunnel:
    """Return the part of an agent's report that other nodes need, without values that their tools would reject."""
    return NodeTunnel(
        stage=tunnel.stage,
        public_key=tunnel.public_key if KEY_PATTERN.fullmatch(tunnel.public_key) else "",
        mtu=tunnel.mtu,
        vpn=tunnel.vpn,
        control_ports=_select_valid(tunnel.control_ports)[:CONTROL_PORTS_MAX],
    )


def list_coordinator_ports(encryption: NetworkEncryption) -> tuple[int, ...]:
    """The uncommon ports are always included, because an offline node would miss `cluster free-ports`."""
    return _select_valid((UNCOMMON_API_PORT, UNCOMMON_PEER_PORT, *encryption.coordinator_ports.values()))


def is_tunnel_address(host: str) -> bool:
    """A host name is not supported, because the proxy could resolve it to another address than the agent."""
    return is_ip(host) and ":" not in host and not is_loopback_address(host)


def plan_stage(services: ServiceMap, node_id: str, stage: int, *, is_overdue: bool) -> int:
    """Return a node's next stage. `is_overdue` means that it has waited long enough for the other nodes."""
    target = {OFF: ABSENT, TESTING: PROBING}.get((services.encryption or NetworkEncryption()).state, ENFORCING)
    if stage in (ABSENT, target):  # A node that joins must never send plain text.
        return target
    step = 1 if target > stage else -1
    others = (node.tunnel or NodeTunnel() for node in services.nodes if node.id != node_id and not node.offline)
    return stage + step if is_overdue or all(step * (other.stage - stage) >= 0 for other in others) else stage


def plan_tunnel(services: ServiceMap, own: MappedNode, stage: int) -> TunnelPlan:
    """`own` has the current address and status of this node, which can be newer than its entry in the map."""
    status = to_mapped(own.tunnel or NodeTunnel())
    mapped = next((node.tunnel for node in services.nodes if node.id == own.id and node.tunnel), status)
    peers, mtus, used = [], [status.mtu], {own.host, status.public_key}
    # A replaced host can share its address or key with its successor.
    for node in sorted(services.nodes, key=lambda node: node.offline):
        tunnel = node.tunnel or NodeTunnel()
        if node.id == own.id or node.host in used or not is_tunnel_address(node.host) or (status.vpn and tunnel.vpn):
            continue
        peer = TunnelPeer(id=node.id, address=node.host, control_ports=tunnel.control_ports)
        peers.append(peer if tunnel.public_key in used else replace(peer, public_key=tunnel.public_key))
        used |= {node.host, tunnel.public_key}
        mtus.append(tunnel.mtu)
    return TunnelPlan(
        stage=stage,
        public_key=mapped.public_key,
        mtu=max(LINK_MTU_MIN, min([LINK_MTU_MAX, *filter(None, mtus)])) - OVERHEAD_BYTES,
        coordinator_ports=list_coordinator_ports(services.encryption or NetworkEncryption()),
        control_ports=status.control_ports,
        peers=tuple(sorted(peers, key=lambda peer: peer.id)),
    )


def _select_valid(ports: Iterable[int]) -> tuple[int, ...]:
    return tuple(sorted({port for port in ports if 0 < port < PORT_MAX}))  # Routing rules reject the highest port.


def describe_exposed_port(ports: Iterable[Port], coordinator_ports: tuple[int, ...]) -> str:
    """Explain why a task with these host ports would receive plain text, or return ""."""
    for port in ports:
        if port.host_port in TRANSFER_PORTS:
            return f"host port {port.host_port} bypasses the encryption; restart the task with another port"
        if port.protocol is PortProtocol.TCP and port.host_port in coordinator_ports:
            return (
                f"host port {port.host_port} bypasses the encryption, because coordinators use it; choose another "
                f"port, or run `{FREE_PORTS_COMMAND}`"
            )
    return ""
