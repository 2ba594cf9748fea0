"""Add the recent traffic of each route to a page of ListRoutes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from cloudless.coordinator.api.monitoring.usage_history.agent_queries import HistoryQuery, RouteHistory
from cloudless.coordinator.identity.caller import allowed_namespaces
from cloudless.core.monitoring.usage_history.route_traffic import RouteKey, Traffic, average_traffic, select_window
from cloudless.core.network.external_access.routes import HostPath
from cloudless.core.state import View
from cloudless.core.tasks.resource_usage import UNKNOWN
from cloudless.rpc.v1 import network_pb2 as pb

TIMEOUT_S = 1.5
"""A node that has just failed delays the list by this time."""

CollectRoutes = Callable[[View, HistoryQuery], Awaitable[RouteHistory]]


def build_query(routes: Sequence[HostPath], now_ms: int) -> HistoryQuery:
    # As with logs, a deleted workload of the same name may have belonged to another team.
    since_ms = {_get_key(entry).owner: entry.workload.created_at_ms if allowed_namespaces() else 0 for entry in routes}
    return HistoryQuery(since_ms=since_ms, now_ms=now_ms, timeout_s=TIMEOUT_S)


def add_traffic(response: pb.ListRoutesResponse, routes: Sequence[HostPath], history: RouteHistory) -> None:
    """`routes` has the order of the routes in the response."""
    response.missing_proxies.update(history.missing_nodes)
    for message, entry in zip(response.routes, routes, strict=True):
        key = _get_key(entry)
        minutes = select_window(history.routes.get(key, ()))
        traffic = average_traffic(minutes)
        if traffic.is_measured:
            message.traffic.CopyFrom(_to_message(key, traffic, len(minutes)))
            message.traffic.partial |= bool(history.missing_nodes)


def _get_key(entry: HostPath) -> RouteKey:
    return RouteKey(f"{entry.workload.namespace}/{entry.workload.name}", entry.route.home_page)


def _to_message(key: RouteKey, traffic: Traffic, window_minutes: int) -> pb.RouteTraffic:
    return pb.RouteTraffic(
        route=key.route,
        window_s=window_minutes * 60,
        requests_per_minute=traffic.requests,
        error_percent=100 * traffic.errors / traffic.requests if traffic.requests else UNKNOWN,
        p50_ms=traffic.estimate_percentile_ms(0.5) or UNKNOWN,
        p95_ms=traffic.estimate_percentile_ms(0.95) or UNKNOWN,
        partial=traffic.is_partial,
    )
