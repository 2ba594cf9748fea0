"""Where a workload is reached: by name inside the cluster, at published ports and URLs from outside."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cloudless.core.discovery.addresses import join_address
from cloudless.core.exposure.nodes import NAMED_MAX, NetworkNode
from cloudless.core.exposure.routes import build_url, routes_of
from cloudless.core.model import ExecutorKind, Port, PortProtocol, WorkloadRecord, WorkloadSpec
from cloudless.core.network.kernel.host import LOCALHOST
from cloudless.core.network.names.domains import full_name
from cloudless.core.tasks.discovered_ports import discovers_ports


class Entry(NamedTuple):
    """One way in. `kind` is "name", "published" or "url"; `port` is the name of the port that it leads to."""

    kind: str
    address: str
    port: str
    note: str = ""


def list_entries(record: WorkloadRecord, nodes: Sequence[NetworkNode], domain: str) -> Iterator[Entry]:
    """Yield the ways to a workload, without names and ports that no node can serve."""
    yield from _list_names(record, nodes, domain)
    for port, number in list_published(record.spec):
        key = f"{number}/{port.protocol.value}"
        serving = [node for node in nodes if _has_rules(node) and key not in node.network.port_faults]
        if only_at := next(one.published_address for one in record.spec.service.ports if one.name == port.name):
            note = "on each node, for its own programs" if only_at == LOCALHOST else "on the node that has this address"
            yield from [Entry("published", _write_address(only_at, number, port), port.name, note)] if serving else ()
            continue
        more = f", and on {len(serving) - NAMED_MAX} more nodes" if len(serving) > NAMED_MAX else ""
        for place, node in enumerate(serving[:NAMED_MAX], 1):
            note = f"on {node.id}{more if place == NAMED_MAX else ''}"
            yield Entry("published", _write_address(node.host, number, port), port.name, note)
    for one in routes_of(record):
        note = f"redirects to {one.route.redirect}" if one.route.redirect else ""
        yield Entry("url", build_url(one, nodes), one.route.port, note)


def list_published(spec: WorkloadSpec) -> list[tuple[Port, int]]:
    """Return the ports that are published, each with its number on the nodes."""
    numbers = {one.name: one.published for one in spec.service.ports}
    return [(port, numbers[port.name]) for port in spec.ports if numbers.get(port.name)]


def number_of(spec: WorkloadSpec, port: Port) -> int:
    """Return the number that clients use with the workload's name, 0 if there is none."""
    served = next((one.port for one in spec.service.ports if one.name == port.name), 0)
    return served or port.container_port or port.host_port


def _list_names(record: WorkloadRecord, nodes: Sequence[NetworkNode], domain: str) -> Iterator[Entry]:
    spec, by_kernel = record.spec, any(map(_has_rules, nodes))
    others = ", ".join((*spec.service.aliases, full_name(domain, record.namespace, record.name)))
    for port in spec.ports:
        if by_kernel and (number := number_of(spec, port)):
            yield Entry("name", _write_address(record.name, number, port), port.name, f"also {others}")
        elif spec.executor is ExecutorKind.DOCKER and port.container_port:
            note = "for containers on the same machine"
            yield Entry("name", _write_address(record.name, port.container_port, port), port.name, note)
    if discovers_ports(spec):
        where = f"also {others}" if by_kernel else "for containers on the same machine"
        yield Entry("name", record.name, "", f"at every port that it listens on; {where}")


def _has_rules(node: NetworkNode) -> bool:
    return node.reachable and not node.network.plain


def _write_address(host: str, number: int, port: Port) -> str:
    return join_address(host, number) + ("/udp" if port.protocol is PortProtocol.UDP else "")
