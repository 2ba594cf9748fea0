"""Format the request rate, the errors and the response times in the table of routes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from cloudless.cli.output.formats import Column
from cloudless.core.monitoring.usage_history.response_times import BUCKET_BOUNDS_MS
from cloudless.core.monitoring.usage_history.route_traffic import RECENT_MINUTES
from cloudless.rpc.v1.network_pb2 import IngressRoute, RouteTraffic


def list_traffic_notes(routes: Sequence[IngressRoute]) -> Iterator[str]:
    """Yield the lines below the table, which state the period and explain the marks."""
    measured = [route for route in routes if route.HasField("traffic")]
    if not measured:
        return
    quiet_note = ", or the last hour for a quiet route (*)" if any(_is_quiet(r.traffic) for r in measured) else ""
    yield f"The figures cover the last {RECENT_MINUTES} minutes{quiet_note}."
    if any(route.traffic.partial for route in measured):
        yield "The figures with ~ lack a proxy for all or a part of that time."
    if len({(route.namespace, route.workload, route.traffic.route) for route in measured}) < len(measured):
        yield "A route with several hosts or paths shows its total on each line."


def _is_quiet(traffic: RouteTraffic) -> bool:
    return traffic.window_s > RECENT_MINUTES * 60


def _format_rate(traffic: RouteTraffic) -> str:
    rate = _format_number(traffic.requests_per_minute)
    return f"{'~' if traffic.partial else ''}{rate}{'*' if _is_quiet(traffic) else ''}"


def _format_percent(percent: float) -> str:
    return "-" if percent < 0 else f"{_format_number(percent)}%"


def _format_number(number: float) -> str:
    """Only zero is shown as 0."""
    if 0 < number < 0.1:
        return "<0.1"
    return f"{number:.0f}" if number >= 10 else f"{round(number, 1):g}"


def _format_time(time_ms: float) -> str:
    if time_ms < 0:
        return "-"
    if time_ms >= BUCKET_BOUNDS_MS[-1]:
        return f">{BUCKET_BOUNDS_MS[-1] // 1000}s"
    if time_ms < BUCKET_BOUNDS_MS[0]:  # an estimate within the first bucket says nothing
        return f"<{BUCKET_BOUNDS_MS[0]}ms"
    return f"{time_ms:.0f}ms" if round(time_ms) < 1000 else f"{time_ms / 1000:.1f}s"


def _build_column(heading: str, format_cell: Callable[[RouteTraffic], str]) -> Column[IngressRoute]:
    return Column(heading, lambda route: format_cell(route.traffic) if route.HasField("traffic") else "-")


TRAFFIC_COLUMNS = (
    _build_column("REQ/MIN", _format_rate),
    _build_column("5XX", lambda traffic: _format_percent(traffic.error_percent)),
    _build_column("P50", lambda traffic: _format_time(traffic.p50_ms)),
    _build_column("P95", lambda traffic: _format_time(traffic.p95_ms)),
)
