"""Measure the free space of a Btrfs file system."""

from __future__ import annotations

import struct
import uuid
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.btrfs.subvolumes import call_ioctl
from cloudless.adapters.host.disk_stats import DiskSpace, measure_space

_FS_INFO, _FS_INFO_ARGUMENTS = 0x8400941F, struct.Struct("16x16s992x")


def measure_btrfs_space(path: Path) -> DiskSpace:
    """Like `measure_space`, but count pending writes as used. Raises OSError.

    Btrfs reports the space of a write as free until the data leaves the page cache, which can hold several gigabytes.
    """
    pending_bytes = _measure_pending_writes(path)  # first, so that a write that completes in between is not missed
    space = measure_space(path)
    return replace(space, free_bytes=max(0, space.free_bytes - pending_bytes))


def _measure_pending_writes(path: Path) -> int:
    try:
        (filesystem_id,) = _FS_INFO_ARGUMENTS.unpack(call_ioctl(path, _FS_INFO, bytes(_FS_INFO_ARGUMENTS.size)))
        counters = Path("/sys/fs/btrfs", str(uuid.UUID(bytes=filesystem_id)), "allocation/data")
        return sum(int((counters / name).read_bytes()) for name in ("bytes_may_use", "bytes_reserved"))
    except OSError:  # the path is not on Btrfs, or the counters are not visible
        return 0
