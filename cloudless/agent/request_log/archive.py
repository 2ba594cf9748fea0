"""Keep blocks of requests in a `LogArchive`, whose limits and gaps then apply to each namespace as a whole.

The methods do blocking file I/O and raise OSError. Only one method that writes may run at a time.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cloudless.adapters.host.durable_files import atomic_writer, sync_directory
from cloudless.agent.logs.archive import LogArchive
from cloudless.agent.logs.archive_format import (
    SEGMENT_BYTES,
    Gap,
    Owner,
    UnreadableSegmentError,
    decode_segment,
    encode_chunk,
    encode_segment,
)
from cloudless.agent.request_log.blocks import (
    Block,
    decode_lines,
    encode_lines,
    join_blocks,
    may_contain,
    parse_segment,
)
from cloudless.core.network.requests.request_batch import LogPosition
from cloudless.core.network.requests.request_filter import get_namespace
from cloudless.ports import LogChunk
from cloudless.settings import AgentSettings

DIRECTORY_NAME = "retained-requests"
SIZE_MAX_MB = 64
AGE_MAX_DAYS = 7
SMALL_SEGMENT_BYTES = 64 * 1024
SEGMENT_SPAN_MS = 86_400_000
"""A small segment is extended for this long, so that a quiet site needs few files and they still expire."""
_CHECKPOINT = "checkpoint.json"
_COMPRESSION_LEVEL = 6


class Checkpoint(NamedTuple):
    """All requests before `position` in Caddy's log are stored or part of a gap. The last one has `sequence`."""

    position: LogPosition | None = None
    sequence: int = 0


class Catalog(NamedTuple):
    """The segments and gaps of an archive. The segments of a namespace are in order and do not overlap."""

    segments: dict[str, list[Block]]
    gaps: dict[str, list[Gap]]

    @property
    def last_sequence(self) -> int:
        return max(map(self.get_last_sequence, self.segments), default=0)

    def get_last_sequence(self, namespace: str) -> int:
        segments = self.segments.get(namespace)
        return segments[-1].last_sequence if segments else 0


class RequestArchive:
    def __init__(self, files: LogArchive) -> None:
        self.files = files

    def read_catalog(self) -> Catalog:
        catalog = Catalog({}, {})
        for owner in self.files.list_owners():
            catalog.segments[owner.namespace], catalog.gaps[owner.namespace] = self._list_files(owner.namespace)
        return catalog

    def read_lines(self, block: Block) -> bytes:
        """Return a block's lines, and later ones if its segment has been extended. Raises UnreadableSegmentError."""
        if block.lines is not None:
            return block.lines
        try:
            content = self._get_path(block).read_bytes()
        except FileNotFoundError:
            segments, _ = self._list_files(block.namespace)
            extended = next((other for other in segments if other.first_sequence == block.first_sequence), block)
            content = self._get_path(extended).read_bytes()
        return b"".join(chunk.data for _, chunk in decode_segment(content, 0))

    def read_checkpoint(self) -> Checkpoint:
        with suppress(OSError, ValueError, TypeError, LookupError, OverflowError):
            saved = json.loads((self.files.directory / _CHECKPOINT).read_bytes())
            return Checkpoint(LogPosition(int(saved["position"][0]), str(saved["position"][1])), int(saved["sequence"]))
        return Checkpoint()

    def write_checkpoint(self, checkpoint: Checkpoint) -> None:
        self.files.create()
        with atomic_writer(self.files.directory / _CHECKPOINT) as file:
            file.write(json.dumps(checkpoint._asdict()).encode())

    def append(self, blocks: Sequence[Block], now_s: float) -> None:
        """Store consecutive blocks of one namespace. They extend its newest segment if that is small."""
        newest = self._read_extensible_segment(blocks[0])
        for group in _group_into_segments(blocks):
            self._write(join_blocks([newest, *group] if newest else group), now_s)
            if newest:
                self._get_path(newest).unlink(missing_ok=True)
            newest = None

    def add_gap(self, namespace: str, gap: Gap, now_s: float) -> None:
        self.files.add_gap(_get_owner(namespace), gap, now_s)

    def remove_routes(self, routes: Collection[tuple[str, str]]) -> None:
        """Remove the requests of these routes, each of which is an owner and a name."""
        for namespace in {get_namespace(owner) for owner, _ in routes}:
            for block in self._list_files(namespace)[0]:
                with suppress(UnreadableSegmentError, FileNotFoundError):
                    self._remove_routes_from(block, routes)

    def delete(self) -> None:
        with suppress(FileNotFoundError):
            shutil.rmtree(self.files.directory)

    def _remove_routes_from(self, block: Block, routes: Collection[tuple[str, str]]) -> None:
        lines = self.read_lines(block)
        if not any(may_contain(lines, name) for _, name in routes):
            return
        entries = decode_lines(lines)
        kept = [(sequence, request) for sequence, request in entries if (request.owner, request.route) not in routes]
        if len(kept) < len(entries):
            self._write(block._replace(lines=encode_lines(kept)), self._get_path(block).stat().st_mtime)

    def _list_files(self, namespace: str) -> tuple[list[Block], list[Gap]]:
        segments, gaps = self.files.list_files(_get_owner(namespace))
        blocks = sorted(filter(None, (parse_segment(namespace, segment) for segment in segments)))
        # A crash can leave a segment next to its extension, which has the same start and is sorted after it.
        return list({block.first_sequence: block for block in blocks}.values()), gaps

    def _read_extensible_segment(self, following: Block) -> Block | None:
        segments, _ = self._list_files(following.namespace)
        if segments and abs(following.last_ms - segments[-1].first_ms) < SEGMENT_SPAN_MS:
            with suppress(OSError, UnreadableSegmentError):
                if self._get_path(segments[-1]).stat().st_size < SMALL_SEGMENT_BYTES:
                    lines = self.read_lines(segments[-1])
                    return segments[-1]._replace(lines=lines) if len(lines) < SEGMENT_BYTES else None
        return None

    def _write(self, block: Block, now_s: float) -> None:
        chunk = encode_chunk(LogChunk("stdout", block.lines or b"", 0, block.first_ms))
        content = encode_segment(0, chunk, level=_COMPRESSION_LEVEL)
        self.files.add_segment(_get_owner(block.namespace), block.segment, content, now_s)
        # The checkpoint and the removal of an extended segment must not reach the disk before this segment.
        sync_directory(self._get_path(block).parent)

    def _get_path(self, block: Block) -> Path:
        return self.files.get_path(_get_owner(block.namespace), block.segment)


def build_request_archive(settings: AgentSettings) -> RequestArchive:
    """The settings for retained logs can lower the limits. Requests and task logs do not share their space."""
    files = LogArchive(
        settings.data_dir / DIRECTORY_NAME,
        bytes_max=min(SIZE_MAX_MB, settings.log_retention_mb) << 20,
        age_max_s=min(AGE_MAX_DAYS, settings.log_retention_days) * 86_400,
        reserve_bytes=settings.disk_reserve_mb << 20,
    )
    return RequestArchive(files)


def _get_owner(namespace: str) -> Owner:
    return Owner(namespace, "", "")


def _group_into_segments(blocks: Sequence[Block]) -> Iterator[Sequence[Block]]:
    start, size = 0, 0
    for end, block in enumerate(blocks, 1):
        size += block.size
        if size >= SEGMENT_BYTES or end == len(blocks):
            yield blocks[start:end]
            start, size = end, 0
