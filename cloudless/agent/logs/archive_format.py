"""The file names and the file format of a node's log archive.

::

    <data directory>/retained-logs/<namespace>+<workload>+<workload uid>/
        <task>+<attempt>+<index>+<first ms>+<last ms>+<more|end>.gz                a segment of an attempt's output
        <task>+<first attempt>+<last attempt>+<first ms>+<last ms>+<reason>.gap    an empty file that records a gap

Everything that is needed to select or remove a file is part of its name. The archive therefore needs no index, the time
range of a corrupt segment is still known, and a gap can be recorded on a disk without free blocks.

A segment is a gzip file. Its first line is a JSON header with the format version. Each chunk of output follows as a
line `<ms> <stream> <length>` and that number of bytes.
"""

from __future__ import annotations

import json
import re
import zlib
from collections.abc import Iterator
from typing import NamedTuple

from cloudless.core.model import TaskDesired
from cloudless.ports import LogChunk

FORMAT = 1
SEGMENT_BYTES = 512 * 1024
"""A segment is written once it has this much uncompressed data."""
DECOMPRESSED_BYTES_MAX = 8 * SEGMENT_BYTES

SIZE_LIMIT, AGE_LIMIT, LOW_DISK, COPY_FAILED, ROTATED = "size", "age", "disk", "failed", "rotated"
"""The reasons for a gap."""

_GZIP = 31
_NAME = r"[A-Za-z0-9._-]*"
_NUMBERS = r"\+([0-9]{1,14})" * 4
_OWNER = re.compile(rf"({_NAME})\+({_NAME})\+({_NAME})")
_SEGMENT = re.compile(rf"({_NAME}){_NUMBERS}\+(more|end)\.gz")
_GAP = re.compile(rf"({_NAME}){_NUMBERS}\+([a-z]+)\.gap")
_CHUNK = re.compile(rb"([0-9]{1,14}) (stdout|stderr) ([0-9]{1,9})\n")


class Owner(NamedTuple):
    """The workload that a log belongs to. `uid` distinguishes it from other workloads that had the same name."""

    namespace: str
    workload: str
    uid: str

    @classmethod
    def of(cls, task: TaskDesired) -> Owner:
        return cls(task.namespace, task.workload, task.workload_uid)

    @property
    def name(self) -> str:
        return "+".join(self)


class Segment(NamedTuple):
    """A part of the output of one attempt. `number` starts at 0, and `is_last` marks the end of the attempt."""

    task_id: str
    attempt: int
    number: int
    first_ms: int
    last_ms: int
    is_last: bool

    @property
    def name(self) -> str:
        return "+".join(map(str, self[:5])) + ("+end.gz" if self.is_last else "+more.gz")


class Gap(NamedTuple):
    """A time range in which some output was not retained. An empty `task_id` refers to any task of the workload."""

    task_id: str
    first_attempt: int
    last_attempt: int
    first_ms: int
    last_ms: int
    reason: str

    @property
    def name(self) -> str:
        return "+".join(map(str, self)) + ".gap"

    def merge(self, other: Gap) -> Gap:
        return self._replace(
            first_attempt=min(self.first_attempt, other.first_attempt),
            last_attempt=max(self.last_attempt, other.last_attempt),
            first_ms=min(self.first_ms, other.first_ms),
            last_ms=max(self.last_ms, other.last_ms),
        )


class UnreadableSegmentError(Exception):
    """The rest of a segment cannot be read. The message completes the sentence "the file …"."""


def parse_owner(name: str) -> Owner | None:
    match = _OWNER.fullmatch(name)
    return Owner(*match.groups()) if match else None


def parse_file_name(name: str) -> Segment | Gap | None:
    """Return the segment or gap that a file name describes, or None if the file does not belong to the archive."""
    if match := _SEGMENT.fullmatch(name):
        return Segment(match[1], int(match[2]), int(match[3]), int(match[4]), int(match[5]), match[6] == "end")
    if match := _GAP.fullmatch(name):
        return Gap(match[1], int(match[2]), int(match[3]), int(match[4]), int(match[5]), match[6])
    return None


def encode_chunk(chunk: LogChunk) -> bytes:
    return f"{chunk.at_ms} {chunk.stream} {len(chunk.data)}\n".encode() + chunk.data


def encode_segment(slot: int, chunks: bytes | bytearray, *, level: int = 1) -> bytes:
    """Return the content of a segment file. `chunks` is the concatenated result of `encode_chunk`."""
    compressor = zlib.compressobj(level, wbits=_GZIP)
    header = json.dumps({"format": FORMAT, "slot": slot}).encode() + b"\n"
    return compressor.compress(header) + compressor.compress(chunks) + compressor.flush()


def decode_segment(content: bytes, attempt: int) -> Iterator[tuple[int, LogChunk]]:
    """Yield the task's slot with each chunk of a segment file. Raises UnreadableSegmentError.

    A truncated file yields its complete chunks before the error. A file with a wrong checksum yields nothing.
    """
    decompressor = zlib.decompressobj(_GZIP)
    try:
        text = decompressor.decompress(content, DECOMPRESSED_BYTES_MAX)
    except zlib.error as error:
        raise UnreadableSegmentError("is corrupt") from error
    position = text.find(b"\n") + 1
    if position:
        slot = _read_slot(text[:position])
        while (match := _CHUNK.match(text, position)) and (end := match.end() + int(match[3])) <= len(text):
            yield slot, LogChunk(match[2].decode(), text[match.end() : end], attempt, int(match[1]))
            position = end
    if not decompressor.eof:
        raise UnreadableSegmentError("is truncated")
    if not position or position < len(text):
        raise UnreadableSegmentError("is corrupt")


def _read_slot(header_line: bytes) -> int:
    try:
        header = json.loads(header_line)
        if header["format"] != FORMAT:
            raise UnreadableSegmentError(f"has format {int(header['format'])}, which this agent version cannot read")
        return int(header["slot"])
    except (ValueError, KeyError, TypeError) as error:
        raise UnreadableSegmentError("is corrupt") from error
