"""Find the ports that host firewalls close to or for a service, and describe who could connect if they were opened."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from cloudless.core.model import HOST_GATEWAY, Port, WorkloadRecord, WorkloadSpec
from cloudless.core.network.external_access.node_network_status import NetworkNode
from cloudless.core.network.kernel.firewall import find_gateway_client, restrict_command
from cloudless.core.network.kernel.host_network import LOCALHOST
from cloudless.core.text.name_lists import format_name_list


@dataclass(frozen=True, slots=True)
class ClosedPort:
    """A port, such as "5432/tcp", that `command` would open to everyone on the nodes `node_ids`.

    `address` is set if the port is published on only one address. `proxy_hosts` lists the proxies that need the port.
    """

    service: str
    port: str
    node_ids: tuple[str, ...]
    command: str
    address: str = ""
    proxy_hosts: tuple[str, ...] = ()

    def describe(self) -> str:
        return f"the firewall of {format_name_list(self.node_ids)} blocks port {self.port} of service {self.service}"

    def describe_fix(self) -> str:
        place = f"as root on {format_name_list(self.node_ids)}"
        if self.proxy_hosts:
            commands = " && ".join(restrict_command(self.command, host) for host in self.proxy_hosts)
            return f"To admit only the proxies that serve its route, run `{commands}` {place}."
        audience = f"everyone who can reach {self.address}" if self.address else "everyone, including the internet"
        return (
            f"If no external client needs port {self.port}, stop publishing it. To admit one client, run "
            f"`{restrict_command(self.command, 'CLIENT_ADDRESS')}` {place}. "
            f"`{self.command}` would open {self.service} to {audience}."
        )


@dataclass(frozen=True, slots=True)
class ClosedGatewayPort:
    """A port of the nodes `node_ids` that a service's containers cannot reach until `command` has run.

    `port` is a number, or a placeholder if the number is unknown.
    """

    service: str
    port: str
    node_ids: tuple[str, ...]
    command: str

    def describe(self) -> str:
        firewall = f"the firewall of {format_name_list(self.node_ids)}"
        if self.port.isdecimal():
            return f"{firewall} blocks connections from service {self.service} to port {self.port}/tcp of the host"
        return f"{firewall} allows connections to the host from Docker's networks, but not from service {self.service}"

    def describe_fix(self) -> str:
        fix = f"To admit the containers of cloudless, run `{self.command}` as root on {format_name_list(self.node_ids)}"
        return f"{fix}." if self.port.isdecimal() else f"{fix}, with the port of the host's program as {self.port}."


def list_closed_gateway_ports(record: WorkloadRecord, nodes: Sequence[NetworkNode]) -> list[ClosedGatewayPort]:
    if HOST_GATEWAY not in record.spec.container.extra_hosts.values():
        return []
    service = f"{record.namespace}/{record.name}"
    nodes_by_rule: dict[tuple[str, str], list[str]] = {}
    for node in (node for node in nodes if node.reachable):
        for command in node.network.firewall_cures:
            client, port = find_gateway_client(command) or ("", "")
            if client == service:
                nodes_by_rule.setdefault((port, command), []).append(node.id)
    return [ClosedGatewayPort(service, port, tuple(ids), command) for (port, command), ids in nodes_by_rule.items()]


def list_closed_published_ports(record: WorkloadRecord, nodes: Sequence[NetworkNode]) -> Iterator[ClosedPort]:
    """A port that a route serves is omitted, because the proxy does not use the published port."""
    unrouted = {port.name: port for port in record.spec.ports if not _is_routed(record.spec, port)}
    for entry in record.spec.service.ports:
        if entry.published and entry.published_address != LOCALHOST and entry.name in unrouted:
            key = f"{entry.published}/{unrouted[entry.name].protocol.value}"
            for closed in _group_by_command(record, key, nodes):
                yield replace(closed, address=entry.bound_address)


def list_closed_host_ports(
    record: WorkloadRecord, nodes: Sequence[NetworkNode], task_nodes: Collection[str]
) -> Iterator[ClosedPort]:
    """A host port that a route serves must be open only to the proxies of other nodes."""
    hosting = [node for node in nodes if node.id in task_nodes]
    for port in (port for port in record.spec.ports if port.host_port):
        for closed in _group_by_command(record, f"{port.host_port}/{port.protocol.value}", hosting):
            if not _is_routed(record.spec, port):
                yield closed
            elif remote := tuple(node.host for node in nodes if node.proxy and closed.node_ids != (node.id,)):
                yield replace(closed, proxy_hosts=remote)


def _is_routed(spec: WorkloadSpec, port: Port) -> bool:
    names = {route.port for route in spec.service.routes if not route.redirect}
    routed = (other for other in spec.ports if other.name in names and other.container_port)
    targets = {(other.container_port, other.protocol) for other in routed}
    return port.name in names or (port.container_port, port.protocol) in targets


def _group_by_command(record: WorkloadRecord, port: str, nodes: Iterable[NetworkNode]) -> Iterator[ClosedPort]:
    nodes_by_command: dict[str, list[str]] = {}
    for node in nodes:
        command = node.closed_ports.get(port)
        # If another program holds the port, the command would expose that program instead.
        if command and node.reachable and port not in node.network.port_faults:
            nodes_by_command.setdefault(command, []).append(node.id)
    for command, node_ids in nodes_by_command.items():
        yield ClosedPort(f"{record.namespace}/{record.name}", port, tuple(node_ids), command)
