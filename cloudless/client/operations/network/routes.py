"""List and diagnose the HTTP routes of workloads."""

from __future__ import annotations

from contextlib import suppress

from cloudless.client.progress import warn
from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import EXPLAIN_ROUTE, LIST_ROUTES
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.network_pb2 import ExplainRouteRequest, ExplainRouteResponse, IngressRoute, ListRoutesRequest
from cloudless.rpc.v1.objects_pb2 import WorkloadSpec


def list_routes(
    client: Client, namespace: str = "", *, traffic: bool = False, read: ReadOptions | None = None
) -> list[IngressRoute]:
    """Return the routes of a namespace, or of all namespaces if `namespace` is empty.

    With `traffic`, warn about each proxy that the figures do not include.
    """
    responses = list(pages(client, LIST_ROUTES, ListRoutesRequest(read=read, namespace=namespace, traffic=traffic)))
    missing = {node_id: reason for page in responses for node_id, reason in page.missing_proxies.items()}
    for node_id, reason in sorted(missing.items()):
        warn(f"the requests of the proxy on {node_id} are not included: {reason}")
    return [route for page in responses for route in page.routes]


def explain_route(
    client: Client, url: str, *, probe: bool = True, read: ReadOptions | None = None
) -> ExplainRouteResponse:
    """Check each step of routing a request for a host name or URL.

    With `probe`, the result starts with DNS and port checks from the local machine.
    """
    from cloudless.client.operations.network.route_probe import probe_route

    response = client.call(EXPLAIN_ROUTE, ExplainRouteRequest(read=read, url=url))
    for index, check in enumerate(probe_route(response) if probe else []):
        response.checks.insert(index, check)
    return response


def warn_about_closed_ports(client: Client, spec: WorkloadSpec) -> None:
    """Test the routed ports of a deployed workload, except those that its readiness probe has already tested."""
    tested = {"", spec.readiness_probe.port, *spec.readiness_probe.required_ports}
    routes = {route.port: route for route in spec.service.routes if route.port not in tested and not route.redirect}
    for route in routes.values():
        url = route.hosts[0] + (route.paths[0] if route.paths else "/")
        with suppress(CloudlessError):  # the deployment succeeded regardless
            for check in explain_route(client, url, probe=False).checks:
                if check.subject == "task" and check.verdict == "problem":
                    warn(f"requests to {url} fail at {check.text}. Unless the program is still starting, {check.hint}")
