"""Diagnose network problems on a node and list the ports that its firewall must allow.

These problems occur even though the node's nftables rules are installed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network, collapse_addresses

from cloudless.core.model.network.encryption import OFF, PROBING
from cloudless.core.network.encryption.tunnel_plan import plan_tunnel
from cloudless.core.network.kernel.firewall import UFW, Opening
from cloudless.core.network.kernel.forwarding_rules import is_used_by_program, list_published, list_published_here
from cloudless.core.network.kernel.host_network import LOCALHOST, Host, find_ipv4, find_overlaps, list_trusted
from cloudless.core.network.kernel.local_task_ports import TaskPort
from cloudless.core.network.port_ranges import PROBE_PORT, TUNNEL_PORT
from cloudless.core.network.service_map import ServiceMap

_LISTED_NODES_MAX = 5


def list_faults(services: ServiceMap, host: Host) -> Iterator[str]:
    """Yield a message and a fix for each problem that makes service addresses unreachable."""
    if overlaps := find_overlaps(services, host):
        yield (
            f"the service range {services.service_range} overlaps a network of this node, so processes on the node "
            f"cannot reach services in {overlaps[0]}; choose another range: cloudless network set --service-range "
            "RANGE"
        )
    others = (node for node in services.nodes if node.id != host.node_id)
    lacking = [node.id for node in others if not find_ipv4(node.host, host)] + ([] if host.address else [host.node_id])
    if lacking:
        yield (
            "service addresses and published ports cannot forward traffic to nodes without a known IPv4 address "
            f"({', '.join(lacking[:_LISTED_NODES_MAX])}); set CLOUDLESS_ADVERTISE_ADDR to an IPv4 address on these "
            "nodes"
        )


def find_port_faults(services: ServiceMap, host: Host, own: Sequence[TaskPort]) -> dict[str, str]:
    """Return an error message for each published port that does not work on this node.

    It is not an error if the service's own task listens on the port.
    """
    holders = {port.port: port.service for port in own if port.fixed}
    published = list_published(services)
    taken = {
        str(
            port.port
        ): f"this published port is already in use by task {port.task_id}; restart the task to free the port"
        for port in own
        if port.discovered and port.port in published
    }
    return taken | {
        str(port): (
            f"this node cannot forward the published port to service {service.namespace}/{service.name}, because "
            "another program is listening on the port; stop that program or publish a different port"
        )
        for port, mapped, service in list_published_here(services, host)
        if is_used_by_program(port, mapped.published_address, host)
        and holders.get(port) != (service.namespace, service.name)
    }


def list_openings(services: ServiceMap, host: Host, own: Sequence[TaskPort], chosen: range) -> Iterator[Opening]:
    """Yield the ports that must be open in the node's firewall so that published ports and tasks are reachable.

    `chosen` is the range from which dynamic task ports are allocated. Containers need no rule, because Docker opens
    their ports. firewalld allows published ports automatically.
    """
    if host.firewall is not None and host.firewall.name == UFW:
        outward = (
            port for port, mapped, _ in list_published_here(services, host) if mapped.published_address != LOCALHOST
        )
        yield from (Opening(port.protocol, port.number, port.number, public=True) for port in outward)
    processes = [port for port in own if not port.container and not port.discovered]
    yield from (
        Opening(task_port.port.protocol, task_port.port.number, task_port.port.number)
        for task_port in processes
        if task_port.fixed
    )
    trusted = (network for network in list_trusted(services, host) if isinstance(network, IPv4Network))
    others = [network for network in trusted if str(network) != f"{host.address}/32"]
    ranges = list(collapse_addresses(network for network in others if network.num_addresses > 1))
    sources = ranges + sorted({network for network in others if not any(map(network.subnet_of, ranges))})
    for protocol in sorted({task_port.port.protocol for task_port in processes if not task_port.fixed}):
        yield from (Opening(protocol, chosen[0], chosen[-1], source) for source in sources)
    yield from _list_tunnel_openings(services, host)


def _list_tunnel_openings(services: ServiceMap, host: Host) -> Iterator[Opening]:
    own = next((node for node in services.nodes if node.id == host.node_id), None)
    if own is None or services.encryption is None or services.encryption.state == OFF:
        return
    for peer in plan_tunnel(services, own, PROBING).peers:
        yield Opening("udp", TUNNEL_PORT, PROBE_PORT, IPv4Network(peer.address))
