"""Convert logged requests and their filters to and from protobuf messages."""

from __future__ import annotations

from cloudless.core.network.requests.logged_request import LoggedRequest
from cloudless.core.network.requests.request_filter import RequestFilter
from cloudless.rpc.v1.agent_request_log_pb2 import StoredRequestFilter
from cloudless.rpc.v1.request_log_pb2 import RequestLine


def encode_request(request: LoggedRequest, node_id: str) -> RequestLine:
    fields = request._asdict()
    namespace, _, workload = fields.pop("owner").partition("/")
    for name in ("method", "path"):  # protobuf rejects a lone surrogate
        fields[name] = fields[name].encode(errors="replace").decode()
    return RequestLine(**fields, namespace=namespace, workload=workload, node_id=node_id)


def encode_filter(wanted: RequestFilter) -> StoredRequestFilter:
    return StoredRequestFilter(
        scopes=wanted.scopes,
        unlogged_routes=[StoredRequestFilter.Route(owner=owner, name=name) for owner, name in wanted.unlogged_routes],
        route=wanted.route,
        since_ms=wanted.since_ms,
        until_ms=wanted.until_ms,
        statuses=wanted.statuses,
        slower_than_ms=wanted.slower_than_ms,
        id=wanted.id,
    )


def decode_filter(message: StoredRequestFilter) -> RequestFilter:
    return RequestFilter(
        scopes=dict(message.scopes),
        unlogged_routes=frozenset((route.owner, route.name) for route in message.unlogged_routes),
        route=message.route,
        since_ms=message.since_ms,
        until_ms=message.until_ms,
        statuses=tuple(message.statuses),
        slower_than_ms=message.slower_than_ms,
        id=message.id,
    )
