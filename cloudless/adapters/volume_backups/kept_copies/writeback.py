"""Write a copy to the disk while it is being made, and make it durable without flushing other programs' files.

Dirty pages are limited to a few windows. They would otherwise delay the `fsync` calls of databases, and displace the
page cache of a small server.
"""

from __future__ import annotations

import ctypes
import os
import stat
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path

from cloudless.adapters.volume_backups.file_sync import ContentSync
from cloudless.adapters.volume_backups.timestamp_trust import has_changed_before

WINDOW_BYTES = 16 << 20
PENDING_BYTES_MAX = 4 * WINDOW_BYTES
FLUSH_THREADS = 16
"""Concurrent `fsync` calls share their journal commits and cache flushes."""
_WRITE, _WRITE_AND_WAIT = 2, 7
_LIBC = ctypes.CDLL(None, use_errno=True)
_LIBC.sync_file_range.argtypes = ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint


def write_back(fd: int, end: int = 0, *, wait: bool) -> None:
    """Write a file's dirty pages up to the offset `end`, or all of them. This alone does not make them durable."""
    if _LIBC.sync_file_range(fd, 0, end, _WRITE_AND_WAIT if wait else _WRITE):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


class EagerContentSync(ContentSync):
    """Starts the writeback immediately. A file that the next pass reads again stays in the page cache."""

    def sync(self, source_fd: int, copy_fd: int, status: os.stat_result, is_trusted: bool) -> None:
        os.posix_fadvise(source_fd, 0, 0, os.POSIX_FADV_NOREUSE)
        super().sync(source_fd, copy_fd, status, is_trusted)

    def _run_writes(self, offsets: Iterator[int], copy_fd: int, is_trusted: bool) -> None:
        window_start = 0
        for offset in offsets:
            if offset - window_start < WINDOW_BYTES:
                continue
            window_start = offset
            write_back(copy_fd, wait=False)
            if (end := offset - PENDING_BYTES_MAX) > 0:
                write_back(copy_fd, end, wait=True)
                if is_trusted:
                    os.posix_fadvise(copy_fd, 0, end, os.POSIX_FADV_DONTNEED)
        write_back(copy_fd, wait=False)


def list_changed(directory: Path | str, since_ns: int) -> Iterator[str]:
    """Yield the files and directories in a private tree that may have changed since a reading of the coarse clock."""
    with os.scandir(directory) as entries:
        for entry in entries:
            status = entry.stat(follow_symlinks=False)
            is_directory = stat.S_ISDIR(status.st_mode)
            if is_directory:
                yield from list_changed(entry.path, since_ns)
            if (is_directory or stat.S_ISREG(status.st_mode)) and not has_changed_before(status, since_ns):
                yield entry.path


def flush_files(paths: Sequence[str]) -> None:
    """Raises OSError."""
    errors: list[OSError] = []
    shares = [paths[start::FLUSH_THREADS] for start in range(min(FLUSH_THREADS, len(paths)))]
    threads = [threading.Thread(target=_flush_share, args=(share, errors)) for share in shares]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]


def _flush_share(paths: Sequence[str], errors: list[OSError]) -> None:
    try:
        for path in paths:
            fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)
            try:
                os.fsync(fd)
            finally:
                os.close(fd)
    except OSError as error:
        errors.append(error)
