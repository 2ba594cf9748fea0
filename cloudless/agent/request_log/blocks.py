"""Encode requests as lines, and describe the blocks of lines in memory and the segments on disk.

A line is a JSON array: the difference between the sequence number and the time in microseconds, followed by the fields
of `LoggedRequest`. Readers ignore additional fields. A segment of the log archive has one chunk of lines, and its range
of sequence numbers takes the place of the task ID in its name.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import NamedTuple

from cloudless.agent.logs.archive_format import Segment, UnreadableSegmentError
from cloudless.core.network.requests.logged_request import LoggedRequest

SEQUENCES_PER_MS = 1000
RATE_LIMIT, DAMAGED, HOST_CRASH = "rate", "damaged", "crash"
"""The reasons for a gap that only requests have."""
_SEQUENCE_RANGE = re.compile(r"([0-9]+)-([0-9]+)")
_FIELDS_END = 1 + len(LoggedRequest._fields)
_encode_json = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode

Entry = tuple[int, LoggedRequest]
"""A sequence number and its request."""


class Block(NamedTuple):
    """Consecutive requests of one namespace. `lines` is None if they are in a segment on disk."""

    namespace: str
    first_sequence: int
    last_sequence: int
    first_ms: int
    last_ms: int
    lines: bytes | None = None

    @property
    def segment(self) -> Segment:
        return Segment(f"{self.first_sequence}-{self.last_sequence}", 0, 1, self.first_ms, self.last_ms, True)

    @property
    def size(self) -> int:
        return len(self.lines or b"")


def build_block(namespace: str, entries: Sequence[Entry]) -> Block:
    times_ms = [request.time_ms for _, request in entries]
    return Block(namespace, entries[0][0], entries[-1][0], min(times_ms), max(times_ms), encode_lines(entries))


def join_blocks(blocks: Sequence[Block]) -> Block:
    return blocks[0]._replace(
        last_sequence=blocks[-1].last_sequence,
        first_ms=min(block.first_ms for block in blocks),
        last_ms=max(block.last_ms for block in blocks),
        lines=b"".join(block.lines or b"" for block in blocks),
    )


def parse_segment(namespace: str, segment: Segment) -> Block | None:
    match = _SEQUENCE_RANGE.fullmatch(segment.task_id)
    return Block(namespace, int(match[1]), int(match[2]), segment.first_ms, segment.last_ms) if match else None


def encode_lines(entries: Sequence[Entry]) -> bytes:
    rows = ((sequence - request.time_ms * SEQUENCES_PER_MS, *request) for sequence, request in entries)
    return "".join(f"{_encode_json(row)}\n" for row in rows).encode()


def decode_lines(lines: bytes) -> list[Entry]:
    """Raises UnreadableSegmentError. Each `cause` is a plain string, which can also be one of a newer version."""
    try:
        rows = json.loads(b"[" + lines.rstrip().replace(b"\n", b",") + b"]")
        return [(row[0] + row[1] * SEQUENCES_PER_MS, LoggedRequest._make(row[1:_FIELDS_END])) for row in rows]
    except (ValueError, TypeError, LookupError) as error:
        raise UnreadableSegmentError("is corrupt") from error


def may_contain(lines: bytes, prefix: str) -> bool:
    """Return whether a text field may start with the prefix. This is much faster than decoding the lines."""
    return _encode_json(prefix)[:-1].encode() in lines
