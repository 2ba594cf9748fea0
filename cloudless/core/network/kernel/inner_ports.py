"""Whom a firewall is advised to let in at the ports that only coordinators call: etcd's peer port, and an agent's.

A host in a private network lets that whole network in, so that a coordinator which joins from there needs no new rule.
Others are let in one by one. A port that nobody is known to need stays shut.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network

from cloudless.core.network.kernel.firewall import Opening
from cloudless.core.network.kernel.host import Host, networks_of, read_network

_WIDEST_PREFIX = 8


def list_inner_openings(port: int, host: Host, callers: Iterable[str], *, each: bool = False) -> Iterator[Opening]:
    """Yield what `port` of `host` needs. `callers` are addresses, ranges, or names that the host has resolved.

    With `each` all of them have to get in. Otherwise they are a guess, and any choice of the host's owner will do.
    """
    home = _find_home(host)
    found = (one for text in callers for one in networks_of(text, host) if isinstance(one, IPv4Network))
    others = sorted({one for one in found if str(one) != f"{host.address}/32"})
    advised = {one: home if home is not None and one.subnet_of(home) else one for one in others}
    if each and others:
        yield from (Opening("tcp", port, port, one, advised=(advised[one],)) for one in others)
    elif sources := tuple(dict.fromkeys(filter(None, (home, *advised.values())))):
        yield Opening("tcp", port, port, advised=sources)


def _find_home(host: Host) -> IPv4Network | None:
    """Return the narrowest private network that the host is in."""
    own = read_network(host.address)
    if not isinstance(own, IPv4Network) or own.is_global:
        return None
    routed = (IPv4Network(route.network) for route in host.routes)
    around = [one for one in routed if own.subnet_of(one) and _WIDEST_PREFIX <= one.prefixlen < own.prefixlen]
    return max((one for one in around if not one.is_global), key=lambda one: one.prefixlen, default=None)
