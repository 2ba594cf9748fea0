"""Merge the responses of the nodes into one page, and compute the cursors that continue it.

A cursor has a sequence number for each node. A page takes the first requests of each node, so paging neither repeats
nor skips a request, even if clocks differ or a node is unreachable for a while.
"""

from __future__ import annotations

import base64
import heapq
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import islice

from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1.agent_request_log_pb2 import (
    ReadStoredRequestsRequest,
    ReadStoredRequestsResponse,
    StoredRequestFilter,
)
from cloudless.rpc.v1.request_log_pb2 import ListRequestsResponse

_INT64_END = 1 << 63


@dataclass(frozen=True, slots=True)
class Cursor:
    """A node without a sequence number has not responded yet, and starts at `start_ms` unless that is 0."""

    backward: bool = False
    start_ms: int = 0
    sequences: Mapping[str, int] = field(default_factory=dict)

    def encode(self) -> str:
        text = json.dumps([self.backward, self.start_ms, self.sequences], separators=(",", ":"))
        return base64.urlsafe_b64encode(text.encode()).decode().rstrip("=")

    @classmethod
    def decode(cls, text: str) -> Cursor:
        try:
            backward, start_ms, sequences = json.loads(base64.urlsafe_b64decode(text + "=="))
            if all(isinstance(number, int) and 0 <= number < _INT64_END for number in (start_ms, *sequences.values())):
                return cls(bool(backward), start_ms, sequences)
        except (ValueError, TypeError, AttributeError, RecursionError):
            pass
        raise InvalidSpec([FieldViolation("cursor", "must be the next_cursor or older_cursor of an earlier response")])

    def build_query(self, node_id: str, wanted: StoredRequestFilter, limit: int) -> ReadStoredRequestsRequest:
        """The query asks for one more request than the page has, which shows whether there are more."""
        sequence = self.sequences.get(node_id, 0)
        query = ReadStoredRequestsRequest(filter=wanted, limit=limit + 1, backward=self.backward, sequence=sequence)
        if node_id not in self.sequences and self.start_ms:
            if self.backward:
                query.filter.until_ms = min(wanted.until_ms or self.start_ms, self.start_ms)
            else:
                query.filter.since_ms = max(wanted.since_ms, self.start_ms)
        return query


def merge_page(cursor: Cursor, responses: Mapping[str, ReadStoredRequestsResponse], limit: int) -> ListRequestsResponse:
    """Return the page with the cursor that continues in the same direction."""
    sources = [
        [(line, node_id, sequence) for line, sequence in zip(response.requests, response.sequences, strict=True)]
        for node_id, response in sorted(responses.items())
    ]
    taken = list(islice(heapq.merge(*sources, key=lambda item: item[0].time_ms, reverse=cursor.backward), limit))
    lines = [line for line, _, _ in taken]
    has_more = len(taken) < sum(map(len, sources))
    last_taken = {node_id: sequence for _, node_id, sequence in taken}
    sequences = dict(cursor.sequences)
    for node_id, response in responses.items():
        sequences[node_id] = _advance(cursor, node_id, response, last_taken.get(node_id))
    if cursor.backward:
        older = Cursor(True, lines[-1].time_ms, sequences).encode() if has_more else ""
        return ListRequestsResponse(requests=lines[::-1], older_cursor=older)
    following = Cursor(False, cursor.start_ms, sequences)
    return ListRequestsResponse(requests=lines, next_cursor=following.encode(), has_more=has_more)


def build_end_cursor(responses: Mapping[str, ReadStoredRequestsResponse], now_ms: int) -> Cursor:
    """Return the cursor of the requests that the nodes did not have yet when they responded."""
    return Cursor(False, now_ms, {node_id: response.last_sequence for node_id, response in responses.items()})


def _advance(cursor: Cursor, node_id: str, response: ReadStoredRequestsResponse, last_taken: int | None) -> int:
    """Return the position just before the node's first match that is not in the page."""
    sign = -1 if cursor.backward else 1
    for sequence in response.sequences:
        if last_taken is None or sign * sequence > sign * last_taken:
            return sequence - sign
    # A restarted agent may not have read its way back to the cursor yet.
    return 1 if cursor.backward else max(response.last_sequence, cursor.sequences.get(node_id, 0))
