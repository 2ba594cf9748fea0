"""What is known of the node whose rules are made: its networks, its other programs, and where other nodes are."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import NamedTuple

from cloudless.core.network.kernel.firewall import Firewall
from cloudless.core.network.service_map import ServiceMap

LOCALHOST = "127.0.0.1"
_WIDEST_PRIVATE_PREFIX = 8


class HostPort(NamedTuple):
    """A port of a node. `protocol` is "tcp" or "udp"."""

    protocol: str
    number: int

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """A network interface. `addresses` are IPv4, with prefix length; `bridge` is the one that it is a port of."""

    name: str
    kind: str = ""
    addresses: tuple[str, ...] = ()
    bridge: str = ""
    hairpin: bool = False


class HostRoute(NamedTuple):
    """An IPv4 network that the node has a route to; `direct`: without a gateway."""

    network: str
    link: str
    direct: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """A node as its agent finds it. `address` is IPv4: where its processes are reached, and what they call from.

    `bridges` have only containers on them; `filters_bridges`: what crosses one passes the rules (br_netfilter).
    `forwarding` are the links that forward only for us. Programs listen on `listening`, and on `loopback_only`
    for this host alone; with `sees_sockets` rules can tell that by themselves. `resolved` has the addresses of host
    names, `sources` this node's address on the way to each other one. `addresses` are all its own of IPv4, and its
    clients call from `ephemeral` ports.
    """

    node_id: str
    address: str = ""
    routes: tuple[HostRoute, ...] = ()
    bridges: tuple[Link, ...] = ()
    filters_bridges: bool = False
    forwarding: tuple[Link, ...] = ()
    listening: frozenset[HostPort] = frozenset()
    loopback_only: frozenset[HostPort] = frozenset()
    sees_sockets: bool = False
    resolved: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    sources: Mapping[str, str] = field(default_factory=dict)
    firewall: Firewall | None = None
    names_port: int = 0
    addresses: frozenset[str] = frozenset()
    ephemeral: range = range(32768, 61000)


@lru_cache(maxsize=4096)
def read_network(text: str) -> IPv4Network | IPv6Network | None:
    """Return the address or range that `text` is, None if neither. No text gets into a rule but through here."""
    try:
        return ip_network(text.strip("[]").partition("%")[0], strict=False)
    except ValueError:
        return None


def is_loopback(address: str) -> bool:
    """Return whether only its own host reaches `host:port`."""
    host = address.rpartition(":")[0]
    network = read_network(host)
    return host == "localhost" if network is None else network.is_loopback


def networks_of(text: str, host: Host) -> list[IPv4Network | IPv6Network]:
    """Return what an address, a range or a host name stands for, without loopbacks."""
    found = map(read_network, host.resolved.get(text, (text,)))
    return [one for one in found if one is not None and not one.is_loopback and not one.is_unspecified]


def addresses_of(text: str, host: Host) -> list[str]:
    """Return the addresses of a node."""
    return [str(one.network_address) for one in networks_of(text, host) if one.num_addresses == 1]


def find_ipv4(text: str, host: Host) -> str:
    """Return the IPv4 address of a node, "" if it has none."""
    return next((address for address in addresses_of(text, host) if ":" not in address), "")


def list_trusted(services: ServiceMap, host: Host) -> list[IPv4Network | IPv6Network]:
    """Return who reaches closed ports from elsewhere."""
    nodes = [address for node in services.nodes for address in addresses_of(node.host, host)]
    return [network for text in (*nodes, *services.trusted) for network in networks_of(text, host)]


def list_host_names(services: ServiceMap) -> list[str]:
    """Return what has to be looked up."""
    texts = {*(node.host for node in services.nodes), *services.trusted}
    return sorted(text for text in texts if text and read_network(text) is None)


def find_overlaps(services: ServiceMap, host: Host) -> list[str]:
    """Return the parts of the service range in which this node has other hosts to reach.

    A wider route through a gateway, such as a VPN's 10.0.0.0/8, says no more of that than a default route does.
    """
    own = read_network(services.service_range)
    if own is None:
        return []
    nodes = (read_network(find_ipv4(node.host, host)) for node in services.nodes)
    if any(node is not None and own.overlaps(node) for node in nodes):
        return [str(own)]
    found = set()
    for route in host.routes:
        other = IPv4Network(route.network)
        if other.overlaps(own) and other.prefixlen >= own.prefixlen:
            found.add(str(other))
        elif other.overlaps(own) and route.direct and other.prefixlen >= _WIDEST_PRIVATE_PREFIX:
            found.add(str(own))
    return sorted(found)
