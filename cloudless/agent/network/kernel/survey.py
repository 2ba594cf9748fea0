"""Look at this node's network. That takes several programs, so what was found serves many changes of the map."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache

from cloudless.adapters.nftables import iptables, links
from cloudless.adapters.nftables.firewalls import read_ufw
from cloudless.adapters.nftables.footprint import Footprint
from cloudless.adapters.nftables.listeners import find_listeners, read_ephemeral_ports
from cloudless.adapters.nftables.nft import check_table
from cloudless.core.network.kernel.forwards import list_published
from cloudless.core.network.kernel.host import Host, Link, addresses_of, find_ipv4
from cloudless.core.network.kernel.ruleset import LISTENER_RULE
from cloudless.core.network.kernel.table import Chain, Table
from cloudless.core.network.service_map import ServiceMap


@dataclass(frozen=True, slots=True, kw_only=True)
class Survey:
    """`own_routes`: range → source. `iptables`: its filter table."""

    host: Host
    links: Sequence[Link] = ()
    own_routes: dict[str, str]
    iptables: Sequence[str] = ()


def observe_host(last: Survey, advertised: str, services: ServiceMap, footprint: Footprint) -> Survey:
    """Return how the node is now. Blocks; raises OSError."""
    found = links.list_links()
    routes, own_routes = links.list_routes()
    # A busy iptables must not be taken for a firewall that was turned off.
    listed = iptables.list_rules() or last.iptables
    published = frozenset(list_published(services))
    listening, loopback_only = find_listeners() if published else (published, published)
    bridges = tuple(link for link in found if link.name in footprint.bridges and _has_only_containers(link, found))
    host = Host(
        node_id=last.host.node_id,
        routes=routes,
        bridges=bridges,
        filters_bridges=links.filters_bridges(),
        forwarding=_choose_forwarding(found, footprint, is_needed=bool(published or bridges)),
        listening=listening & published,
        loopback_only=loopback_only & published,
        sees_sockets=bool(published) and _sees_sockets(),
        resolved=footprint.resolved,
        firewall=read_ufw(listed),
        names_port=footprint.names_port,
    )
    addresses = [address.partition("/")[0] for link in found for address in link.addresses]
    host = replace(
        host, sources=_find_sources(services, host), addresses=frozenset(addresses), ephemeral=read_ephemeral_ports()
    )
    # The advertised address may be none of this host's own, as behind a cloud's NAT.
    candidates = (find_ipv4(text, host) for text in (advertised, *host.sources.values(), *addresses))
    host = replace(host, address=next((address for address in candidates if address in addresses), ""))
    return Survey(host=host, links=found, own_routes=own_routes, iptables=listed)


def _has_only_containers(bridge: Link, found: Sequence[Link]) -> bool:
    """Docker may be told to use the bridge of the LAN, whose other hosts are outsiders."""
    return all(link.kind == "veth" for link in found if link.bridge == bridge.name)


def _choose_forwarding(found: Sequence[Link], footprint: Footprint, *, is_needed: bool) -> tuple[Link, ...]:
    """Return the links that forward only for us. `ip_forward` is left alone: whoever sets it wants a router."""
    if links.is_forwarding("all"):
        return ()
    lacking = [link for link in found if is_needed and link.addresses and not links.is_forwarding(link.name)]
    return tuple(link for link in found if link.name != "lo" and (link.name in footprint.forwarding or link in lacking))


def _find_sources(services: ServiceMap, host: Host) -> dict[str, str]:
    others = (one for node in services.nodes if node.id != host.node_id for one in addresses_of(node.host, host))
    return {address: source for address in others if (source := links.find_source(address))}


def _sees_sockets() -> bool:
    with suppress(OSError):
        _try_listener_rule()
        return True
    return False


@cache  # only a success is remembered: a trial may fail by chance
def _try_listener_rule() -> None:
    check_table(Table({"trial": Chain((LISTENER_RULE,), "type nat hook prerouting priority 0")}))
