"""Separate the cluster's ports from the ports of services in the firewall commands that an agent reports.

Agents of all releases report one list, which must never be shown as it is: a command that opens a service's port can
put a database on the internet. An agent itself needs only the proxy's ports open to everyone.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from cloudless.core.network.kernel.firewall import FIREWALLD_RELOAD, find_gateway_client, find_public_port


class FirewallReport(Protocol):
    """A `NodeNetwork`, or its protobuf message."""

    @property
    def firewall_cures(self) -> Sequence[str]: ...
    @property
    def http_port(self) -> int: ...
    @property
    def https_port(self) -> int: ...


def list_cluster_commands(report: FirewallReport) -> tuple[str, ...]:
    """Return the commands for the proxy and for the traffic between nodes."""
    inbound = (command for command in report.firewall_cures if not find_gateway_client(command))
    commands = tuple(command for command in inbound if not _find_service_port(report, command))
    return () if commands == (FIREWALLD_RELOAD,) else commands


def describe_cluster_access(report: FirewallReport) -> str:
    """Describe who can connect after the commands of `list_cluster_commands` have run."""
    if ports := list(filter(None, map(find_public_port, list_cluster_commands(report)))):
        return f"everyone can then reach the proxy on {' and '.join(ports)}"
    return "only the listed addresses gain access"


def map_service_commands(report: FirewallReport) -> dict[str, str]:
    """Map each closed port of a service, such as "5432/tcp", to the command that opens it to everyone."""
    reload = f" && {FIREWALLD_RELOAD}" if FIREWALLD_RELOAD in report.firewall_cures else ""
    commands = {}
    for command in report.firewall_cures:
        if port := _find_service_port(report, command):
            commands[port] = command + reload
    return commands


def _find_service_port(report: FirewallReport, command: str) -> str:
    port = find_public_port(command)
    return "" if port in (f"{report.http_port}/tcp", f"{report.https_port}/tcp") else port
