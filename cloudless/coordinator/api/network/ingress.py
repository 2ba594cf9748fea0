"""NetworkService handlers that list ingress routes and diagnose routing problems."""

from __future__ import annotations

import difflib
from collections.abc import Container, Iterator, Sequence
from typing import Any
from urllib.parse import unquote

from cloudless.coordinator.agents.proxy_secrets import find_login_problems
from cloudless.coordinator.agents.secrets import DecryptSecret
from cloudless.coordinator.api.network.port_probes import ProbePort, check_task_ports
from cloudless.coordinator.api.network.route_traffic import CollectRoutes, add_traffic, build_query
from cloudless.coordinator.api.state_access import StateAccess, paginate
from cloudless.coordinator.identity.caller import allowed_namespaces, may_see
from cloudless.core.cluster.seeds.addresses import is_ip
from cloudless.core.monitoring.cluster_problem import CRITICAL
from cloudless.core.monitoring.problems.routes.route_facts import RouteFacts
from cloudless.core.monitoring.problems.routes.route_problems import find_route_problems
from cloudless.core.network.certificates.status import (
    CertificateStatus,
    find_certificate_status,
    list_certificate_statuses,
)
from cloudless.core.network.external_access.auth_services import find_auth_outage
from cloudless.core.network.external_access.node_network_status import NetworkNode, list_nodes
from cloudless.core.network.external_access.route_checks import (
    Check,
    Verdict,
    check_certificate,
    check_firewalls,
    check_maintenance,
    check_managed_name,
    check_proxies,
    check_target,
)
from cloudless.core.network.external_access.routes import (
    HostPath,
    build_url,
    count_ready,
    list_ready,
    list_routes,
    match_host,
    match_path,
)
from cloudless.core.network.maintenance.lookup import find_switch
from cloudless.core.network.private_routes import parse_auth_address
from cloudless.core.state import View
from cloudless.core.text.field_reader import quote
from cloudless.core.text.urls import ANY_HOST, parse_route_host, split_url
from cloudless.errors import FieldViolation, InvalidSpec, NotFound
from cloudless.rpc import codec
from cloudless.rpc.v1 import network_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

_BACKEND_FAILURES = ("route-failing", "route-port-closed")


class IngressHandlers:
    """Handle the ListRoutes and ExplainRoute RPCs.

    `open_sealed` is None if the cluster runs without TLS and therefore has no secrets.
    """

    def __init__(
        self,
        access: StateAccess,
        try_port: ProbePort,
        collect_routes: CollectRoutes,
        open_sealed: DecryptSecret | None = None,
    ) -> None:
        self._access = access
        self._try_port = try_port
        self._collect_routes = collect_routes
        self._open_sealed = open_sealed

    async def ListRoutes(self, request: pb.ListRoutesRequest, context: Any) -> pb.ListRoutesResponse:
        view = await self._access.read_view(request.read, context)
        routes_by_url = {
            route.host + route.path: route
            for route in list_routes(view)
            if request.namespace in ("", route.workload.namespace) and may_see(route.workload.namespace)
        }
        page, token = paginate(list(routes_by_url), request.page_token, request.limit)
        nodes = list_nodes(view, restricted=bool(allowed_namespaces()))
        now_ms = self._access.clock.wall_ms()
        certificates = {status.host: status for status in list_certificate_statuses(view, now_ms)}
        routes = [routes_by_url[name] for name in page]
        failing = list_failing_routes(view, routes, now_ms)
        messages = [to_route_message(view, route, nodes, certificates.get(route.host), failing) for route in routes]
        response = pb.ListRoutesResponse(header=self._access.header(), routes=messages, next_token=token)
        if request.traffic:
            add_traffic(response, routes, await self._collect_routes(view, build_query(routes, now_ms)))
        return response

    async def ExplainRoute(self, request: pb.ExplainRouteRequest, context: Any) -> pb.ExplainRouteResponse:
        host, path = _parse_url(request.url)
        view = await self._access.read_view(request.read, context)
        routes, now_ms = _get_routes(view, host, path), self._access.clock.wall_ms()
        nodes = list_nodes(view, restricted=bool(allowed_namespaces()))
        certificate = find_certificate_status(view, routes[0].host, now_ms)
        serving = {
            endpoint.node_id
            for host_path in routes
            for endpoint in list_ready(view, host_path.workload, host_path.route.port)
        }
        checks = [
            *check_managed_name(view, routes[0]),
            *check_proxies(nodes),
            *check_firewalls(nodes, serving),
            *([check_certificate(certificate, now_ms)] if certificate else []),
            *check_maintenance(view, routes),
            *self._check_access(view, routes),
            *(check_target(view, host_path) for host_path in routes),
            *await check_task_ports(view, routes, self._try_port),
            *_check_responses(view, routes, nodes, now_ms),
        ]
        failing = list_failing_routes(view, routes, now_ms)
        return pb.ExplainRouteResponse(
            header=self._access.header(),
            host=host,
            routes=[to_route_message(view, host_path, nodes, certificate, failing) for host_path in routes],
            proxies=[_to_proxy(node) for node in nodes if node.proxy],
            checks=[
                pb.RouteCheck(subject=check.subject, verdict=check.verdict.value, text=check.text, hint=check.hint)
                for check in checks
            ],
        )

    def _check_access(self, view: View, routes: Sequence[HostPath]) -> Iterator[Check]:
        for name in dict.fromkeys(host_path.route.basic_auth for host_path in routes if host_path.route.basic_auth):
            problems = find_login_problems(view, self._open_sealed, routes[0].workload.namespace, name)
            yield from (Check("login", Verdict.PROBLEM, f"secret {name}: {problem}") for problem in problems)
        for entry in (entry for entry in routes if entry.route.allow_from):
            yield Check("route", Verdict.OK, f"path {entry.path} admits only {', '.join(entry.route.allow_from)}")
        outages = filter(None, (find_auth_outage(view, host_path) for host_path in routes))
        yield from dict.fromkeys(Check("login", Verdict.PROBLEM, outage.message, outage.hint) for outage in outages)


def _check_responses(
    view: View, routes: Sequence[HostPath], nodes: Sequence[NetworkNode], now_ms: int
) -> Iterator[Check]:
    urls = {build_url(route, nodes) for route in routes}
    for problem in find_route_problems(view, (), now_ms, may_see):
        if problem.kind == "route-failing" and not urls.isdisjoint(problem.routes):
            verdict = Verdict.PROBLEM if problem.severity == CRITICAL else Verdict.WARNING
            yield Check("requests", verdict, problem.message, problem.fix)


def list_failing_routes(view: View, routes: Sequence[HostPath], now_ms: int) -> set[tuple[str, str]]:
    """Return the host and path of each route whose requests fail, for example because a database is down."""
    namespaces = {route.workload.namespace for route in routes}
    problems = find_route_problems(view, (), now_ms, namespaces.__contains__)
    outages = (problem for problem in problems if problem.kind in _BACKEND_FAILURES and problem.severity == CRITICAL)
    urls = {url for problem in outages for url in problem.routes}
    proxies = RouteFacts(view, (), now_ms).proxy_nodes
    return {(route.host, route.path) for route in routes if build_url(route, proxies) in urls}


def _parse_url(text: str) -> tuple[str, str]:
    try:
        url = split_url(text)
        return ANY_HOST if is_ip(url.host.strip("[]")) else parse_route_host(url.host), unquote(url.path)
    except ValueError as error:
        raise InvalidSpec([FieldViolation("url", f"{error}, not {quote(text)}")]) from error


def _get_routes(view: View, host: str, path: str) -> list[HostPath]:
    """Return the ingress route that matches a host name and a URL path. If `path` is empty, return all routes for the
    host name.

    Raises NotFound if no route matches.
    """
    all_routes = list_routes(view)
    visible = [route for route in all_routes if may_see(route.workload.namespace)]
    routes = [route for route in match_host(all_routes, host) if may_see(route.workload.namespace)]
    if not routes:
        similar = difflib.get_close_matches(host, {route.host for route in visible}, n=1, cutoff=0.8)
        hint = f"did you mean {similar[0]}?" if similar else "add the host to spec.ingress in a manifest"
        raise NotFound(f"there is no route for host {host}", hint=hint)
    if not path:
        return routes
    if matched := match_path(routes, path):
        return [matched]
    paths = ", ".join(route.path for route in routes[:10])
    raise NotFound(
        f"there is no route for the path {quote(path)} on host {host}", hint=f"use one of these paths: {paths}"
    )


def to_route_message(
    view: View,
    host_path: HostPath,
    nodes: Sequence[NetworkNode],
    certificate: CertificateStatus | None,
    failing: Container[tuple[str, str]] = (),
) -> pb.IngressRoute:
    route = host_path.route
    ready = count_ready(view, host_path.workload, route.port)
    switch = None if route.redirect else find_switch(view, host_path.workload)
    states = {
        "NO_PROXY": not any(node.listens for node in nodes),
        "NO_CERTIFICATE": certificate is not None and not certificate.usable,
        "NO_TASK": not ready and not route.redirect and switch is None,
        "NO_AUTH_SERVICE": find_auth_outage(view, host_path) is not None,
        "MAINTENANCE": switch is not None,
        "FAILING": (host_path.host, host_path.path) in failing,
    }
    auth = route.forward_auth and parse_auth_address(route.forward_auth, host_path.workload.namespace)
    return pb.IngressRoute(
        host=host_path.host,
        path=host_path.path,
        url=build_url(host_path, nodes),
        namespace=host_path.workload.namespace,
        workload=host_path.workload.name,
        port=route.port,
        redirect=route.redirect,
        basic_auth=route.basic_auth,
        allow_from=route.allow_from,
        auth_service=f"{auth.namespace}/{auth.name}" if auth else "",
        maintenance=codec.to_message(switch, objects_pb2.MaintenanceSwitch) if switch else None,
        ready_tasks=ready,
        certificate_source=certificate.source.value if certificate else "",
        certificate_state=certificate.state.value if certificate else "",
        state=next((state for state, applies in states.items() if applies), "READY"),
    )


def _to_proxy(node: NetworkNode) -> pb.ProxyNode:
    return pb.ProxyNode(
        node_id=node.id,
        hosts=node.addresses,
        offline=not node.reachable,
        http_port=node.network.http_port,
        https_port=node.network.https_port,
    )
