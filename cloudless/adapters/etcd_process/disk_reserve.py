"""Allocate disk space for etcd in advance, so that the commands that free a full disk still work.

etcd preallocates its write-ahead log, but its database is a sparse file, and it exits if a write to that file fails.
The database therefore gets blocks beyond its content, which no other program can take. A start needs a new log file.
For that, a reserve file is deleted at the last moment, because the program that filled the disk may still be writing.

Nothing here raises an error. On a copy-on-write file system such as Btrfs or ZFS, only the reserve file has an effect.
"""

from __future__ import annotations

import ctypes
import os
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.host.disk_stats import measure_space

RESERVE_BYTES = 128 << 20
DATABASE_HEADROOM_BYTES = 16 << 20
FREE_MIN_BYTES = 1 << 30
"""Nothing is allocated while less than this is free, because tasks need the space more."""
_KEEP_SIZE = 1


def renew_reserve(datadir: DataDir) -> None:
    with suppress(OSError):
        if measure_space(datadir.path).free_bytes >= FREE_MIN_BYTES:
            _extend_database(datadir)
            _allocate(datadir.reserve, RESERVE_BYTES, os.O_CREAT)


def is_full(datadir: DataDir) -> bool:
    """Return whether etcd may lack the space to start."""
    with suppress(OSError):
        space = measure_space(datadir.path)
        return (space.root_free_bytes if os.geteuid() == 0 else space.free_bytes) < RESERVE_BYTES
    return False


def release_reserve_if_full(datadir: DataDir) -> bool:
    """Call this immediately before etcd starts. Return whether the reserve was released."""
    with suppress(OSError):
        if is_full(datadir):
            datadir.reserve.unlink()
            _extend_database(datadir)
            return True
    return False


def _extend_database(datadir: DataDir) -> None:
    with suppress(OSError):
        _allocate(datadir.database, datadir.database.stat().st_size + DATABASE_HEADROOM_BYTES)


def _allocate(path: Path, size_bytes: int, flags: int = 0) -> None:
    """Allocate blocks without changing the file's size or content, which `os.posix_fallocate` cannot do."""
    fallocate = getattr(ctypes.CDLL(None), "fallocate", None)
    if fallocate is None or (path.exists() and path.stat().st_blocks * 512 >= size_bytes):
        return
    handle = os.open(path, os.O_WRONLY | os.O_CLOEXEC | flags, 0o600)
    try:
        fallocate(handle, _KEEP_SIZE, ctypes.c_int64(0), ctypes.c_int64(size_bytes))
    finally:
        os.close(handle)
