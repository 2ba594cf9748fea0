"""The public API for HTTP routes."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.client.api.session import SessionBound
from cloudless.client.operations.network import routes
from cloudless.rpc.v1 import network_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    """A snapshot of the route for one host name and path.

    Attributes:
        url: The URL at which the route is reachable.
        host: The host name of the route.
        path: The path prefix of the route.
        namespace: The namespace of the workload.
        workload: The name of the workload that declares the route.
        state: `READY`, or the first missing prerequisite: `NO_PROXY`, `NO_CERTIFICATE`, `NO_TASK` or
            `NO_AUTH_SERVICE`.
    """

    url: str
    host: str
    path: str
    namespace: str
    workload: str
    state: str


class Routes(SessionBound):
    """The HTTP routes of a cluster. To create a route, declare it in the manifest of a workload."""

    def list(self, *, namespace: str | None = None) -> tuple[Route, ...]:
        """Return the routes."""
        with self._session.operation() as client:
            return tuple(map(_to_route, routes.list_routes(client, self._session.select_namespace(namespace))))


def _to_route(route: network_pb2.IngressRoute) -> Route:
    return Route(
        url=route.url,
        host=route.host,
        path=route.path,
        namespace=route.namespace,
        workload=route.workload,
        state=route.state,
    )
