"""Read the service map to determine which routes and certificates a proxy serves.

Tasks and ACME challenges are not part of the plan, because they change without a reload.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

from cloudless.core.model import Route
from cloudless.core.network.internal_dns.domains import numbered_upstream_name, upstream_name
from cloudless.core.network.private_routes import find_auth_service, map_tcp_ports, parse_auth_address, unlock
from cloudless.core.network.service_map import (
    MappedService,
    MappedTask,
    ProxyCertificate,
    ProxyConsole,
    ProxySecrets,
    ServiceMap,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServedRoute:
    """A route that this node's proxy serves.

    `owner` is NAMESPACE/WORKLOAD. `upstream` is the DNS name of the route's tasks. If `refused` is true, the route
    responds with 503. `auth_upstream` is the DNS name of the authentication service, if that service exists.
    `identity_headers` are copied by any route of the workload, and are None if none has forward authentication.
    """

    owner: str
    route: Route
    upstream: str
    logins: str = field(default="", repr=False)
    refused: bool = False
    auth_upstream: str = ""
    identity_headers: tuple[str, ...] | None = None
    maintenance_allow_from: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class UpstreamUse:
    """A route of `owner` needs the upstream `name`, which consists of `tasks` of the service `target`."""

    owner: MappedService
    route: Route
    name: str
    target: MappedService
    tasks: list[MappedTask]


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadBalancers:
    """The address ranges of the load balancers and CDNs in front of the proxy. See `NetworkRecord`."""

    trusted_proxies: tuple[str, ...] = ()
    proxy_protocol_from: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RequestLogging:
    """The proxy writes the request log if its plan contains this item."""


Item = ServedRoute | ProxyCertificate | ProxyConsole | LoadBalancers | RequestLogging
"""A part of the plan that Caddy can reject independently.

A plan is a tuple of items. An empty plan needs no proxy.
"""


def plan_proxy(services: ServiceMap, secrets: ProxySecrets, node_id: str) -> tuple[Item, ...]:
    """Return the routes and certificates that this node serves, and the load balancers that it trusts."""
    node = next((node for node in services.nodes if node.id == node_id), None)
    if node is None:
        return ()
    routes = tuple(
        ServedRoute(
            owner=f"{service.namespace}/{service.name}",
            route=route,
            upstream=upstream_name(services.domain, service.namespace, service.name, route.port),
            logins=secrets.logins.get(f"{service.namespace}/{route.basic_auth}", ""),
            auth_upstream=auth.name if (auth := _find_auth_upstream(services, service, route)) else "",
            identity_headers=_list_identity_headers(service),
            maintenance_allow_from=service.maintenance.allow_from if service.maintenance else (),
        )
        for service in (services.services if node.proxy else ())
        for route in map(unlock, service.routes)
    )
    balancers = LoadBalancers(
        trusted_proxies=services.trusted_proxies, proxy_protocol_from=services.proxy_protocol_from
    )
    console = (_prefer_local_coordinator(secrets.console, node.host),) if secrets.console else ()
    is_needed = routes or (secrets.console and secrets.console.upstreams)
    return (*console, *routes, *secrets.certificates, balancers) if is_needed else ()


def _find_auth_upstream(services: ServiceMap, owner: MappedService, route: Route) -> UpstreamUse | None:
    if route.forward_auth is None:
        return None
    address = parse_auth_address(route.forward_auth, owner.namespace)
    if (service := find_auth_service(services.services, owner, address)) is None:
        return None
    name = numbered_upstream_name(services.domain, service.namespace, service.name, address.port)
    port_name = map_tcp_ports(service).get(address.port, "")
    return UpstreamUse(owner, route, name, service, [task for task in service.tasks if task.ports.get(port_name)])


def _list_identity_headers(service: MappedService) -> tuple[str, ...] | None:
    auths = [route.forward_auth for route in service.routes if route.forward_auth]
    return tuple(sorted({name for auth in auths for name in auth.copy_headers})) if auths else None


def _prefer_local_coordinator(console: ProxyConsole, host: str) -> ProxyConsole:
    upstreams = sorted(console.upstreams, key=lambda address: address.rpartition(":")[0].strip("[]") != host)
    return replace(console, upstreams=tuple(upstreams))


def find_request_logging(plan: Sequence[Item]) -> RequestLogging | None:
    return next((item for item in plan if isinstance(item, RequestLogging)), None)


def find_console_host(plan: tuple[Item, ...]) -> str:
    """Return the host name at which a plan serves the console with a certificate, or ""."""
    return next(
        (item.host for item in plan if isinstance(item, ProxyConsole) and item.upstreams and item.certificate), ""
    )


def is_drained(services: ServiceMap, node_id: str) -> bool:
    return any(node.id == node_id and node.draining for node in services.nodes)


def list_upstreams(services: ServiceMap) -> dict[str, list[MappedTask]]:
    """Return the tasks of all routes and authentication services, keyed by the DNS name that the proxy looks up."""
    return {use.name: use.tasks for use in list_upstream_uses(services)}


def list_upstream_uses(services: ServiceMap) -> Iterator[UpstreamUse]:
    for service in services.services:
        for route in service.routes:
            if auth := _find_auth_upstream(services, service, route):
                yield auth
            if not route.redirect:
                name = upstream_name(services.domain, service.namespace, service.name, route.port)
                tasks = [task for task in service.tasks if task.find_route_port(route.port)]
                yield UpstreamUse(service, route, name, service, tasks)


def has_lost_tasks(before: dict[str, list[MappedTask]], now: dict[str, list[MappedTask]]) -> bool:
    return any(task not in now.get(name, ()) for name, tasks in before.items() for task in tasks)


def disable_rejected(plan: tuple[Item, ...], refused: list[Item]) -> tuple[Item, ...]:
    """Disable the routes and certificates that Caddy rejected, and return the new proxy plan.

    A rejected certificate is removed. A rejected route stays in the plan and responds with 503, because otherwise a
    route without authentication could receive its requests.
    """
    return tuple(filter(None, (_disable(item) if item in refused else item for item in plan)))


def _disable(item: Item) -> Item | None:
    if isinstance(item, ProxyConsole):
        return ProxyConsole(host=item.host)
    return replace(item, refused=True) if isinstance(item, ServedRoute) else None


def describe_item(item: Item) -> str:
    if isinstance(item, ServedRoute):
        return f"the route of workload {item.owner} for {', '.join(item.route.hosts)}"
    if isinstance(item, ProxyConsole):
        return f"the route of the console for {item.host}"
    if isinstance(item, RequestLogging):
        return "the request log"
    if isinstance(item, LoadBalancers):
        return "the settings for trusted proxies and the PROXY protocol"
    return f"the certificate for {', '.join(item.hosts)}"
