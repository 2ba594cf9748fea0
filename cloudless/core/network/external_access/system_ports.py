"""List the TCP ports that the agent, the proxy and the coordinator need on each node."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address
from typing import NamedTuple

from cloudless.core.model import CoordinatorRecord, NodeInfo
from cloudless.core.text.setting_parsers import ENROL_PORT

DEFAULT_PROXY_PORTS = (80, 443)
UNRECORDED_PORTS = {ENROL_PORT: "the enrollment port", 2379: "the etcd client port"}
"""Default ports of a coordinator that are not in its record."""


class NeededPort(NamedTuple):
    """A port that cloudless needs on the nodes `node_ids`.

    `is_certain` is false if the host of a coordinator could not be identified. `node_ids` then has all nodes.
    """

    number: int
    purpose: str
    node_ids: Collection[str]
    is_certain: bool = True


def list_agent_ports(nodes: Mapping[str, NodeInfo]) -> Iterator[NeededPort]:
    for node_id, info in nodes.items():
        for address, purpose in ((info.address, "the port"), (info.metrics_address, "the metrics port")):
            if number := _parse_port(address):
                yield NeededPort(number, f"{purpose} of the agent on {node_id}", (node_id,))


def list_proxy_ports(proxy_nodes: Mapping[str, NodeInfo]) -> Iterator[NeededPort]:
    """Yield the ports on which the proxies listen, or will listen. In plain mode a proxy chooses free ports."""
    for node_id, info in proxy_nodes.items():
        network = info.network
        reported = [number for number in (network.http_port, network.https_port) if number] if network else []
        for number in reported or (() if network and network.plain else DEFAULT_PROXY_PORTS):
            yield NeededPort(number, f"a port of the proxy on {node_id}", (node_id,))


def list_coordinator_ports(
    running: Sequence[CoordinatorRecord], stopped: Iterable[CoordinatorRecord], nodes: Mapping[str, NodeInfo]
) -> Iterator[NeededPort]:
    """Yield the ports of all coordinators.

    A coordinator's record is deleted while it is stopped, which is when a task could take its ports. So a coordinator
    in `stopped` needs no more than an ID, and is assumed to have the ports of the running coordinators.
    """
    default_ports = {number: purpose for record in running for number, purpose in _map_ports(record).items()}
    for record, ports in (*((record, {}) for record in running), *((record, default_ports) for record in stopped)):
        node_ids = find_colocated_nodes(record, nodes)
        for number, purpose in (ports | _map_ports(record)).items():
            affected_nodes = nodes.keys() if node_ids is None else node_ids
            yield NeededPort(number, f"{purpose} of coordinator {record.id}", affected_nodes, node_ids is not None)


def _map_ports(record: CoordinatorRecord) -> dict[int, str]:
    addresses = (
        (record.metrics_address, "the metrics port"),
        (record.http_address, "the HTTP port"),
        (record.api_address, "the API port"),
        (record.raft_address, "the etcd peer port"),
    )
    return UNRECORDED_PORTS | {number: purpose for address, purpose in addresses if (number := _parse_port(address))}


def find_colocated_nodes(record: CoordinatorRecord, nodes: Mapping[str, NodeInfo]) -> list[str] | None:
    """Return the IDs of the nodes whose agent runs on the same machine as the given coordinator. Return None if this
    cannot be determined without a DNS lookup.
    """
    hosts = [host for address in (record.api_address, record.raft_address) if (host := _parse_host(address))]
    names = {record.id, *hosts}
    matches = [node_id for node_id, info in nodes.items() if not names.isdisjoint(_list_names(node_id, info))]
    if matches:
        return matches
    node_hosts = (_parse_host(info.address) for info in nodes.values())
    return [] if hosts and all(map(_is_host_address, (*hosts, *node_hosts))) else None


def _list_names(node_id: str, info: NodeInfo) -> tuple[str, ...]:
    return node_id, info.name, _parse_host(info.address), *(info.network.addresses if info.network else ())


def _is_host_address(host: str) -> bool:
    """Return whether `host` is an IP address that identifies one machine."""
    try:
        address = ip_address(host)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_unspecified)


def _parse_host(address: str) -> str:
    return address.rpartition(":")[0].rpartition("/")[2].strip("[]")


def _parse_port(address: str) -> int:
    port = address.rpartition(":")[2]
    return int(port) if port.isdecimal() else 0
