"""Derive the ports of a host from its roles and settings."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from cloudless.cli.install.options import AGENT_PORT, API_PORT, RAFT_PORT
from cloudless.cli.install.service_paths import AGENT, COORDINATOR
from cloudless.core.cluster.seeds.common_ports import UNCOMMON_PORTS, port_of
from cloudless.core.text.environment import PREFIX
from cloudless.core.text.setting_parsers import ENROL_PORT


@dataclass(frozen=True, slots=True, kw_only=True)
class HostPorts:
    """The TCP ports of a host by purpose. `clients` holds the API port and the enrollment port, in this order."""

    clients: tuple[int, ...] = ()
    etcd: tuple[int, ...] = ()
    monitoring: tuple[int, ...] = ()
    agent: tuple[int, ...] = ()
    web: tuple[int, ...] = ()

    @property
    def public(self) -> tuple[int, ...]:
        return (*self.web, *self.clients)

    @property
    def coordinator(self) -> tuple[int, ...]:
        return (*self.clients, *self.etcd, *self.monitoring)


def list_ports(settings: Mapping[str, Mapping[str, str]], *, free_ports: bool) -> HostPorts:
    """Return the ports of a host. `settings` has an entry for each role of the host."""

    def find(role: str, default: int, *names: str) -> tuple[int, ...]:
        if role not in settings:
            return ()
        port = next((port_of(value) for name in names if (value := settings[role].get(PREFIX + name))), default)
        if free_ports and role == COORDINATOR:
            port = UNCOMMON_PORTS.get(port, port)
        return (port,) if 0 < port < 65536 else ()

    return HostPorts(
        clients=find(COORDINATOR, API_PORT, "BIND_ADDR") + find(COORDINATOR, ENROL_PORT, "ENROL_ADDR"),
        etcd=find(COORDINATOR, RAFT_PORT, "RAFT_BIND_ADDR", "RAFT_ADDR"),
        monitoring=find(COORDINATOR, 8081, "HTTP_ADDR") + find(COORDINATOR, 9090, "METRICS_ADDR"),
        agent=find(AGENT, AGENT_PORT, "AGENT_ADDR"),
        web=find(AGENT, 80, "PROXY_HTTP_PORT") + find(AGENT, 443, "PROXY_HTTPS_PORT"),
    )
