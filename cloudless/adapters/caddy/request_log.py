"""Follow Caddy's request log across rotations, and count its lines. See `core.network.proxy.request_log`."""

from __future__ import annotations

import json
import os
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from pathlib import Path

from cloudless.core.network.proxy.request_log import REQUEST_LOG, REQUEST_LOG_MB

_CHUNK_BYTES = 1 << 16
_STATUS_MAX = 999
PAGES_MAX = 2000
"""The number of distinct pages and statuses that are kept for a route. The first ones serve as a sample."""


@dataclass(slots=True)
class RequestCounts:
    """The requests and server errors by route ID. `is_complete` is false if requests may be missing."""

    requests: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    is_complete: bool = True


class RequestLog:
    """Counts each request once, provided that `poll` is called at least once between two rotations."""

    def __init__(self, proxy_dir: Path) -> None:
        self._path = proxy_dir / REQUEST_LOG
        self._descriptor: int | None = None
        self._offset = 0
        self._has_polled = False
        self._counts = RequestCounts()
        self._responses: defaultdict[str, Counter[tuple[str, int]]] = defaultdict(Counter)

    def poll(self) -> None:
        """Count the new lines. This call blocks."""
        try:
            with suppress(FileNotFoundError):  # Caddy has not created the file yet, or is rotating it
                self._follow()
            self._has_polled = True
            disk = os.statvfs(self._path.parent)
            if not disk.f_bavail or (disk.f_files and not disk.f_favail):
                self._counts.is_complete = False
        except OSError:
            self._counts.is_complete = False

    def take_counts(self) -> RequestCounts:
        counts, self._counts = self._counts, RequestCounts()
        return counts

    def take_responses(self) -> dict[str, Counter[tuple[str, int]]]:
        """Return the number of responses since the previous call, by route ID and then by page and status."""
        responses, self._responses = self._responses, defaultdict(Counter)
        return responses

    def close(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)
        self._descriptor = None

    def _follow(self) -> None:
        if self._descriptor is not None:
            self._read_lines(self._descriptor)
            if os.path.samestat(self._path.lstat(), os.fstat(self._descriptor)):
                return
            self._read_lines(self._descriptor)  # Caddy may have added lines just before it rotated the file
            self.close()
        # Caddy's user controls the directory, and could replace the file with a symlink or a FIFO.
        self._descriptor = os.open(self._path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        self._offset = 0 if self._has_polled else os.fstat(self._descriptor).st_size
        if self._offset:  # the existing lines have no timestamps
            self._counts.is_complete = False
        self._read_lines(self._descriptor)

    def _read_lines(self, descriptor: int) -> None:
        size = min(os.fstat(descriptor).st_size, REQUEST_LOG_MB << 20)
        if size < self._offset:  # the file was truncated
            self._offset, self._counts.is_complete = 0, False
        while self._offset < size:
            chunk = os.pread(descriptor, _CHUNK_BYTES, self._offset)
            length = chunk.rfind(b"\n") + 1
            if not length and len(chunk) < _CHUNK_BYTES:
                return  # Caddy is still writing this line
            self._offset += length or len(chunk)
            for line, count in Counter(chunk[:length].splitlines()).items():
                self._count_line(line, count)

    def _count_line(self, line: bytes, count: int) -> None:
        try:
            entry = json.loads(line)
            if route_id := entry.get("route"):
                self._counts.requests[route_id] += count
                if entry["status"] >= HTTPStatus.INTERNAL_SERVER_ERROR:
                    self._counts.errors[route_id] += count
                responses, key = self._responses[route_id], (str(entry.get("page", "")), entry["status"])
                if (
                    isinstance(key[1], int)
                    and 0 <= key[1] <= _STATUS_MAX
                    and (key in responses or len(responses) < PAGES_MAX)
                ):
                    responses[key] += count
        except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
            self._counts.is_complete = False
