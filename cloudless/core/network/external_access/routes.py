"""List the cluster's routes by host and path, and match requests to them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from cloudless.core.model import Route, RouteTls, TaskDesired, WorkloadRecord
from cloudless.core.network.external_access.node_network_status import NetworkNode
from cloudless.core.network.map.task_ports import list_earlier_route_ports
from cloudless.core.network.service_discovery import Endpoint, Requester, find_endpoints
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.port_matching import match_ports
from cloudless.core.text.urls import ANY_HOST, Url, is_below, wildcard_of


@dataclass(frozen=True, slots=True)
class HostPath:
    """One host and one path of a workload's route."""

    host: str
    path: str
    route: Route
    workload: WorkloadRecord


def list_routes(view: View) -> list[HostPath]:
    """Return the routes of all workloads, sorted by host and path."""
    routes = (host_path for workload in view.workloads.values() for host_path in routes_of(workload.record))
    return sorted(routes, key=lambda host_path: (host_path.host, host_path.path))


def routes_of(record: WorkloadRecord) -> Iterator[HostPath]:
    """Yield a workload's routes, or nothing if the workload is being deleted."""
    for route in () if record.deleted_at_ms else record.spec.service.routes:
        yield from (HostPath(host, path, route, record) for host in route.hosts for path in route.paths or ("/",))


def match_host(routes: Sequence[HostPath], host: str) -> list[HostPath]:
    """Return the routes for a host name. An exact name takes precedence over a wildcard, and a wildcard over `*`."""
    routed = {host_path.host for host_path in routes}
    matched = next((name for name in (host, wildcard_of(host)) if name in routed), ANY_HOST)
    return [host_path for host_path in routes if host_path.host == matched]


def match_path(routes: Iterable[HostPath], path: str) -> HostPath | None:
    """Return the route with the longest matching path, or None."""
    return max(
        (host_path for host_path in routes if is_below(path, host_path.path)),
        key=lambda host_path: len(host_path.path),
        default=None,
    )


def build_url(host_path: HostPath, nodes: Sequence[NetworkNode]) -> str:
    """Return the URL of a route. The URL includes a port number if no proxy listens on the default port.

    The URL of a route for any host contains the address of a proxy node. It uses HTTP if the route allows HTTP, because
    the route's certificate is not valid for any name.
    """
    host, route = host_path.host, host_path.route
    is_plain = route.tls is RouteTls.NONE or (host == ANY_HOST and route.allow_http)
    scheme, default_port = ("http", 80) if is_plain else ("https", 443)
    if host == ANY_HOST and (proxies := [node for node in nodes if node.proxy]):
        nodes = [next((node for node in proxies if node.listens), proxies[0])]
        host = f"[{nodes[0].host}]" if ":" in nodes[0].host else nodes[0].host
    ports = [node.network.http_port if scheme == "http" else node.network.https_port for node in nodes if node.listens]
    port = 0 if default_port in ports else next(filter(None, ports), 0)
    return str(Url(scheme, host, port, host_path.path.removesuffix("/")))


def count_ready(view: View, record: WorkloadRecord, port: str) -> int:
    """Count a workload's ready tasks that serve `port`. Tasks on unreachable nodes are not counted."""
    return len(list_ready(view, record, port))


def list_ready(view: View, record: WorkloadRecord, port: str) -> list[Endpoint]:
    """Return the ready endpoints for `port` that are on reachable nodes."""
    earlier = {entry.generation: entry.names.get(port) for entry in list_earlier_route_ports(view, record)}

    def find_port_name(task: TaskDesired) -> str | None:
        return earlier.get(task.task_generation) or match_ports(record.spec.ports, task.spec.ports).get(port)

    return [
        endpoint
        for endpoint in find_endpoints(view, record.namespace, record.name, Requester())
        if not endpoint.doubtful and find_port_name(view.tasks[endpoint.task_id].desired) == endpoint.port_name
    ]
