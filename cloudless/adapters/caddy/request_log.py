"""Follow Caddy's request log across rotations and restarts of the agent. See `core.network.proxy.request_log`.

Caddy keeps the current file and one rotated file. An open file stays readable after Caddy has deleted it, so no line is
lost unless Caddy rotates the log three times between two reads. All calls block.
"""

from __future__ import annotations

import os
import stat
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from cloudless.core.network.proxy.log_digest import read_position
from cloudless.core.network.proxy.log_lines import NS_PER_MS
from cloudless.core.network.proxy.request_log import REQUEST_LOG, REQUEST_LOG_MB
from cloudless.core.network.requests.request_batch import LogPosition, LostLines

CHUNK_BYTES = 1 << 16
_ROTATION_MS = 250
"""The longest pause between two files that does not suggest a missing file. No flood fills a file that quickly."""


class Chunk(NamedTuple):
    """`is_fresh` is false for the lines that Caddy wrote before the agent started to read."""

    lines: list[bytes]
    is_fresh: bool


@dataclass(slots=True)
class _File:
    descriptor: int
    offset: int = 0
    fresh_from: int = 0

    def read_lines(self) -> list[bytes]:
        """Return the next complete lines, or none at the end of the file."""
        limit = self.fresh_from if self.offset < self.fresh_from else REQUEST_LOG_MB << 20
        data = os.pread(self.descriptor, CHUNK_BYTES, self.offset) if self.offset < limit else b""
        length = data.rfind(b"\n", 0, limit - self.offset) + 1 or data.find(b"\n") + 1
        if not length and len(data) == CHUNK_BYTES:
            length = CHUNK_BYTES  # no line of Caddy's is that long, so the file is damaged
        self.offset += length
        return data[:length].splitlines()

    def scan(self) -> Iterator[tuple[bytes, int]]:
        """Yield each line with the offset of its end, without moving in the file."""
        cursor = _File(self.descriptor)
        start = 0
        while lines := cursor.read_lines():
            for line in lines:
                start = min(start + len(line) + 1, cursor.offset)
                yield line, start


class RequestLog:
    """Returns each line once."""

    def __init__(self, proxy_dir: Path) -> None:
        self._path = proxy_dir / REQUEST_LOG
        self._files: deque[_File] = deque()
        self._is_closed = False
        self._has_gap = False
        self._checked_ms = time.time_ns() // NS_PER_MS
        self._lost: list[LostLines] = []

    def resume(self, position: LogPosition | None) -> None:
        """Open the existing files, and skip to the line after `position`. Call this before the first `read`."""
        with suppress(OSError):  # `read` reports the error
            self._open_new_files()
        for file in self._files:
            file.fresh_from = os.fstat(file.descriptor).st_size
            self._has_gap |= bool(file.fresh_from)
        with suppress(OSError):
            if position is not None and not self._skip_to_id(position.id):
                self._skip_to_time(position.time_ms)

    def read(self) -> Chunk | None:
        """Return the next lines, or None if there are none."""
        if self._is_closed:
            return None
        try:
            return self._read_chunk() or self._read_after_rotation()
        except OSError:
            self._has_gap = True
            return None

    def check_disk(self) -> None:
        """Record a loss since the previous call if the disk is full, because Caddy then discards its lines."""
        since_ms, self._checked_ms = self._checked_ms, time.time_ns() // NS_PER_MS
        try:
            disk = os.statvfs(self._path.parent)
        except OSError:
            self._has_gap = True
            return
        if not disk.f_bavail or (disk.f_files and not disk.f_favail):
            self._has_gap = True
            self._lost.append(LostLines(since_ms, self._checked_ms))

    def take_gap(self) -> bool:
        """Return whether fresh lines may have been missed since the previous call."""
        has_gap, self._has_gap = self._has_gap, False
        return has_gap

    def take_lost(self) -> list[LostLines]:
        lost, self._lost = self._lost, []
        return lost

    def close(self) -> None:
        self._is_closed = True
        while self._files:
            os.close(self._files.pop().descriptor)

    def _read_after_rotation(self) -> Chunk | None:
        self._open_new_files()
        return self._read_chunk()  # Caddy may have added lines just before it rotated the file

    def _read_chunk(self) -> Chunk | None:
        while self._files:
            file = self._files[0]
            if os.fstat(file.descriptor).st_size < file.offset:  # the file was truncated
                file.offset, file.fresh_from, self._has_gap = 0, 0, True
            is_fresh = file.offset >= file.fresh_from
            if lines := file.read_lines():
                return Chunk(lines, is_fresh)
            if len(self._files) == 1:
                break
            os.close(self._files.popleft().descriptor)
        return None

    def _open_new_files(self) -> None:
        with suppress(FileNotFoundError):  # Caddy has not created the file yet, or is rotating it
            if self._is_open(self._path.lstat()):
                return
            current = _open(self._path)
            try:
                self._open_rotated_file(current)
            finally:
                self._files.append(current)

    def _open_rotated_file(self, current: _File) -> None:
        """Open the predecessor of `current`, if Caddy has rotated the log twice or no file is open yet."""
        paths = sorted(self._path.parent.glob(f"{self._path.stem}-*{self._path.suffix}"))
        paths = [path for path in paths if not os.path.samestat(path.lstat(), os.fstat(current.descriptor))]
        if not paths or self._is_open(paths[-1].lstat()):
            return
        if not self._files:
            self._files.append(_open(paths[-1]))
            return
        previous_ms = os.fstat(self._files[-1].descriptor).st_mtime_ns // NS_PER_MS
        if paths[-1].lstat().st_mtime_ns // NS_PER_MS < previous_ms:  # the open file was deleted instead of rotated
            return
        self._files.append(rotated := _open(paths[-1]))
        first = read_position(next(rotated.scan(), (b"", 0))[0])
        if first is not None and first.time_ms - previous_ms > _ROTATION_MS:
            self._has_gap = True
            self._lost.append(LostLines(previous_ms, first.time_ms))

    def _is_open(self, status: os.stat_result) -> bool:
        return any(os.path.samestat(status, os.fstat(file.descriptor)) for file in self._files)

    def _skip_to_id(self, request_id: str) -> bool:
        field = f'"uuid":"{request_id}"'.encode()
        for index, file in enumerate(self._files if request_id else ()):
            if end := next((end for line, end in file.scan() if field in line), 0):
                for earlier in list(self._files)[:index]:
                    earlier.offset = earlier.fresh_from
                file.offset = end
                return True
        return False

    def _skip_to_time(self, time_ms: int) -> None:
        """If even the oldest line is newer, the lines before it have been deleted."""
        is_oldest = True
        for file in self._files:
            for line, end in file.scan():
                position = read_position(line)
                if position is not None and position.time_ms > time_ms:
                    self._lost += [LostLines(time_ms, position.time_ms)] if is_oldest else []
                    return
                if end > file.fresh_from:
                    return
                file.offset, is_oldest = end, is_oldest and position is None


def _open(path: Path) -> _File:
    # Caddy's user controls the directory, and could replace the file with a symlink or a FIFO.
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise OSError(f"{path} is not a regular file")
    return _File(descriptor)
