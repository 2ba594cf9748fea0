"""The public API for HTTP routes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from cloudless.client.api.logs import reject_negative
from cloudless.client.api.request_log import HttpRequest, read_requests
from cloudless.client.api.session import SessionBound
from cloudless.client.api.stream import Stream
from cloudless.client.api.timestamps import to_unix_ms
from cloudless.client.operations.network import maintenance, routes
from cloudless.client.operations.network.request_log import RequestFeed, build_query
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1 import network_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteTraffic:
    """The recent requests of a route, on all of its hosts and paths.

    Attributes:
        window_s: The length of the period: five minutes, or an hour if the route is quiet.
        requests_per_minute: The average request rate.
        error_percent: The share of responses with a status of 500 or higher, or None without requests.
        p50_ms: The median response time, or None if none was measured. 10000 means more than 10 seconds.
        p95_ms: The 95th percentile of the response times, with the same special values.
        partial: Whether the figures lack a proxy for all or a part of the period.
    """

    window_s: int
    requests_per_minute: float
    error_percent: float | None
    p50_ms: float | None
    p95_ms: float | None
    partial: bool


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
            `NO_AUTH_SERVICE`. A route in maintenance has the state `MAINTENANCE` instead of `READY` or `NO_TASK`.
            `FAILING` replaces `READY` while the requests keep failing.
        traffic: The recent requests, or None if they are unknown.
    """

    url: str
    host: str
    path: str
    namespace: str
    workload: str
    state: str
    traffic: RouteTraffic | None = None


class Routes(SessionBound):
    """The HTTP routes of a cluster. To create a route, declare it in the manifest of a workload."""

    def list(self, *, namespace: str | None = None) -> tuple[Route, ...]:
        """Return the routes with their recent traffic."""
        with self._session.operation() as client:
            selected = self._session.select_namespace(namespace)
            return tuple(map(_to_route, routes.list_routes(client, selected, traffic=True)))

    def requests(
        self,
        *,
        namespace: str | None = None,
        workload: str = "",
        status: int | str | None = None,
        slower_than: float | None = None,
        id: str = "",
        follow: bool = False,
        tail: int | None = None,
        since: float | datetime | None = None,
        until: float | datetime | None = None,
    ) -> Stream[HttpRequest]:
        """Return the requests that the proxies have logged, oldest first. Gaps are reported as progress warnings.

        Args:
            workload: The only workload to include. By default, the whole namespace is included.
            status: A status code, a class such as `"5xx"`, or several of them, such as `"404,5xx"`.
            slower_than: Include only the requests that took longer than this number of seconds.
            id: A request ID, or at least its first 8 characters. Without `namespace` and `workload`, all namespaces
                that you can read are searched.
            follow: Also return new requests.
            tail: Start with this number of the newest requests. Default: all retained requests.
            since: Start at this time or this number of seconds ago.
            until: End before this time or this number of seconds ago.

        Raises:
            InvalidSpec: A filter is invalid.
            NotFound: The workload does not exist.
            Unavailable: A proxy's requests cannot be read. This error is raised at the end of the iteration.
        """

        def open_requests(client: Client) -> Iterator[HttpRequest]:
            reject_negative(slower_than=slower_than, tail=tail, since=since, until=until)
            searches_all = id and not (namespace or workload)
            selected, name = ("", "") if searches_all else self._session.split_name(workload, namespace)
            query = build_query(
                selected,
                [name] if name else [],
                statuses=[] if status is None else str(status).replace(" ", "").split(","),
                slower_than_ms=1000 * (slower_than or 0),
                id=id,
            )
            query.since_ms, query.until_ms = to_unix_ms(since), to_unix_ms(until)
            return read_requests(RequestFeed(client, query), tail=tail, follow=follow)

        return self._session.stream(open_requests)

    def start_maintenance(
        self,
        *,
        namespace: str | None = None,
        workload: str = "",
        message: str = "",
        allow_from: Sequence[str] = (),
        timeout: float = 60.0,
    ) -> None:
        """Show visitors the maintenance page, and wait until the reachable proxies have applied the change.

        Calling the method again replaces the message and the addresses.

        Args:
            workload: The only workload to switch. By default, the whole namespace is switched.
            message: One line of plain text that the page shows.
            allow_from: The IP addresses and ranges of the clients that still reach the application.

        Raises:
            InvalidSpec: The message or an address is invalid.
            NotFound: The workload does not exist, or the namespace has no workloads.
            Conflict: There is no route.
            WaitTimeout: A proxy has not applied the change in time.
        """
        with self._session.operation() as client:
            selected = self._session.select_object_namespace(namespace)
            maintenance.start_maintenance(
                client, selected, workload, message=message, allow_from=allow_from, timeout_s=timeout
            )

    def end_maintenance(self, *, namespace: str | None = None, workload: str = "", timeout: float = 60.0) -> None:
        """Let all visitors reach the application again, and wait until the reachable proxies have applied the change.

        Raises:
            NotFound: The workload does not exist, or the namespace has no workloads.
            Conflict: `workload` is set, but the whole namespace is in maintenance.
            WaitTimeout: A proxy has not applied the change in time.
        """
        with self._session.operation() as client:
            selected = self._session.select_object_namespace(namespace)
            maintenance.end_maintenance(client, selected, workload, timeout_s=timeout)


def _to_route(route: network_pb2.IngressRoute) -> Route:
    return Route(
        url=route.url,
        host=route.host,
        path=route.path,
        namespace=route.namespace,
        workload=route.workload,
        state=route.state,
        traffic=_to_traffic(route.traffic) if route.HasField("traffic") else None,
    )


def _to_traffic(traffic: network_pb2.RouteTraffic) -> RouteTraffic:
    return RouteTraffic(
        window_s=traffic.window_s,
        requests_per_minute=traffic.requests_per_minute,
        error_percent=traffic.error_percent if traffic.error_percent >= 0 else None,
        p50_ms=traffic.p50_ms if traffic.p50_ms >= 0 else None,
        p95_ms=traffic.p95_ms if traffic.p95_ms >= 0 else None,
        partial=traffic.partial,
    )
