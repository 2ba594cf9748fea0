"""Implement AgentRequestLogService, through which coordinators search the requests that this node has stored."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from typing import Any

from cloudless.agent.logs.archive_format import AGE_LIMIT, LOW_DISK, ROTATED, SIZE_LIMIT, Gap
from cloudless.agent.request_log.blocks import DAMAGED, HOST_CRASH, RATE_LIMIT, SEQUENCES_PER_MS
from cloudless.agent.request_log.search import RequestSearch
from cloudless.agent.request_log.store import RequestStore
from cloudless.core.network.requests.omissions import GAP, NODE_LOG_OFF, UNREACHABLE
from cloudless.core.network.requests.request_filter import PAGE_SIZE_MAX
from cloudless.rpc.request_log import decode_filter, encode_request
from cloudless.rpc.v1 import agent_request_log_pb2 as pb
from cloudless.rpc.v1.request_log_pb2 import RequestOmission

SERVICE = pb.DESCRIPTOR.services_by_name["AgentRequestLogService"]
SEARCHES_MAX = 8
POLL_TIMEOUT_S = 3.0
GAPS_MAX = 20
"""If a result has more gaps, those with the same namespace and reason are merged."""
PATHS_MAX = 200


class AgentRequestLog:
    """`poll` reads Caddy's new lines into the store. `explain_log_off` returns why a proxy has no log, or ""."""

    def __init__(
        self, node_id: str, store: RequestStore, poll: Callable[[], Awaitable[None]], explain_log_off: Callable[[], str]
    ) -> None:
        self._node_id = node_id
        self._store = store
        self._poll = poll
        self._explain_log_off = explain_log_off
        self._thread = ThreadPoolExecutor(1, "request-search")
        self._searches = asyncio.Semaphore(SEARCHES_MAX)

    async def ReadStoredRequests(
        self, request: pb.ReadStoredRequestsRequest, context: Any
    ) -> pb.ReadStoredRequestsResponse:
        omissions = await self._catch_up()
        async with self._searches:
            snapshot = self._store.take_snapshot()
            search = RequestSearch(self._store.archive, self._thread, snapshot, decode_filter(request.filter))
            limit = max(1, min(request.limit, PAGE_SIZE_MAX + 1))
            page = await search.read_page(request.sequence, limit, backward=request.backward)
        passed_ms = 0 if request.backward else request.sequence // SEQUENCES_PER_MS
        # Expiry is worth a notice only if the caller has asked for a time or for a certain request.
        omitted_reason = "" if request.filter.since_ms or request.filter.until_ms or request.filter.id else AGE_LIMIT
        gaps = [(name, gap) for name, gap in search.gaps if gap.last_ms > passed_ms and gap.reason != omitted_reason]
        return pb.ReadStoredRequestsResponse(
            requests=[encode_request(logged, self._node_id) for _, logged in page],
            sequences=[sequence for sequence, _ in page],
            last_sequence=snapshot.last_sequence,
            omissions=omissions + self._describe_gaps(gaps),
        )

    async def SumPathTimes(self, request: pb.SumPathTimesRequest, context: Any) -> pb.SumPathTimesResponse:
        omissions = await self._catch_up()
        async with self._searches:
            snapshot = self._store.take_snapshot()
            search = RequestSearch(self._store.archive, self._thread, snapshot, decode_filter(request.filter))
            times = await search.sum_path_times()
        paths = [pb.SumPathTimesResponse.Path(**total._asdict()) for total in times.list_largest(PATHS_MAX)]
        return pb.SumPathTimesResponse(paths=paths, omissions=omissions + self._describe_gaps(search.gaps))

    async def _catch_up(self) -> list[RequestOmission]:
        """Read the proxy's newest lines. Return the reason if the store may still lack some."""
        try:
            await asyncio.wait_for(self._poll(), POLL_TIMEOUT_S)
        except TimeoutError:
            message = f"recent requests on node {self._node_id} may be missing: its agent has not read them yet"
            return [RequestOmission(kind=UNREACHABLE, node_id=self._node_id, message=message)]
        if not (reason := self._explain_log_off()):
            return []
        message = f"the proxy on node {self._node_id} is not logging requests, because {reason}"
        return [RequestOmission(kind=NODE_LOG_OFF, node_id=self._node_id, message=message)]

    def _describe_gaps(self, gaps: list[tuple[str, Gap]]) -> list[RequestOmission]:
        return [self._describe_gap(*item) for item in (gaps if len(gaps) <= GAPS_MAX else _merge_gaps(gaps))]

    def _describe_gap(self, namespace: str, gap: Gap) -> RequestOmission:
        files = self._store.archive.files
        explanation = {
            SIZE_LIMIT: f"the node keeps at most {files.bytes_max >> 20} MiB of requests",
            AGE_LIMIT: f"the node keeps requests for {files.age_max_s / 86_400:g} days",
            LOW_DISK: "the node was low on disk space",
            ROTATED: "the agent could not read them from the proxy's log in time",
            RATE_LIMIT: "they arrived faster than the node stores them",
            HOST_CRASH: "the host crashed or lost power",
            DAMAGED: f"a file in {files.directory} is damaged",
        }.get(gap.reason, "the agent could not write them to its disk")
        first, last = _format_time(gap.first_ms), _format_time(gap.last_ms)
        return RequestOmission(
            kind=GAP,
            node_id=self._node_id,
            namespace=namespace,
            first_ms=gap.first_ms,
            last_ms=gap.last_ms,
            reason=gap.reason,
            message=f"requests of {namespace} from {first} to {last} may be missing on node {self._node_id}, "
            f"because {explanation}",
        )


def _merge_gaps(gaps: Iterable[tuple[str, Gap]]) -> list[tuple[str, Gap]]:
    merged: dict[tuple[str, str], Gap] = {}
    for namespace, gap in gaps:
        merged[namespace, gap.reason] = merged.get((namespace, gap.reason), gap).merge(gap)
    return [(namespace, gap) for (namespace, _), gap in merged.items()]


def _format_time(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(time_ms / 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
