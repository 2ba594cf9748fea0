"""Generate the firewall commands that open this host's ports for cluster traffic.

Users and new nodes connect to a coordinator's API and enrollment ports from anywhere. Only coordinators connect to the
*internal* port, which is the etcd peer port or the agent port.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Network
from urllib.parse import urlsplit

from cloudless.adapters.host.routing_table import read_routes
from cloudless.adapters.nftables.firewalls import find_firewall
from cloudless.client.operations.network.route_probe import resolve_host
from cloudless.client.transport.seed_resolution import find_addresses
from cloudless.core.monitoring.doctor import ClusterFacts
from cloudless.core.network.kernel.control_plane_ports import list_internal_openings
from cloudless.core.network.kernel.firewall import Opening, list_fix_commands
from cloudless.core.network.kernel.host_network import Host, HostRoute, is_loopback
from cloudless.errors import BadSettings, CloudlessError
from cloudless.settings import AgentSettings, CoordinatorSettings, read_coordinator_settings

Settings = CoordinatorSettings | AgentSettings


def find_firewall_commands(settings: Settings, peers: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the commands that open the required ports in the firewall.

    `peers` lists the addresses of the etcd members, if they are known.
    """
    public_addresses = []
    if isinstance(settings, CoordinatorSettings):
        public_addresses = [settings.bind_address, settings.enrol_address if settings.tls else ""]
    needed = [Opening("tcp", port, port) for port in map(_find_port, public_addresses) if port]
    internal_port = find_internal_port(settings)
    firewall = find_firewall() if needed or internal_port else None
    if firewall is not None and internal_port:
        callers = _resolve_all(peers or _list_seeds(settings))
        needed += list_internal_openings(internal_port, _observe_host(settings), callers, each=bool(peers))
    return list_fix_commands(firewall, needed)


def find_coordinator_firewall_commands(installed: Mapping[str, str], cluster: ClusterFacts | None) -> tuple[str, ...]:
    """Return the firewall commands that open the ports of the local coordinator.

    Agents report their own firewall commands.
    """
    try:
        settings = read_coordinator_settings(installed)
    except BadSettings:
        return ()
    members = next(
        (
            coordinator.members
            for coordinator in (cluster.answering if cluster else ())
            if coordinator.id == settings.node_id
        ),
        (),
    )
    return find_firewall_commands(settings, [urlsplit(url).netloc for member in members for url in member.peer_urls])


def find_internal_port(settings: Settings) -> int:
    """Return the port on which this host accepts connections from coordinators. Return 0 if other hosts cannot reach
    the port.
    """
    return _find_port(settings.listen_address if isinstance(settings, AgentSettings) else settings.raft_bind_address)


def _find_port(address: str) -> int:
    return int(address.rpartition(":")[2]) if address and not is_loopback(address) else 0


def _list_seeds(settings: Settings) -> Sequence[str]:
    seeds = settings.coordinators if isinstance(settings, AgentSettings) else settings.join_addresses
    with suppress(CloudlessError):
        return find_addresses(seeds, os.environ) if seeds else ()
    return ()


def _observe_host(settings: Settings) -> Host:
    advertised = settings.advertise_address if isinstance(settings, AgentSettings) else settings.raft_address
    address = next((ip for ip in _resolve_all([advertised]) if ":" not in ip), "")
    routes = (
        HostRoute(str(IPv4Network((network, mask.bit_count()))), link, direct=True)
        for link, network, mask in read_routes()
    )
    return Host(node_id=settings.node_id, address=address, routes=tuple(routes))


def _resolve_all(addresses: Iterable[str]) -> Iterator[str]:
    for address in addresses:
        yield from resolve_host(address.rpartition(":")[0].strip("[]"))
