"""Check a route from the client side: resolve its host name and test whether the ports are reachable.

The checks open and close TCP connections without sending any data.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address
from typing import NamedTuple

from cloudless.core.cluster.seeds.addresses import is_ip, join_address
from cloudless.core.text.urls import ANY_HOST
from cloudless.rpc.v1.network_pb2 import ExplainRouteResponse, ProxyNode, RouteCheck

CONNECT_TIMEOUT_S = 3.0
ADDRESSES_MAX = 8
_ROUTER = ProxyNode(http_port=80, https_port=443)
_FAILOVER_HINT = "to let the cluster update DNS when a node fails, see `cloudless dns --help`"
_FIREWALL_HINT = "open the port in the node's firewall and the provider's firewall, or forward the port on the router"


class _Port(NamedTuple):
    """A port to probe. `needed` is true if the route requires the port, and `use` describes the port's purpose."""

    address: str
    number: int
    needed: bool
    use: str


def probe_route(response: ExplainRouteResponse) -> list[RouteCheck]:
    """Run the DNS and port checks for a route from the local machine.

    If DNS does not point to the proxy nodes, their addresses are probed directly. DNS is not checked for the host `*`.
    """
    host = response.host.replace("*", "any-name")
    with ThreadPoolExecutor(2 * ADDRESSES_MAX) as pool:
        named = [(name, proxy) for proxy in sorted(response.proxies, key=_is_not_listening) for name in proxy.hosts]
        lookup = pool.submit(resolve_host, host) if response.host != ANY_HOST else None
        proxy_addresses = pool.map(resolve_host, [name for name, _ in named])
        resolved = lookup.result() if lookup else []
        proxies: dict[str, ProxyNode] = {}
        for (_, proxy), addresses in zip(named, proxy_addresses, strict=True):
            proxies |= {address: proxy for address in addresses if address not in proxies}
        reached = {
            address: proxies.get(address, _ROUTER)
            for address in resolved
            if address in proxies or _may_forward(address, proxies)
        }
        ports = _list_ports(reached or proxies, response.routes[0].certificate_source)
        return [*(_check_dns(host, resolved, proxies) if lookup else ()), *pool.map(_check_port, ports)]


def resolve_host(host: str) -> list[str]:
    """Resolve a host name with the system's DNS resolver. The resolver's own timeouts apply."""
    if is_ip(host):
        return [host]
    if f".{host}".endswith(".localhost"):
        return ["127.0.0.1"]
    try:
        results = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return []
    return sorted({str(address[0]) for *_, address in results})


def _is_not_listening(proxy: ProxyNode) -> bool:
    return proxy.offline or not (proxy.http_port or proxy.https_port)


def _may_forward(address: str, proxies: Mapping[str, ProxyNode]) -> bool:
    """Return whether `address` might belong to a NAT gateway that forwards traffic to the nodes that run the HTTP
    proxy.

    This is possible if the address is public and the proxy nodes have only private addresses.
    """
    public = ip_address(address)
    proxy_ips = [proxy_ip for proxy_ip in map(ip_address, proxies) if not proxy_ip.is_loopback]
    return (
        public.is_global
        and bool(proxy_ips)
        and not any(proxy_ip.is_global and proxy_ip.version == public.version for proxy_ip in proxy_ips)
    )


def _check_dns(host: str, resolved: list[str], proxies: Mapping[str, ProxyNode]) -> Iterator[RouteCheck]:
    online = [address for address, proxy in proxies.items() if not proxy.offline]
    suggested = [address for address in online if ip_address(address).is_global] or online
    dns_hint = f"point the DNS record to a proxy node: {', '.join(suggested[:ADDRESSES_MAX]) or 'none available'}"
    if not resolved:
        yield RouteCheck(
            subject="dns", verdict="problem", text=f"host name {host} does not resolve to an IP address", hint=dns_hint
        )
    for address in resolved[:ADDRESSES_MAX]:
        if (proxy := proxies.get(address)) is not None and proxy.offline:
            result, detail, hint = "problem", f"node {proxy.node_id} is offline", f"{dns_hint}; {_FAILOVER_HINT}"
        elif proxy is not None and _is_not_listening(proxy):
            result, detail, hint = "problem", f"no proxy is listening on node {proxy.node_id}", ""
        elif proxy is not None:
            result, detail, hint = "ok", f"that IP address belongs to proxy node {proxy.node_id}", ""
        elif f".{host}".endswith(".localhost"):
            result, detail, hint = "problem", "this machine runs no proxy", "use a host name outside of .localhost"
        elif _may_forward(address, proxies):
            result, detail = "warning", "that IP address does not match any known node, so its failover was not checked"
            hint = "make sure that this address forwards traffic to a proxy node"
        elif not proxies.keys().isdisjoint(resolved):  # Beside a node's address, it is probably an outdated record.
            result, detail, hint = "problem", "that IP address does not belong to a proxy node", dns_hint
        else:
            result, detail = "warning", "that IP address does not belong to a proxy node, so it was not checked"
            hint = f"{dns_hint}. If you use an external load balancer at this IP address, no action is needed"
        yield RouteCheck(subject="dns", verdict=result, text=f"{host} points to {address}; {detail}", hint=hint)
    targets = {proxies[address].node_id if address in online else "" for address in resolved}
    if len(targets) == 1 and targets < {proxy.node_id for proxy in proxies.values()}:
        text = f"{host} depends on node {targets.pop()}, although other nodes run a proxy too"
        yield RouteCheck(subject="dns", verdict="warning", text=text, hint=_FAILOVER_HINT)


def _list_ports(proxies: Mapping[str, ProxyNode], certificate_source: str) -> Iterator[_Port]:
    needed_for = {"": "HTTP", "ACME": "HTTP, required for ACME validation"}.get(certificate_source)
    for address, proxy in list(proxies.items())[:ADDRESSES_MAX]:
        if proxy.offline:
            continue
        if proxy.http_port:
            yield _Port(address, proxy.http_port, bool(needed_for), needed_for or "HTTP")
        if proxy.https_port and certificate_source:
            yield _Port(address, proxy.https_port, True, "HTTPS")


def _check_port(port: _Port) -> RouteCheck:
    where = f"{join_address(port.address, port.number)} ({port.use})"
    try:
        socket.create_connection((port.address, port.number), CONNECT_TIMEOUT_S).close()
    except OSError as error:
        text = f"address {where} is not reachable from this machine: {error.strerror or 'no response'}"
        return RouteCheck(
            subject="port", verdict="problem" if port.needed else "warning", text=text, hint=_FIREWALL_HINT
        )
    return RouteCheck(subject="port", verdict="ok", text=f"address {where} is reachable from this machine")
