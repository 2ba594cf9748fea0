"""Measure the free space and the fsync latency of a disk.

The latency probe imitates etcd's write-ahead log: it makes small appends in the data directory and calls fdatasync
after each one. The number of writes and the total time are limited. The probe runs in a separate thread, and a hung
disk blocks it for only one write.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import time
from dataclasses import dataclass
from pathlib import Path

PROBE_WRITES = 24
PROBE_BYTES = 4_096
PROBE_S = 0.6


@dataclass(frozen=True, slots=True)
class DiskSpace:
    """The capacity of a file system, and the free space that is available to unprivileged users.

    `root_free_bytes` includes the space that only root may use, which is 5% of an ext4 file system by default.
    """

    free_bytes: int
    total_bytes: int
    free_inodes: int
    total_inodes: int
    root_free_bytes: int = 0


@dataclass(frozen=True, slots=True)
class FsyncTimes:
    """The latency of synchronous disk writes in milliseconds.

    With so few samples, `worst_ms` approximates the 99th percentile.
    """

    median_ms: float
    worst_ms: float
    writes: int


def measure_space(path: Path) -> DiskSpace:
    """Return the free space on the file system that contains `path`. If `path` does not exist, its nearest existing
    parent is used. Raises OSError.
    """
    while not path.exists() and path != path.parent:
        path = path.parent
    status = os.statvfs(path)
    return DiskSpace(
        free_bytes=status.f_bavail * status.f_frsize,
        total_bytes=status.f_blocks * status.f_frsize,
        free_inodes=status.f_favail,
        total_inodes=status.f_files,
        root_free_bytes=status.f_bfree * status.f_frsize,
    )


def measure_fsync(directory: Path, writes: int = PROBE_WRITES, budget_s: float = PROBE_S) -> FsyncTimes:
    """Measure the fsync latency with a temporary file in `directory`.

    Stop after `writes` writes or `budget_s` seconds, and remove the file. Raises OSError.
    """
    path = directory / f".fsync-probe.{secrets.token_hex(4)}"
    handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        times_ms: list[float] = []
        content, deadline_s = bytes(PROBE_BYTES), time.monotonic() + budget_s
        os.write(handle, content)
        os.fsync(handle)  # not measured, because the first sync also creates the file
        while len(times_ms) < writes and (not times_ms or time.monotonic() < deadline_s):
            started_s = time.monotonic()
            os.write(handle, content)
            os.fdatasync(handle)
            times_ms.append(1000 * (time.monotonic() - started_s))
    finally:
        os.close(handle)
        with contextlib.suppress(OSError):
            path.unlink()
    times_ms.sort()
    return FsyncTimes(times_ms[len(times_ms) // 2], times_ms[-1], len(times_ms))
