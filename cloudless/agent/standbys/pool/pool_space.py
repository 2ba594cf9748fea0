"""Decide when the pool grows, and when it is low on space.

A pool file grows ahead of the writes, leaves the disk reserve free, and never shrinks. A task gets ENOSPC if it
allocates more than the free space in one call, or fills that space while the agent is stopped. The file is mounted with
`nodev`, and its extended attributes and symlinks can have about 3,900 bytes each.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.adapters.host.disk_stats import DiskSpace

HEADROOM_MAX_BYTES = 1 << 30
SPARE_MAX_BYTES = 16 << 30
GROWTH_UNIT_BYTES = 16 << 20
POOL_MIN_BYTES = 256 << 20


@dataclass(frozen=True, slots=True)
class PoolSpace:
    """The space of the pool and of the disk that contains the pool. `file` is None if there is no pool file."""

    disk: DiskSpace
    reserve_bytes: int
    file: DiskSpace | None = None
    unassigned_bytes: int = 0

    @property
    def headroom_bytes(self) -> int:
        """The free space that only the writes of tasks may use."""
        return min(HEADROOM_MAX_BYTES, self.disk.total_bytes // 20)

    @property
    def disk_available_bytes(self) -> int:
        """The space that the pool may take from the disk without causing disk pressure. It can be negative."""
        return self.disk.free_bytes - self.reserve_bytes - self.headroom_bytes

    @property
    def available_bytes(self) -> int:
        """The space for copies and snapshots. It is negative if the pool is low on space."""
        return self.disk_available_bytes if self.file is None else self.file.free_bytes - self.headroom_bytes

    @property
    def growable_bytes(self) -> int:
        return 0 if self.file is None else max(0, _round_down(self.disk_available_bytes))

    def plan_initial_size(self) -> int:
        """Return the size of a new pool file, or 0 if the disk is too full."""
        size_bytes = _round_down(min(max(POOL_MIN_BYTES, 3 * self.headroom_bytes), self.disk_available_bytes))
        return size_bytes if size_bytes >= max(POOL_MIN_BYTES, self.headroom_bytes * 3 // 2) else 0

    def plan_growth(self, needed_bytes: int) -> int:
        """Return the bytes to add to the pool file. The file never shrinks, so it grows only for data that fits."""
        if self.file is None or (needed_bytes and needed_bytes > self.available_bytes + self.growable_bytes):
            return 0
        spare_bytes = self.headroom_bytes + min(SPARE_MAX_BYTES, (self.file.total_bytes - self.file.free_bytes) // 10)
        missing_bytes = max(
            needed_bytes + spare_bytes - self.available_bytes,
            self.headroom_bytes // 2 - self.unassigned_bytes,  # metadata cannot use the free space of data chunks
        )
        if missing_bytes <= 0:
            return 0
        return min(self.growable_bytes, _round_down(missing_bytes + self.headroom_bytes // 2) + GROWTH_UNIT_BYTES)


def _round_down(size_bytes: int) -> int:
    return size_bytes - size_bytes % GROWTH_UNIT_BYTES
