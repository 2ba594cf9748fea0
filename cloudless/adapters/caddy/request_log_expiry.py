"""Erase the expired lines of Caddy's request log, which Caddy itself rotates only when a request arrives.

The lines are overwritten with spaces, because Caddy may have the file open at its current offset. The last line keeps
its time and ID, from which a restarted agent continues. All calls block.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path

from cloudless.adapters.caddy.request_log import CHUNK_BYTES
from cloudless.core.network.proxy.log_digest import read_position
from cloudless.core.network.proxy.log_lines import NS_PER_MS
from cloudless.core.network.proxy.request_log import REQUEST_LOG

_TO_SPACES = bytes(byte if byte == ord("\n") else ord(" ") for byte in range(256))


def erase_expired_files(proxy_dir: Path, oldest_s: float) -> None:
    """Erase the files whose last line was written before `oldest_s`. Raises OSError."""
    log = proxy_dir / REQUEST_LOG
    for path in log.parent.glob(f"{log.stem}*{log.suffix}"):
        if not _is_expired(path.lstat(), oldest_s):
            continue
        # Caddy's user controls the directory, and could replace the file with a link or a FIFO.
        descriptor = os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            if _is_expired(status := os.fstat(descriptor), oldest_s):
                _erase(descriptor, status.st_size)
        finally:
            os.close(descriptor)


def _is_expired(status: os.stat_result, oldest_s: float) -> bool:
    return stat.S_ISREG(status.st_mode) and status.st_nlink == 1 and status.st_mtime < oldest_s


def _erase(descriptor: int, size: int) -> None:
    tail = os.pread(descriptor, min(size, CHUNK_BYTES), max(0, size - CHUNK_BYTES))
    last_line = b"".join(tail.splitlines(keepends=True)[-1:])
    if last_line.endswith(b" \n"):  # already erased
        return
    end = size - len(last_line)
    for offset in range(0, end, CHUNK_BYTES):
        data = os.pread(descriptor, min(CHUNK_BYTES, end - offset), offset)
        os.pwrite(descriptor, data.translate(_TO_SPACES), offset)
    position = read_position(last_line)
    kept = f'{{"ts":{position.time_ms * NS_PER_MS},"uuid":"{position.id}"}}'.encode() if position else b""
    os.pwrite(descriptor, kept + last_line[len(kept) :].translate(_TO_SPACES), end)
