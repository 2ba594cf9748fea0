"""Handle the RPC that lists the requests of all proxies."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.request_log.agent_queries import AgentQuery
from cloudless.coordinator.api.request_log.pages import Cursor, build_end_cursor, merge_page
from cloudless.coordinator.api.request_log.selection import exclude_unlogged_routes, hide_addresses, select_scopes
from cloudless.core.manifest import DEFAULT_NAMESPACE
from cloudless.core.network.requests.omissions import GAP
from cloudless.core.network.requests.request_filter import (
    ID_PREFIX_MIN,
    PAGE_SIZE,
    PAGE_SIZE_MAX,
    RequestFilter,
    is_id_prefix,
    is_status_pattern,
)
from cloudless.core.state import View
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.request_log import encode_filter
from cloudless.rpc.v1 import request_log_pb2 as pb
from cloudless.rpc.v1.agent_request_log_pb2 import ReadStoredRequestsResponse


class RequestLogHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._dialer = context.dialer

    async def ListRequests(self, request: pb.ListRequestsRequest, context: Any) -> pb.ListRequestsResponse:
        if problems := list(_find_problems(request)):
            raise InvalidSpec(problems)
        cursor = Cursor.decode(request.cursor) if request.cursor else Cursor(backward=request.tail)
        view = await self._access.read_view(request.read, context)
        wanted, unlogged = exclude_unlogged_routes(view, _build_filter(view, request))
        encoded, limit, now_ms = encode_filter(wanted), request.limit or PAGE_SIZE, self._access.clock.wall_ms()
        query: AgentQuery[ReadStoredRequestsResponse] = AgentQuery(
            view, self._dialer, lambda node, stub: stub.ReadStoredRequests(cursor.build_query(node, encoded, limit))
        )
        await query.run()
        page = merge_page(cursor, query.responses, limit)
        hide_addresses(view, page.requests)
        if request.tail and not request.cursor:
            page.next_cursor = build_end_cursor(query.responses, now_ms).encode()
        start_ms = page.requests[0].time_ms if page.older_cursor else 0
        page.omissions.extend(item for item in query.omissions if item.kind != GAP or item.last_ms >= start_ms)
        page.omissions.extend(unlogged)
        page.header.CopyFrom(self._access.header())
        return page


def _build_filter(view: View, request: pb.ListRequestsRequest) -> RequestFilter:
    namespace = "" if request.all_namespaces else request.namespace or DEFAULT_NAMESPACE
    return RequestFilter(
        scopes=select_scopes(view, namespace, request.workloads),
        route=request.route,
        since_ms=request.since_ms,
        until_ms=request.until_ms,
        statuses=tuple(sorted({status.lower() for status in request.statuses})),
        slower_than_ms=request.slower_than_ms,
        id=request.id.lower(),
    )


def _find_problems(request: pb.ListRequestsRequest) -> Iterator[FieldViolation]:
    if request.all_namespaces and (request.namespace or request.workloads):
        yield FieldViolation("all_namespaces", "cannot be combined with a namespace or workloads")
    if "/" in request.namespace:
        yield FieldViolation("namespace", "must not contain a slash; select a workload with `workloads`")
    if request.since_ms < 0:
        yield FieldViolation("since_ms", "must not be negative")
    if request.until_ms and request.until_ms <= request.since_ms:
        yield FieldViolation("until_ms", "must be later than `since_ms`")
    if not all(map(is_status_pattern, request.statuses)):
        yield FieldViolation("statuses", "must be status codes from 100 to 599, or classes such as 5xx")
    if not 0 <= request.slower_than_ms < math.inf:
        yield FieldViolation("slower_than_ms", "must be a non-negative number of milliseconds")
    if request.id and not is_id_prefix(request.id):
        yield FieldViolation("id", f"must be a request ID, or at least its first {ID_PREFIX_MIN} characters")
    if not 0 <= request.limit <= PAGE_SIZE_MAX:
        yield FieldViolation("limit", f"must be between 1 and {PAGE_SIZE_MAX}; use the cursors to read more")
