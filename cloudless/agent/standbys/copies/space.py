"""Keep copies from causing a disk warning or disk pressure.

On a disk that already has the warning, copies may use the upper half of the space between the two thresholds, so that
a small project can still be released.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from cloudless.adapters.host.disk_stats import DiskSpace
from cloudless.agent.state.disk_shortages import find_inode_shortage, get_warning_headroom_mb
from cloudless.core.unit_formatting import size
from cloudless.errors import InsufficientDiskSpace

_HINT = "free up space on the node's disk or enlarge it; `cloudless node top --disk` shows what uses it"


def get_floor_bytes(space: DiskSpace, reserve_mb: int) -> int:
    """Return the free space at which a running copy is aborted."""
    return (reserve_mb + get_warning_headroom_mb(space) // 2) << 20


def require_space(path: Path, space: DiskSpace, reserve_mb: int, size_bytes: int, inodes: int) -> None:
    """Raise InsufficientDiskSpace unless the file system of `path` can take this much more."""
    warning_bytes = (reserve_mb + get_warning_headroom_mb(space)) << 20
    kept_bytes = warning_bytes if space.free_bytes >= warning_bytes else get_floor_bytes(space, reserve_mb)
    if space.free_bytes - size_bytes < kept_bytes:
        raise InsufficientDiskSpace(
            f"there is not enough space for a restore point in {path}: it needs {size(size_bytes)}, "
            f"{size(space.free_bytes)} is free, and {size(kept_bytes)} must remain free",
            hint=_HINT,
        )
    shortage = find_inode_shortage(path, replace(space, free_inodes=space.free_inodes - inodes), None)
    if space.total_inodes and shortage and (shortage.fault or find_inode_shortage(path, space, None) is None):
        raise InsufficientDiskSpace(
            f"there are not enough inodes for a restore point in {path}: it needs {inodes}, and only "
            f"{space.free_inodes} are free",
            hint=_HINT,
        )
