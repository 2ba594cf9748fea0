"""Read and follow the requests that the proxies have logged."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence

from cloudless.client.progress import report, warn
from cloudless.client.transport import cancellation
from cloudless.client.transport.rpc_catalog import LIST_REQUESTS
from cloudless.client.transport.sync_client import Client
from cloudless.core.network.requests.omissions import UNREACHABLE
from cloudless.core.network.requests.request_filter import PAGE_SIZE_MAX
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import AgentUnreachable, CloudlessError
from cloudless.rpc.v1.request_log_pb2 import ListRequestsRequest, ListRequestsResponse, RequestLine

POLL_INTERVAL_S = 1.0
DELIVERY_S = 10.0
"""How long following continues after the end of the range, because agents read their proxy's log periodically."""
FAILING_S_MAX = 60.0
_GAP_PERIOD_MS = 3_600_000
"""Gaps that start in the same period are reported once, because a lasting gap has a new start after each write."""


def build_query(
    namespace: str,
    workloads: Sequence[str] = (),
    *,
    statuses: Sequence[str] = (),
    slower_than_ms: float = 0,
    id: str = "",
) -> ListRequestsRequest:
    """Select requests. An empty `namespace` selects all that the caller may read, and no `workloads` selects all."""
    return ListRequestsRequest(
        namespace=namespace,
        all_namespaces=not namespace,
        workloads=workloads,
        statuses=statuses,
        slower_than_ms=slower_than_ms,
        id=id,
    )


class RequestFeed:
    """The requests that match the filters in `query`. Each omission is one warning, unless the given ID is found.

    After `read`, `count` is the number of requests, and `is_cut` is true if `tail` has omitted older ones.
    """

    def __init__(self, client: Client, query: ListRequestsRequest) -> None:
        self._client = client
        self._query = query
        self._reported: set[tuple[str | int, ...]] = set()
        self._unreachable: set[str] = set()
        self._has_found_id = False
        self.count = 0
        self.is_cut = False

    def read(self, *, tail: int, follow: bool) -> Iterator[Sequence[RequestLine]]:
        """Yield the last `tail` requests, or all for -1, in batches and oldest first. A batch may be empty."""
        page = self._read_tail(tail) if tail >= 0 else self._read_page()
        while True:
            self.count += len(page.requests)
            yield page.requests
            if follow and (page.has_more or not self._has_ended()):
                page = self._poll(page)
            elif page.has_more and tail < 0:
                page = self._read_page(page.next_cursor)
            else:
                return

    def require_complete(self) -> None:
        """Raise AgentUnreachable if a proxy could not be read, unless the request with the given ID was found."""
        if self._unreachable and not self._has_found_id:
            raise AgentUnreachable(
                f"the result is incomplete, because the requests on {', '.join(sorted(self._unreachable))} are missing",
                hint="each node stores its own requests; try again when `cloudless node list` shows it as online",
            )

    def _has_ended(self) -> bool:
        return 0 < self._query.until_ms < (time.time() - DELIVERY_S) * 1000

    def _read_tail(self, count: int) -> ListRequestsResponse:
        """Return the newest page, extended with older requests until it has `count` of them."""
        newest = page = self._read_page(limit=max(1, count), tail=True)
        requests = list(page.requests)
        while len(requests) < count and page.older_cursor:
            page = self._read_page(page.older_cursor, limit=count - len(requests))
            requests[:0] = page.requests
        self.is_cut = bool(page.older_cursor)
        return ListRequestsResponse(requests=requests if count else [], next_cursor=newest.next_cursor)

    def _poll(self, previous: ListRequestsResponse) -> ListRequestsResponse:
        if not previous.has_more:
            cancellation.sleep(POLL_INTERVAL_S)
        self._unreachable.clear()  # The cursor keeps the position of a node until it responds again.
        deadline_s = time.monotonic() + FAILING_S_MAX
        while True:
            try:
                return self._read_page(previous.next_cursor)
            except CloudlessError as error:
                if not error.retryable or time.monotonic() > deadline_s:
                    raise
                report(f"the request log is unavailable, retrying: {error.message}")
            cancellation.sleep(POLL_INTERVAL_S)

    def _read_page(self, cursor: str = "", *, limit: int = PAGE_SIZE_MAX, tail: bool = False) -> ListRequestsResponse:
        request = ListRequestsRequest(cursor=cursor, limit=min(limit, PAGE_SIZE_MAX), tail=tail)
        request.MergeFrom(self._query)
        page = self._client.call(LIST_REQUESTS, request)
        self._has_found_id |= bool(self._query.id and page.requests)
        if not self._has_found_id:
            self._report_omissions(page)
        return page

    def _report_omissions(self, page: ListRequestsResponse) -> None:
        for omission in page.omissions:
            if omission.kind == UNREACHABLE:
                self._unreachable.add(omission.node_id)
            period = omission.first_ms // _GAP_PERIOD_MS
            key = omission.kind, omission.node_id, omission.namespace, omission.route, omission.reason, period
            if key not in self._reported:
                self._reported.add(key)
                warn(escape_controls(omission.message))
