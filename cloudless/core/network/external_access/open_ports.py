"""Find the ports that everyone can reach, and describe those that expose a database or bypass a private route."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cloudless.core.model import Port, PortProtocol, ServicePort, WorkloadSpec
from cloudless.core.model.service import ALL_ADDRESSES
from cloudless.core.network.external_access.route_bypasses import PrivatePath, identify_port, list_private_paths
from cloudless.core.volumes.database_ports import identify_database


class OpenPort(NamedTuple):
    """`number` is the port on the nodes, or 0 if it is random. `is_intended` means that its address is `0.0.0.0`."""

    port: Port
    number: int
    is_published: bool
    is_intended: bool

    @property
    def mapping(self) -> tuple[int, int | str, PortProtocol]:
        """The identity of the port across versions of a workload."""
        return self.number, identify_port(self.port), self.port.protocol

    def describe_fix(self, *, is_compose: bool) -> str:
        local, public = (self._format(address, is_compose) for address in ("127.0.0.1", ALL_ADDRESSES))
        if self.is_published:
            removal = "remove the entry from `ports`" if is_compose else "remove `publish`"
            return f"{removal}, or write {local} for clients on the nodes, or {public} to admit everyone"
        return f"stop using a host port, or write {public} to admit everyone"

    def _format(self, address: str, is_compose: bool) -> str:
        if not is_compose:
            return f"`publishAddress: {address}`"
        if not self.port.container_port:  # `ports` has no effect with `network_mode: host`.
            entry = f"name: {self.port.name}, hostPort: {self.number}, publishAddress: {address}"
            return f"`x-cloudless: {{ports: [{{{entry}}}]}}`"
        protocol = "/udp" if self.port.protocol is PortProtocol.UDP else ""
        return f"`{address}:{self.number or ''}:{identify_port(self.port)}{protocol}`"

    def __str__(self) -> str:
        return f"port {self.number}" if self.number else "a random host port"


def list_open_ports(spec: WorkloadSpec, *, with_random: bool = False) -> Iterator[OpenPort]:
    """Set `with_random` if the nodes have no firewall rules, which otherwise keep random host ports private."""
    entries = {entry.name: entry for entry in spec.service.ports}
    for port in spec.ports:
        entry = entries.get(port.name, ServicePort(name=port.name))
        is_intended = entry.published_address == ALL_ADDRESSES
        if entry.published and not entry.bound_address:
            yield OpenPort(port, entry.published, True, is_intended)
        if port.host_port or with_random:
            yield OpenPort(port, port.host_port, False, is_intended)


def list_public_databases(spec: WorkloadSpec, *, with_random: bool = False) -> Iterator[tuple[OpenPort, str]]:
    """Yield each port that opens a database without an address, with the name of the software."""
    for opened in list_open_ports(spec, with_random=with_random):
        database = identify_database(spec, opened.port.container_port or opened.port.host_port)
        if database and not opened.is_intended:
            yield opened, database


def list_port_bypasses(spec: WorkloadSpec) -> Iterator[tuple[OpenPort, PrivatePath]]:
    """Yield each open port that leads to the content of a private route, including the intended ones."""
    for private in list_private_paths(spec):
        for opened in list_open_ports(spec):
            if opened.port.protocol is PortProtocol.TCP and identify_port(opened.port) == private.target:
                yield opened, private
