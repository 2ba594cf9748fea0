"""What only a client can tell of a route: where DNS points, and whether the ports there are open.

Connections are opened and closed, and nothing is sent.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address
from typing import NamedTuple

from cloudless.core.discovery.addresses import is_ip, join_address
from cloudless.rpc.v1.network_pb2 import ExplainRouteResponse, ProxyNode, RouteCheck

CONNECT_TIMEOUT_S = 3.0
ADDRESSES_MAX = 8
_ROUTER = ProxyNode(http_port=80, https_port=443)
_OPEN_IT = "open it in the firewalls of the node and its provider, or forward it at the router"


class _Port(NamedTuple):
    """`needed`: the route does not work without it. `use` says what for."""

    address: str
    number: int
    needed: bool
    use: str


def probe_route(answer: ExplainRouteResponse) -> list[RouteCheck]:
    """Return what this machine finds. Where DNS does not lead to the proxies, their own addresses are tried."""
    host = answer.host.replace("*", "any-name")
    with ThreadPoolExecutor(2 * ADDRESSES_MAX) as pool:
        named = [(name, proxy) for proxy in sorted(answer.proxies, key=_is_silent) for name in proxy.hosts]
        found, *of_proxies = pool.map(look_up, [host, *(name for name, _ in named)])
        proxies: dict[str, ProxyNode] = {}
        for (_, proxy), addresses in zip(named, of_proxies, strict=True):
            proxies |= {address: proxy for address in addresses if address not in proxies}
        reached = {one: proxies.get(one, _ROUTER) for one in found if one in proxies or _may_forward(one, proxies)}
        ports = _list_ports(reached or proxies, answer.routes[0].certificate_source)
        return [*_check_dns(host, found, proxies), *pool.map(_check_port, ports)]


def look_up(host: str) -> list[str]:
    """Return the addresses of a host as a browser finds them, within the time limits of this machine's resolver."""
    if is_ip(host):
        return [host]
    if f".{host}".endswith(".localhost"):
        return ["127.0.0.1"]
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return []
    return sorted({str(address[0]) for *_, address in found})


def _is_silent(proxy: ProxyNode) -> bool:
    return not (proxy.http_port or proxy.https_port)


def _may_forward(address: str, proxies: Mapping[str, ProxyNode]) -> bool:
    """Return whether this may be the public address of nodes that know only their private ones."""
    public = ip_address(address)
    known = [one for one in map(ip_address, proxies) if not one.is_loopback]
    return (
        public.is_global and bool(known) and not any(one.is_global and one.version == public.version for one in known)
    )


def _check_dns(host: str, found: list[str], proxies: Mapping[str, ProxyNode]) -> Iterator[RouteCheck]:
    cure = f"point it to a proxy node: {', '.join(list(proxies)[:ADDRESSES_MAX]) or 'there is none'}"
    if not found:
        yield RouteCheck(subject="dns", verdict="problem", text=f"{host} has no address", hint=cure)
    for address in found[:ADDRESSES_MAX]:
        if (proxy := proxies.get(address)) is not None and _is_silent(proxy):
            verdict, what, hint = "problem", f"{proxy.node_id}, where no proxy listens", ""
        elif proxy is not None:
            verdict, what, hint = "ok", proxy.node_id, ""
        elif _may_forward(address, proxies):
            verdict, what, hint = "warning", "no known address of a node", "right only if it forwards to a proxy node"
        else:
            verdict, what, hint = "problem", "no proxy node", f"unless that is your load balancer, {cure}"
        yield RouteCheck(subject="dns", verdict=verdict, text=f"{host} points to {address}, which is {what}", hint=hint)


def _list_ports(proxies: Mapping[str, ProxyNode], certificate_source: str) -> Iterator[_Port]:
    needed_for = {"": "HTTP", "ACME": "HTTP, for the certificate authority"}.get(certificate_source)
    for address, proxy in list(proxies.items())[:ADDRESSES_MAX]:
        if proxy.http_port:
            yield _Port(address, proxy.http_port, bool(needed_for), needed_for or "HTTP")
        if proxy.https_port and certificate_source:
            yield _Port(address, proxy.https_port, True, "HTTPS")


def _check_port(port: _Port) -> RouteCheck:
    where = f"{join_address(port.address, port.number)} ({port.use})"
    try:
        socket.create_connection((port.address, port.number), CONNECT_TIMEOUT_S).close()
    except OSError as error:
        text = f"{where} is shut from this machine: {error.strerror or 'no answer'}"
        return RouteCheck(subject="port", verdict="problem" if port.needed else "warning", text=text, hint=_OPEN_IT)
    return RouteCheck(subject="port", verdict="ok", text=f"{where} is open from this machine")
