"""Summarize the network status that each node reports, for display to users."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from cloudless.core.model import NodeNetwork
from cloudless.core.network.external_access.firewall_report import (
    describe_cluster_access,
    list_cluster_commands,
    map_service_commands,
)
from cloudless.core.network.public_dns.node_addresses import list_public_addresses
from cloudless.core.network.settings import is_proxy_node, network_of
from cloudless.core.text.name_lists import LISTED_NAMES_MAX, format_name_list

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import View

_HIDDEN = "the details are hidden from users who are bound to namespaces; ask an administrator"


@dataclass(frozen=True, slots=True)
class NetworkNode:
    """A node and its reported network status.

    `proxy` is true if the node is selected to run a proxy. `has_load_balancers` is true if the cluster has trusted
    proxies or uses the PROXY protocol. `closed_ports` is the result of `map_service_commands`.
    """

    id: str
    host: str
    reachable: bool
    proxy: bool
    network: NodeNetwork
    has_load_balancers: bool = False
    public_addresses: Sequence[str] = ()
    closed_ports: Mapping[str, str] = field(default_factory=dict)

    @property
    def addresses(self) -> list[str]:
        return list(dict.fromkeys((self.host, *self.network.addresses, *self.public_addresses)))

    @property
    def listens(self) -> bool:
        """Return whether the reverse proxy on this node is listening for HTTP or HTTPS requests."""
        return self.proxy and self.reachable and bool(self.network.http_port or self.network.https_port)

    @property
    def starts_proxy(self) -> bool:
        """Return whether the reverse proxy on this node is not listening yet, but is expected to start when a route is
        created.
        """
        return self.proxy and self.reachable and not self.listens and not self.network.proxy_fault


def redact_faults(network: NodeNetwork) -> NodeNetwork:
    """Replace the error messages that can name a task, a service or a host name of any namespace.

    Only a running proxy reports rejected routes and certificates, so the reason why a proxy cannot start is kept.
    """
    has_rejections = network.proxy_fault and (network.http_port or network.https_port)
    return replace(
        network,
        names_fault=_HIDDEN if network.names_fault else "",
        proxy_fault=_HIDDEN if has_rejections else network.proxy_fault,
        port_faults=dict.fromkeys(network.port_faults, "the port is already in use on this node"),
        service_faults=(),
    )


def list_nodes(view: View, *, restricted: bool) -> list[NetworkNode]:
    """Return the nodes that have an agent, sorted by name.

    A node that has not reported its network status yet is treated as having no errors. `restricted` means that the
    caller is restricted to namespaces.
    """
    settings, nodes = network_of(view), []
    for name, node in sorted(view.nodes.items()):
        if info := node.info:
            reported = info.network or NodeNetwork()
            network = redact_faults(reported) if restricted else reported
            host = info.address.rpartition(":")[0].strip("[]")
            nodes.append(
                NetworkNode(
                    name,
                    host,
                    node.reachable,
                    is_proxy_node(node, settings),
                    network,
                    public_addresses=tuple(list_public_addresses(node)),
                    has_load_balancers=bool(settings.trusted_proxies or settings.proxy_protocol_from),
                    closed_ports=map_service_commands(network),
                )
            )
    return nodes


def summarize_faults(summary: str, faults: Iterable[tuple[NetworkNode, str]]) -> Iterator[str]:
    """Group the network errors of reachable nodes, and yield one message per distinct error. Each message has the form
    "SUMMARY on NODES: ERROR".
    """
    nodes_by_fault: dict[str, list[str]] = {}
    for node, fault in faults:
        if fault and node.reachable:
            nodes_by_fault.setdefault(fault, []).append(node.id)
    groups = list(nodes_by_fault.items())
    yield from (f"{summary} on {format_name_list(names)}: {fault}" for fault, names in groups[:LISTED_NAMES_MAX])
    if rest := [name for _, names in groups[LISTED_NAMES_MAX:] for name in names]:
        yield (f"{summary} on these nodes: {format_name_list(rest)}; run `cloudless node describe` for details")


def list_firewall_hints(nodes: Iterable[NetworkNode]) -> Iterator[str]:
    """Yield hints with the firewall commands that open the cluster's own ports on each node."""
    commands = ((node, _describe_cluster_commands(node.network)) for node in nodes)
    return summarize_faults(
        "a firewall blocks ports that cloudless needs; to open the ports, run these commands", commands
    )


def _describe_cluster_commands(network: NodeNetwork) -> str:
    commands = list_cluster_commands(network)
    return f"`{' && '.join(commands)}` ({describe_cluster_access(network)})" if commands else ""
