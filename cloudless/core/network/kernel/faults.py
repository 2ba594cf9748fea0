"""Say what does not work on a node although its rules are in place, and what its firewall has to let in."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network, collapse_addresses

from cloudless.core.network.kernel.firewall import UFW, Opening
from cloudless.core.network.kernel.forwards import is_held_by_program, list_published, list_published_here
from cloudless.core.network.kernel.host import LOCALHOST, Host, find_ipv4, find_overlaps, list_trusted
from cloudless.core.network.kernel.own_tasks import TaskPort
from cloudless.core.network.service_map import ServiceMap

_NAMED_MAX = 5


def list_faults(services: ServiceMap, host: Host) -> Iterator[str]:
    """Yield why service addresses do not lead everywhere, each with its cure."""
    if overlaps := find_overlaps(services, host):
        yield (
            f"the service range {services.service_range} overlaps a network of this node, so its processes reach no "
            f"service in {overlaps[0]}; choose another: cloudless network set --service-range RANGE"
        )
    others = (node for node in services.nodes if node.id != host.node_id)
    lacking = [node.id for node in others if not find_ipv4(node.host, host)] + ([] if host.address else [host.node_id])
    if lacking:
        yield (
            f"no IPv4 address is known of {', '.join(lacking[:_NAMED_MAX])}, so service addresses and published ports "
            "do not lead there; set CLOUDLESS_ADVERTISE_ADDR there to one"
        )


def find_port_faults(services: ServiceMap, host: Host, own: Sequence[TaskPort]) -> dict[str, str]:
    """Return why published ports do not answer here. A service's own task may well be what listens."""
    holders = {port.port: port.service for port in own if port.fixed}
    published = list_published(services)
    taken = {
        str(port.port): f"task {port.task_id} was given this port before it was published; restart that task"
        for port in own
        if port.discovered and port.port in published
    }
    return taken | {
        str(port): (
            f"another program listens on this port, so it does not lead to {service.namespace}/{service.name} on this "
            "node; stop that program, or publish another port"
        )
        for port, mapped, service in list_published_here(services, host)
        if is_held_by_program(port, mapped.published_address, host)
        and holders.get(port) != (service.namespace, service.name)
    }


def list_openings(services: ServiceMap, host: Host, own: Sequence[TaskPort], chosen: range) -> Iterator[Opening]:
    """Yield what a firewall has to let in for published ports and tasks, whose ports are `chosen` from a range.

    Containers need nothing: Docker opens their ports. firewalld lets published ports in by itself.
    """
    if host.firewall is not None and host.firewall.name == UFW:
        outward = (port for port, one, _ in list_published_here(services, host) if one.published_address != LOCALHOST)
        yield from (Opening(port.protocol, port.number, port.number, public=True) for port in outward)
    processes = [port for port in own if not port.container and not port.discovered]
    yield from (Opening(one.port.protocol, one.port.number, one.port.number) for one in processes if one.fixed)
    trusted = (network for network in list_trusted(services, host) if isinstance(network, IPv4Network))
    others = [network for network in trusted if str(network) != f"{host.address}/32"]
    ranges = list(collapse_addresses(network for network in others if network.num_addresses > 1))
    sources = ranges + sorted({network for network in others if not any(map(network.subnet_of, ranges))})
    for protocol in sorted({one.port.protocol for one in processes if not one.fixed}):
        yield from (Opening(protocol, chosen[0], chosen[-1], source) for source in sources)
