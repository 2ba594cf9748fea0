"""Measure what the coordinators need to select the backup method of a volume. The functions block."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.btrfs.support import is_on_btrfs
from cloudless.adapters.host.disk_stats import measure_space
from cloudless.adapters.volume_backups.content_profile import profile_contents
from cloudless.adapters.volume_backups.copy_on_write import supports_reflinks
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.agent.standbys.pool.pool_space import PoolSpace
from cloudless.agent.state.pool_layout import POOL
from cloudless.agent.state.volumes import CLAIM_DATA, VOLUMES, volume_path
from cloudless.core.model import HeldVolume, VolumeProfile
from cloudless.core.volumes.names import is_claim


def profile_volumes(
    data_dir: Path, reserve_bytes: int, volumes: Sequence[HeldVolume], timeout_s: float
) -> dict[str, VolumeProfile]:
    """Return the profiles by volume ID. A volume whose directory is missing or unreadable is omitted."""
    end_s, profiles = time.monotonic() + timeout_s, {}
    for volume in volumes:
        # One large volume must not use up the time of the others.
        deadline_s = end_s if volume is volumes[-1] else (time.monotonic() + end_s) / 2
        path = volume_path(data_dir, volume.id) / (CLAIM_DATA if is_claim(volume.name) else "")
        with suppress(OSError):
            profiles[volume.id] = replace(
                profile_contents(path, deadline_s),
                method=_detect_method(path, data_dir / VOLUMES),
                staging_bytes=StagingSpace(data_dir / VOLUMES, reserve_bytes).measure_available_bytes(),
                pool_bytes=_measure_pool_bytes(data_dir, reserve_bytes),
            )
    return profiles


def _detect_method(path: Path, staging_dir: Path) -> str:
    is_same_device = path.stat().st_dev == staging_dir.stat().st_dev
    if is_on_btrfs(path):
        return "snapshot"
    with suppress(OSError):  # the test fails on a full disk
        if is_same_device and supports_reflinks(staging_dir):
            return "reflink"
    return "freeze"


def _measure_pool_bytes(data_dir: Path, reserve_bytes: int) -> int:
    disk, pool = measure_space(data_dir), data_dir / POOL
    if pool.is_mount():
        space = PoolSpace(disk, reserve_bytes, measure_space(pool))
        return space.available_bytes + space.growable_bytes
    space = PoolSpace(disk, reserve_bytes)
    # The headroom stays free in the new pool too, and Btrfs needs about as much for itself.
    return space.disk_available_bytes - 2 * space.headroom_bytes if space.plan_initial_size() else 0
