"""Evaluate the free space and the free inodes of one file system against the agent's thresholds.

Each resource has a warning threshold and a lower pressure threshold. A shortage ends only when the free amount exceeds
its threshold by a margin, so that a disk near a threshold does not flap.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.host.disk_stats import DiskSpace
from cloudless.core.model.node_condition import DISK_PRESSURE, INODE_PRESSURE, NodeCondition
from cloudless.core.text.quantities import format_size

INODES_RESERVED = 1_000
WARNING_HEADROOM_MAX_MB = 10 * 1024
WARNING_HEADROOM_MAX_INODES = 100_000
MARGIN_MAX_MB = 64
START_MAX_MB = 256
"""The space for a new container, and for what other tasks write until it has started."""
_SPACE_FIX = "Free up space on the disk or enlarge it; `cloudless node top --disk` shows what uses it"


@dataclass(frozen=True, slots=True)
class Shortage:
    """A problem with the file system that contains `path`.

    `fault` is the reason why no task can start, or "" for a warning. Unlike the condition, it contains measurements.
    `missing_bytes` is the amount of container data whose deletion would end the fault, or 0 if no amount would.
    """

    path: Path
    condition: NodeCondition
    fault: str = ""
    lacks_space: bool = False
    missing_bytes: int = 0


def build_failure(path: Path, fault: str, kind: str = DISK_PRESSURE) -> Shortage:
    """Return the shortage for a disk that cannot be used at all."""
    fix = "Check the kernel log (`dmesg`) on the node. Repair the disk and reboot the host, or replace the host."
    return Shortage(path, NodeCondition(kind=kind, message=fault, fix=fix), fault)


def get_warning_headroom_mb(space: DiskSpace) -> int:
    return min(WARNING_HEADROOM_MAX_MB, (space.total_bytes >> 20) // 10)


def find_space_shortage(path: Path, space: DiskSpace, reserve_mb: int, previous: Shortage | None) -> Shortage | None:
    """Return the shortage of free space, if there is one. `previous` is the result of the previous evaluation."""
    free_mb, total_mb = space.free_bytes >> 20, space.total_bytes >> 20
    warning_mb = reserve_mb + get_warning_headroom_mb(space)
    margin_mb = min(MARGIN_MAX_MB, total_mb // 50)
    required_mb = reserve_mb + (margin_mb if previous is not None and previous.fault else 0)
    disk = f"the disk that contains {path}"
    if free_mb < required_mb:
        message = f"{disk} is full: its free space fell below {format_size(reserve_mb << 20)}"
        free, required = format_size(free_mb << 20), format_size(required_mb << 20)
        fault = f"{disk} is almost full: {free} is free, but at least {required} must remain free"
    elif free_mb < warning_mb + (margin_mb if previous is not None else 0):
        message, fault = f"{disk} is almost full: its free space fell below {format_size(warning_mb << 20)}", ""
    else:
        return None
    condition = NodeCondition(kind=DISK_PRESSURE, message=message, fix=_SPACE_FIX, warning=not fault)
    return Shortage(path, condition, fault, lacks_space=True)


def build_forecast(path: Path, horizon: str) -> Shortage:
    message = f"the disk that contains {path} is filling up, and could be full within {horizon}"
    condition = NodeCondition(kind=DISK_PRESSURE, message=message, fix=_SPACE_FIX, warning=True)
    return Shortage(path, condition, lacks_space=True)


def estimate_missing_bytes(space: DiskSpace, reserve_mb: int, root_reserve_bytes: int | None) -> int:
    """Return how much must be deleted from a full disk before a task can start. The result changes in large steps.

    Containers that run as root also fill the space that the file system reserves for root. That part of a deletion
    does not become free. Its size cannot be read from a full disk, so it may be unknown.
    """
    if root_reserve_bytes is None:
        root_reserve_bytes = space.total_bytes // 16
    step_bytes = max(1, min(MARGIN_MAX_MB << 20, space.total_bytes // 50))
    required_bytes = (reserve_mb << 20) + step_bytes + min(START_MAX_MB << 20, space.total_bytes // 20)
    free_bytes = space.free_bytes or min(0, space.root_free_bytes - root_reserve_bytes)
    return math.ceil((required_bytes - free_bytes) / step_bytes) * step_bytes


def _get_reserved_inodes(space: DiskSpace) -> int:
    return min(INODES_RESERVED, space.total_inodes // 20)


def get_warning_inodes(space: DiskSpace) -> int:
    return _get_reserved_inodes(space) + min(WARNING_HEADROOM_MAX_INODES, space.total_inodes // 20)


def find_inode_shortage(path: Path, space: DiskSpace, previous: Shortage | None) -> Shortage | None:
    """Return the shortage of free inodes, if there is one. Some file systems, such as Btrfs, have no inode limit."""
    reserve = _get_reserved_inodes(space)
    warning = get_warning_inodes(space)
    margin = reserve // 2
    disk = f"the disk that contains {path}"
    if space.free_inodes < reserve + (margin if previous is not None and previous.fault else 0):
        message = f"{disk} has run out of inodes: the number of free inodes fell below {reserve}"
        fault = f"only {space.free_inodes} inodes are free on {disk}"
    elif space.free_inodes < warning + (margin if previous is not None else 0):
        message, fault = f"{disk} is running out of inodes: the number of free inodes fell below {warning}", ""
    else:
        return None
    fix = "Delete files that you no longer need; `du --inodes -x` on the node shows which directories have the most"
    return Shortage(path, NodeCondition(kind=INODE_PRESSURE, message=message, fix=fix, warning=not fault), fault)
