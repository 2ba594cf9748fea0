"""Determine whose requests a caller may read, and which of the selected routes have no log."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from cloudless.coordinator.api.workloads import find_workload
from cloudless.coordinator.identity.caller import allowed_namespaces, may_see
from cloudless.core.model import RequestLogMode
from cloudless.core.network.requests.omissions import ROUTE_LOG_OFF
from cloudless.core.network.requests.request_filter import RequestFilter, get_namespace
from cloudless.core.state import View
from cloudless.rpc.v1.request_log_pb2 import RequestLine, RequestOmission


def select_scopes(view: View, namespace: str, workloads: Sequence[str]) -> dict[str, int]:
    """Return the scopes of a `RequestFilter`. An empty namespace selects all that the caller may read.

    A deleted workload may have belonged to another team. A caller who is bound to namespaces therefore sees only
    existing workloads, from their creation on.
    """
    records = [find_workload(view, namespace, name).record for name in workloads]
    if not allowed_namespaces():
        return {f"{namespace}/{name}": 0 for name in workloads} or {namespace: 0}
    if not workloads:
        records = [entry.record for key, entry in view.workloads.items() if namespace in ("", key[0])]
    return {
        f"{record.namespace}/{record.name}": record.created_at_ms for record in records if may_see(record.namespace)
    }


def exclude_unlogged_routes(view: View, wanted: RequestFilter) -> tuple[RequestFilter, list[RequestOmission]]:
    """Return the filter without the routes that have turned their log off, and an omission for each of them."""
    routes = sorted(
        (owner, route.home_page)
        for (namespace, name), workload in view.workloads.items()
        if not wanted.scopes.keys().isdisjoint((owner := f"{namespace}/{name}", namespace, ""))
        for route in workload.record.spec.service.routes
        if route.request_log is RequestLogMode.OFF and wanted.route in ("", route.home_page)
    )
    return replace(wanted, unlogged_routes=frozenset(routes)), [_describe_route(*route) for route in routes]


def hide_addresses(view: View, lines: Iterable[RequestLine]) -> None:
    """Remove each client address whose route no longer logs addresses."""
    for line in lines:
        if line.client and not _logs_addresses(view, line):
            line.client = ""


def _logs_addresses(view: View, line: RequestLine) -> bool:
    workload = view.workloads.get((line.namespace, line.workload))
    routes = workload.record.spec.service.routes if workload else ()
    return any(route.home_page == line.route and route.request_log is RequestLogMode.ADDRESSES for route in routes)


def _describe_route(owner: str, name: str) -> RequestOmission:
    return RequestOmission(
        kind=ROUTE_LOG_OFF,
        namespace=get_namespace(owner),
        workload=owner.partition("/")[2],
        route=name,
        message=f"the route {name} of {owner} has turned its request log off",
    )
