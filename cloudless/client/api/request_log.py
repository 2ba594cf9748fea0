"""The public type for a request that a proxy has logged."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from cloudless.client.api.timestamps import to_datetime
from cloudless.client.operations.network.request_log import RequestFeed
from cloudless.rpc.v1.request_log_pb2 import RequestLine


@dataclass(frozen=True, slots=True, kw_only=True)
class HttpRequest:
    """A request that has ended. A visitor chooses `method` and `path`, so escape them before you display them.

    Attributes:
        id: The ID that the proxy gave the request.
        time: The time at which the request ended.
        namespace: The namespace of the workload.
        workload: The name of the workload that declares the route.
        route: The first host name and the path of the route.
        method: The HTTP method.
        path: The path without its query. Segments that look like tokens are masked.
        status: The status code of the response.
        duration: The seconds from the arrival of the request to its end, including `held`.
        held: The seconds that the request waited for a ready task.
        task_id: The task that received the request, or "".
        cause: The cause of a proxy error, such as `no-task`, or "".
        client: The client's address if the route logs addresses, or "".
        node_id: The node whose proxy received the request.
    """

    id: str
    time: datetime
    namespace: str
    workload: str
    route: str
    method: str
    path: str
    status: int
    duration: float
    held: float
    task_id: str
    cause: str
    client: str
    node_id: str


def read_requests(feed: RequestFeed, *, tail: int | None, follow: bool) -> Iterator[HttpRequest]:
    for lines in feed.read(tail=-1 if tail is None else tail, follow=follow):
        yield from map(_to_request, lines)
    feed.require_complete()


def _to_request(line: RequestLine) -> HttpRequest:
    return HttpRequest(
        id=line.id,
        time=to_datetime(line.time_ms),
        namespace=line.namespace,
        workload=line.workload,
        route=line.route,
        method=line.method,
        path=line.path,
        status=line.status,
        duration=line.duration_ms / 1000,
        held=line.held_ms / 1000,
        task_id=line.task_id,
        cause=line.cause,
        client=line.client,
        node_id=line.node_id,
    )
