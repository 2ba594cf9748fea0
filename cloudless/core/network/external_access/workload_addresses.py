"""List the entry points of a workload: its names inside the cluster, its published ports and its URLs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cloudless.core.cluster.seeds.addresses import join_address
from cloudless.core.model import ExecutorKind, Port, PortProtocol, WorkloadRecord, WorkloadSpec
from cloudless.core.network.external_access.node_network_status import NetworkNode
from cloudless.core.network.external_access.routes import build_url, routes_of
from cloudless.core.network.internal_dns.domains import full_name
from cloudless.core.network.kernel.host_network import LOCALHOST
from cloudless.core.tasks.discovered_ports import discovers_ports
from cloudless.core.text.name_lists import LISTED_NAMES_MAX


class Entry(NamedTuple):
    """An address at which clients can reach a workload.

    `kind` is "name", "published" or "url". `port` is the name of the target port.
    """

    kind: str
    address: str
    port: str
    note: str = ""


def list_entries(record: WorkloadRecord, nodes: Sequence[NetworkNode], domain: str) -> Iterator[Entry]:
    """Yield the DNS names, published ports and URLs of a workload.

    Names and ports that no node can serve are omitted.
    """
    yield from _list_names(record, nodes, domain)
    for port, number in list_published(record.spec):
        key = f"{number}/{port.protocol.value}"
        serving = [node for node in nodes if _has_rules(node) and key not in node.network.port_faults]
        if only_at := next(
            service_port.bound_address for service_port in record.spec.service.ports if service_port.name == port.name
        ):
            note = (
                "only local clients on each node can connect"
                if only_at == LOCALHOST
                else "the port is published only on the node with this IP address"
            )
            yield from [Entry("published", _format_address(only_at, number, port), port.name, note)] if serving else ()
            continue
        more = f" and {len(serving) - LISTED_NAMES_MAX} more nodes" if len(serving) > LISTED_NAMES_MAX else ""
        for position, node in enumerate(serving[:LISTED_NAMES_MAX], 1):
            note = f"on {node.id}{more if position == LISTED_NAMES_MAX else ''}"
            if key in node.closed_ports:
                note += "; closed by the firewall"
            yield Entry("published", _format_address(node.host, number, port), port.name, note)
    for host_path in routes_of(record):
        note = f"redirects to {host_path.route.redirect}" if host_path.route.redirect else ""
        yield Entry("url", build_url(host_path, nodes), host_path.route.port, note)


def list_published(spec: WorkloadSpec) -> list[tuple[Port, int]]:
    """Return each published port with its port number on the nodes."""
    numbers = {service_port.name: service_port.published for service_port in spec.service.ports}
    return [(port, numbers[port.name]) for port in spec.ports if numbers.get(port.name)]


def number_of(spec: WorkloadSpec, port: Port) -> int:
    """Return the port number that clients use when they connect to a declared port through the workload's DNS name. The
    result is 0 if the port has no number.
    """
    served = next((service_port.port for service_port in spec.service.ports if service_port.name == port.name), 0)
    return served or port.container_port or port.host_port


def _list_names(record: WorkloadRecord, nodes: Sequence[NetworkNode], domain: str) -> Iterator[Entry]:
    spec, has_kernel_rules = record.spec, any(map(_has_rules, nodes))
    other_names = ", ".join((*spec.service.aliases, full_name(domain, record.namespace, record.name)))
    for port in spec.ports:
        if has_kernel_rules and (number := number_of(spec, port)):
            yield Entry("name", _format_address(record.name, number, port), port.name, f"also {other_names}")
        elif spec.executor is ExecutorKind.DOCKER and port.container_port:
            note = "only containers on the same machine can use this DNS name"
            yield Entry("name", _format_address(record.name, port.container_port, port), port.name, note)
    if discovers_ports(spec):
        scope = (
            f"also {other_names}" if has_kernel_rules else "the name resolves only for containers on the same machine"
        )
        yield Entry("name", record.name, "", f"all container ports are reachable at this DNS name; {scope}")


def _has_rules(node: NetworkNode) -> bool:
    return node.reachable and not node.network.plain


def _format_address(host: str, number: int, port: Port) -> str:
    return join_address(host, number) + ("/udp" if port.protocol is PortProtocol.UDP else "")
