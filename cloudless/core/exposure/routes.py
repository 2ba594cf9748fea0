"""The cluster's routes, one for each host and path, and which of them a request takes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from cloudless.core.exposure.nodes import NetworkNode
from cloudless.core.model import Route, RouteTls, WorkloadRecord
from cloudless.core.naming import Asker, Endpoint, find_endpoints
from cloudless.core.state.view import View
from cloudless.core.tasks.renamed_ports import match_ports
from cloudless.core.text.urls import Url, is_below, wildcard_of


@dataclass(frozen=True, slots=True)
class HostPath:
    """One host and one path of a workload's route."""

    host: str
    path: str
    route: Route
    workload: WorkloadRecord


def list_routes(view: View) -> list[HostPath]:
    """Return the routes of all workloads, by host and path."""
    found = (one for workload in view.workloads.values() for one in routes_of(workload.record))
    return sorted(found, key=lambda one: (one.host, one.path))


def routes_of(record: WorkloadRecord) -> Iterator[HostPath]:
    """Yield a workload's routes. One that is being deleted has none."""
    for route in () if record.deleted_at_ms else record.spec.service.routes:
        yield from (HostPath(host, path, route, record) for host in route.hosts for path in route.paths or ("/",))


def match_host(routes: Sequence[HostPath], host: str) -> list[HostPath]:
    """Return the routes of a host, or else those of its wildcard."""
    return [one for one in routes if one.host == host] or [one for one in routes if one.host == wildcard_of(host)]


def match_path(routes: Iterable[HostPath], path: str) -> HostPath | None:
    """Return the route with the longest path that fits."""
    return max((one for one in routes if is_below(path, one.path)), key=lambda one: len(one.path), default=None)


def build_url(one: HostPath, nodes: Iterable[NetworkNode]) -> str:
    """Return the URL of a route, with a port if no proxy has the usual one."""
    scheme, usual = ("http", 80) if one.route.tls is RouteTls.NONE else ("https", 443)
    ports = [node.network.http_port if scheme == "http" else node.network.https_port for node in nodes if node.listens]
    port = 0 if usual in ports else next(filter(None, ports), 0)
    return str(Url(scheme, one.host, port, one.path.removesuffix("/")))


def count_ready(view: View, record: WorkloadRecord, port: str) -> int:
    """Return how many ready tasks on reachable nodes have the port."""
    return len(list_ready(view, record, port))


def list_ready(view: View, record: WorkloadRecord, port: str) -> list[Endpoint]:
    """Return the port's endpoints on reachable nodes."""
    return [
        one
        for one in find_endpoints(view, record.namespace, record.name, Asker())
        if not one.doubtful
        and match_ports(record.spec.ports, view.tasks[one.task_id].desired.spec.ports).get(port) == one.port_name
    ]
