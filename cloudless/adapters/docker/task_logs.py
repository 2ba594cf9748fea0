"""Read the output of an attempt from Docker's log stream, in chunks of bounded size.

Each frame belongs to either stdout or stderr. If timestamps are requested, each frame starts with a timestamp.
"""

from __future__ import annotations

import os
import struct
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from cloudless.adapters.docker.container_config import LABEL_TTY
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.response_stream import request_stream
from cloudless.ports import LogChunk, LogQuery

CHUNK_BYTES_MAX = 64 * 1024
BATCH_CHUNKS_MAX = 256
_HEADER = struct.Struct(">BxxxL")
_STREAMS = {1: "stdout", 2: "stderr"}


class LogRange(NamedTuple):
    """The part of a container's log that belongs to one attempt. 0 means that the range is open at that end."""

    since_ms: int = 0
    until_ms: int = 0


async def read_log(
    engine: Engine, row: Mapping[str, Any], attempt: int, part: LogRange, query: LogQuery
) -> AsyncGenerator[LogChunk, None]:
    """Yield the output of one attempt of a listed container. Raises EngineUnavailableError or EngineApiError."""
    query = replace(query, since_ms=max(query.since_ms, part.since_ms), follow=query.follow and not part.until_ms)
    tail: deque[LogChunk] | None = None
    if part.until_ms and query.tail_lines >= 0:  # Docker would count the lines from the end of the whole log.
        tail = deque(maxlen=query.tail_lines)
        query = replace(query, tail_lines=-1, timestamps=True)  # Timestamps divide a terminal's output into lines.
    async with engine.stream(
        lambda client: request_logs(client, row["Id"], query, part.until_ms),
        partial(read_batches, attempt=attempt, query=query, has_tty=LABEL_TTY in row["Labels"]),
    ) as batches:
        async for batch in batches:
            if tail is not None:
                tail.extend(batch)
                continue
            for chunk in batch:
                yield chunk
    for chunk in tail or ():
        yield chunk


def has_torn_log(details: Mapping[str, Any]) -> bool:
    """Return whether a power cut has left a partial entry in a stopped container's log. Docker cannot read past it."""
    try:
        with Path(details.get("LogPath") or "").open("rb") as log:
            log.seek(-1, os.SEEK_END)
            return log.read() != b"\n"
    except OSError:  # The log is empty, or only the engine can access it.
        return False


def request_logs(client: Any, container_id: str, query: LogQuery, until_ms: int = 0) -> Any:
    """Request a container's logs from Docker and return the streaming response. In follow mode, the response stays
    open.
    """
    return request_stream(
        client,
        "GET",
        f"/containers/{container_id}/logs",
        params={
            "stdout": 1,
            "stderr": 1,
            "follow": int(query.follow),
            "tail": "all" if query.tail_lines < 0 else str(query.tail_lines),
            "since": f"{query.since_ms / 1000:.3f}" if query.since_ms else "0",
            "until": f"{until_ms / 1000:.3f}" if until_ms else "0",
            "timestamps": int(query.timestamps),
        },
        # A followed task may print nothing for days, but the engine must send existing logs promptly.
        idle_timeout_s=None if query.follow else client.timeout,
    )


def read_batches(response: Any, attempt: int, query: LogQuery, *, has_tty: bool) -> Iterator[list[LogChunk]]:
    """Yield the chunks of a log response in batches, because passing each line to the event loop is slow.

    In follow mode, each chunk is yielded immediately.
    """
    batch: list[LogChunk] = []
    size = 0
    if has_tty:
        chunks = read_terminal(response, attempt, timestamps=query.timestamps)
    else:
        chunks = read_frames(response, attempt, timestamps=query.timestamps, buffered=not query.follow)
    for chunk in chunks:
        batch.append(chunk)
        size += len(chunk.data)
        if query.follow or size >= CHUNK_BYTES_MAX or len(batch) >= BATCH_CHUNKS_MAX:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def read_frames(response: Any, attempt: int, *, timestamps: bool = False, buffered: bool = False) -> Iterator[LogChunk]:
    """Yield the log chunks in a multiplexed Docker log response.

    Iteration stops if the connection is interrupted. The remaining logs are not lost and can be requested again.
    Reading is much faster if `buffered` is set, but a chunk is then delayed until more output follows.
    """
    read = _ReadBuffer(response.raw.read).read if buffered else response.raw.read
    while len(header := read(_HEADER.size)) == _HEADER.size:
        number, remaining = _HEADER.unpack(header)
        at_ms, has_time = 0, timestamps
        while remaining:
            data = read(min(remaining, CHUNK_BYTES_MAX))
            if not data:
                return
            remaining -= len(data)
            if has_time:
                time, _, data = data.partition(b" ")
                at_ms, has_time = _to_ms(time), False
            if data:
                yield LogChunk(_STREAMS.get(number, "stdout"), data, attempt, at_ms)


class _ReadBuffer:
    """Serves small reads from large reads of a response."""

    def __init__(self, read: Callable[[int], bytes]) -> None:
        self._read = read
        self._data = b""
        self._position = 0

    def read(self, size: int) -> bytes:
        while len(self._data) - self._position < size and (block := self._read(CHUNK_BYTES_MAX)):
            self._data, self._position = self._data[self._position :] + block, 0
        data = self._data[self._position : self._position + size]
        self._position += len(data)
        return data


def read_terminal(response: Any, attempt: int, *, timestamps: bool = False) -> Iterator[LogChunk]:
    """Yield the log chunks of a container with a TTY.

    Such output has no frames. If timestamps are requested, each line starts with a timestamp.
    """
    partial_line = b""
    for data in response.iter_content(None):
        if not timestamps:
            yield from (LogChunk("stdout", data[at : at + CHUNK_BYTES_MAX], attempt) for at in _chunk_offsets(data))
            continue
        *lines, partial_line = (partial_line + data).split(b"\n")
        if len(partial_line) > CHUNK_BYTES_MAX:
            lines, partial_line = [*lines, partial_line], b""
        for line in lines:
            time, _, text = line.partition(b" ")
            yield LogChunk("stdout", text + b"\n", attempt, _to_ms(time))
    if partial_line:
        time, _, text = partial_line.partition(b" ")
        yield LogChunk("stdout", text, attempt, _to_ms(time))


def _chunk_offsets(data: bytes) -> range:
    return range(0, len(data), CHUNK_BYTES_MAX)


def _to_ms(time: bytes) -> int:
    # Truncate the nanoseconds, because Python supports only microseconds.
    text = time.decode("ascii", "replace").removesuffix("Z")
    try:
        return round(datetime.fromisoformat(text[:26] + "+00:00").timestamp() * 1000)
    except ValueError:
        return 0
