"""Find the commands after which this host's firewall lets the cluster reach a coordinator or an agent.

People and new nodes call a coordinator's API and enrolment from anywhere. Only coordinators call the *inner* port:
that of etcd's peers, or of an agent.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Network
from urllib.parse import urlsplit

from cloudless.adapters.host.routes import read_routes
from cloudless.adapters.nftables.firewalls import find_firewall
from cloudless.cli.client.addresses import find_addresses
from cloudless.cli.operations.route_probe import look_up
from cloudless.core.diagnosis import ClusterFacts
from cloudless.core.network.kernel.firewall import Opening, list_cures
from cloudless.core.network.kernel.host import Host, HostRoute, is_loopback
from cloudless.core.network.kernel.inner_ports import list_inner_openings
from cloudless.errors import BadSettings, CloudlessError
from cloudless.settings import AgentSettings, CoordinatorSettings, read_coordinator_settings

Settings = CoordinatorSettings | AgentSettings


def find_firewall_cures(settings: Settings, peers: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the commands. `peers` are the addresses of etcd's members, where these are known."""
    outer = []
    if isinstance(settings, CoordinatorSettings):
        outer = [settings.bind_address, settings.enrol_address if settings.tls else ""]
    needed = [Opening("tcp", port, port) for port in map(_find_port, outer) if port]
    inner = find_inner_port(settings)
    firewall = find_firewall() if needed or inner else None
    if firewall is not None and inner:
        callers = _look_up_all(peers or _list_seeds(settings))
        needed += list_inner_openings(inner, _observe_host(settings), callers, each=bool(peers))
    return list_cures(firewall, needed)


def find_coordinator_cures(installed: Mapping[str, str], cluster: ClusterFacts | None) -> tuple[str, ...]:
    """Return them for the coordinator that is installed here with such settings. Agents tell their own."""
    try:
        settings = read_coordinator_settings(installed)
    except BadSettings:
        return ()
    members = next((one.members for one in (cluster.answering if cluster else ()) if one.id == settings.node_id), ())
    return find_firewall_cures(settings, [urlsplit(url).netloc for member in members for url in member.peer_urls])


def find_inner_port(settings: Settings) -> int:
    """Return the port that only coordinators call, 0 if other hosts cannot."""
    return _find_port(settings.listen_address if isinstance(settings, AgentSettings) else settings.raft_bind_address)


def _find_port(address: str) -> int:
    return int(address.rpartition(":")[2]) if address and not is_loopback(address) else 0


def _list_seeds(settings: Settings) -> Sequence[str]:
    seeds = settings.coordinators if isinstance(settings, AgentSettings) else settings.join_addresses
    with suppress(CloudlessError):
        return find_addresses(seeds, os.environ) if seeds else ()
    return ()


def _observe_host(settings: Settings) -> Host:
    told = settings.advertise_address if isinstance(settings, AgentSettings) else settings.raft_address
    address = next((one for one in _look_up_all([told]) if ":" not in one), "")
    routes = (
        HostRoute(str(IPv4Network((network, mask.bit_count()))), link, direct=True)
        for link, network, mask in read_routes()
    )
    return Host(node_id=settings.node_id, address=address, routes=tuple(routes))


def _look_up_all(addresses: Iterable[str]) -> Iterator[str]:
    for address in addresses:
        yield from look_up(address.rpartition(":")[0].strip("[]"))
