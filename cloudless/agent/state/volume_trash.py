"""Keep deleted volumes in a trash for 24 hours, so that they can be restored. Volumes are purged earlier if disk space
is low.

Restores and purges take the same lock, so a volume is either restored completely or not at all.

The 24 hours are measured with the monotonic clock, and count only while the agent runs. Neither a jump of the wall
clock nor an outage of the node shortens them. The remaining time is checkpointed periodically; a lost checkpoint only
extends the retention.

The agent manages the trash on its own, so it can free disk space while no coordinator is reachable.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from loguru import logger

from cloudless.adapters.host.disk_stats import measure_space
from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.agent.state.disk_shortages import INODES_RESERVED
from cloudless.agent.state.volume_trash_storage import DELETED, PURGING, Retention, TrashFiles
from cloudless.agent.state.volumes import VOLUMES, VolumeMetadata, VolumeStore
from cloudless.core.model import HeldVolume, TrashedVolume
from cloudless.core.text.quantities import format_size
from cloudless.core.volumes.names import NODE_TRASH_MAX
from cloudless.errors import Conflict, NotFound, TemporaryError
from cloudless.ports import Clock

RETENTION_S = 24 * 3600.0
CHECK_PERIOD_S = 2.0
CHECKPOINT_PERIOD_S = 300.0
CLOCK_DRIFT_MAX_MS = 60_000
HEADROOM_BYTES, HEADROOM_SHARE = 1 << 30, 0.05
"""Purging starts when the free space above the disk reserve falls below the smaller of these values, so that it happens
before tasks are affected.
"""
POOL_PURGE_PERIOD_S = 60.0
"""How long a pool must be full before each purge, because Btrfs frees the space of deleted data in the background."""
PURGE_REPORTS_MAX = 100
"""The part of `NODE_TRASH_MAX` that is reserved for reporting early purges."""
PURGE_REPORT_S = 7 * 24 * 3600.0
"""How long an early purge is still reported after the volume's expiry time, because the node may be disconnected."""


@dataclass(slots=True)
class _Entry:
    """A volume in the trash.

    `expires_s` is a monotonic time. An entry with a `purge_reason` has no data and exists only to report the purge.
    """

    metadata: VolumeMetadata
    deleted_at_ms: int
    expires_s: float
    purge_reason: str = ""


class VolumeTrash:
    """Holds the deleted volumes of this node until they are restored or purged.

    `fault` is the reason why a volume would be purged immediately after its deletion, or "" if it would be retained.
    `on_change` is called when `fault` or the result of `describe` changes. `release_space` removes less valuable data,
    and runs before a volume is purged early.
    """

    def __init__(
        self, data_dir: Path, volumes: VolumeStore, reserve_mb: int, clock: Clock, on_change: Callable[[], None]
    ) -> None:
        self._volumes_dir = data_dir / VOLUMES
        self._files = TrashFiles(data_dir)
        self._volumes = volumes
        self._reserve_bytes = reserve_mb << 20
        self._clock = clock
        self._on_change = on_change
        self._entries: dict[str, _Entry] = {}
        self._purging: set[str] = set()
        self._unresolved: set[str] = set()
        """The volumes whose restore was interrupted and could not be finished or rolled back yet."""
        self.fault = ""
        self.release_space: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0)
        self._lock = asyncio.Lock()
        self._is_changed = False
        self._checkpoint_due_s = 0.0
        self._pool_purge_due_s = clock.monotonic_s() + POOL_PURGE_PERIOD_S
        self._wall_offset_ms = self._measure_wall_offset()

    def has(self, volume_id: str) -> bool:
        """Return whether the volume is in the trash and can be restored."""
        return volume_id in self._entries and not self._entries[volume_id].purge_reason

    def describe(self) -> tuple[TrashedVolume, ...]:
        """Return the trash entries to report to the coordinators, oldest first."""
        return tuple(
            TrashedVolume(
                volume=entry.metadata.volume,
                deleted_at_ms=entry.deleted_at_ms,
                expires_at_ms=self._wall_offset_ms + round(entry.expires_s * 1000),
                purge_reason=entry.purge_reason,
            )
            for entry in list(self._entries.values())[-NODE_TRASH_MAX:]
        )

    async def load(self) -> None:
        """Read the trash from disk. Call this after loading the volume store."""
        saved = {entry.metadata.volume.id: entry for entry in await asyncio.to_thread(self._files.read_retention)}
        entries = [entry for entry in saved.values() if entry.purge_reason]
        for metadata in await asyncio.to_thread(self._files.read_metadata, DELETED):
            if self._volumes.has(metadata.volume.id):  # The stored entry is stale: the volume is in use again.
                with suppress(OSError):
                    await asyncio.to_thread(self._files.discard_metadata, metadata.volume.id)
                continue
            entry = saved.get(metadata.volume.id, Retention(metadata, self._clock.wall_ms(), RETENTION_S))
            entries.append(replace(entry, metadata=metadata, purge_reason=""))
        now_s = self._clock.monotonic_s()
        for entry in sorted(entries, key=lambda entry: entry.remaining_s):
            expires_s = now_s + entry.remaining_s
            self._entries[entry.metadata.volume.id] = _Entry(
                entry.metadata, entry.deleted_at_ms, expires_s, entry.purge_reason
            )
        self._volumes.deleted_ids.update(self._entries)
        await self._recover_restores()
        self._purging = {metadata.volume.id for metadata in await asyncio.to_thread(self._files.read_metadata, PURGING)}
        self._volumes.deleted_ids.update(self._purging)

    async def add(self, volume_id: str) -> None:
        """Move an active volume to the trash. Does nothing if the store does not have it. Raises OSError."""
        async with self._lock:
            metadata = await self._volumes.detach(volume_id, DELETED)
            if metadata is None:
                return
            self._entries[volume_id] = _Entry(metadata, self._clock.wall_ms(), self._clock.monotonic_s() + RETENTION_S)
            logger.info(
                "moved volume {}/{} ({}) to the trash", metadata.volume.namespace, metadata.volume.name, volume_id
            )
            self._mark_changed()

    async def purge(self, volume_id: str, reason: str = "") -> None:
        """Mark a deleted volume for permanent removal. Raises OSError.

        The volume can no longer be restored, and `maintain` removes its data. A `reason` marks a purge that the user
        did not request or expect, and is reported to the coordinators.
        """
        async with self._lock:
            if not self.has(volume_id):
                return
            if volume_id in self._unresolved:
                raise OSError(
                    errno.EBUSY,
                    "cannot purge the volume: an interrupted undelete operation is still pending",
                )
            await asyncio.to_thread(self._files.mark_purging, volume_id)
            self._purging.add(volume_id)
            entry = self._entries[volume_id]
            name = f"{entry.metadata.volume.namespace}/{entry.metadata.volume.name}"
            if reason:
                entry.purge_reason = reason
                logger.warning(
                    "purging the deleted volume {} (ID {}) before its retention period ends: {}",
                    name,
                    volume_id,
                    reason,
                )
                for reported in [id for id in self._entries if not self.has(id)][:-PURGE_REPORTS_MAX]:
                    del self._entries[reported]
            else:
                del self._entries[volume_id]
                logger.info("purging the deleted volume {} ({})", name, volume_id)
            self._mark_changed()

    async def restore(self, volume_id: str, restored: HeldVolume) -> None:
        """Restore a deleted volume from the trash. The volume gets the ID, name and creation time of `restored`.
        Idempotent.

        Raises NotFound if the volume has been purged, Conflict, TemporaryError, OSError.
        """
        async with self._lock:
            await self._recover_restores()
            if self._volumes.has(restored.id):
                return
            deleted = self._get_restorable(volume_id, restored)
            has_data = await asyncio.to_thread(self._files.has_data, deleted)
            if deleted.created and not has_data:
                raise Conflict(
                    f"the directory of the deleted volume {deleted.volume.name} is missing from directory "
                    f"{self._volumes_dir}",
                    hint="check that the volume's disk is mounted on the node",
                )
            volume = replace(deleted.volume, id=restored.id, name=restored.name, created_at_ms=restored.created_at_ms)
            metadata = VolumeMetadata(volume, created=has_data)
            with self._volumes.reserve():
                try:
                    await asyncio.to_thread(self._files.restore, deleted, metadata)
                except OSError:
                    await self._recover_restores()
                    raise
                self._complete_restore(volume_id, metadata)

    async def run(self) -> None:
        """Run trash maintenance periodically until canceled."""
        last_errno: int | None = 0
        while True:
            try:
                await self.maintain()
                last_errno = 0
            except OSError as error:
                if error.errno != last_errno:
                    logger.warning("the periodic cleanup of deleted volumes failed: {}", error)
                last_errno = error.errno
            await asyncio.sleep(CHECK_PERIOD_S)

    async def maintain(self) -> None:
        """Purge expired volumes, then purge the oldest volumes while disk space is low. Raises OSError."""
        if self._unresolved:
            async with self._lock:
                await self._recover_restores()
        now_s = self._clock.monotonic_s()
        await self._expire(now_s)
        await self._remove_purged_data()
        await self._relieve_shortage()
        await self._relieve_pool_shortage(now_s)
        await self._update_fault()
        if self._entries and abs(self._measure_wall_offset() - self._wall_offset_ms) > CLOCK_DRIFT_MAX_MS:
            self._mark_changed()
        if self._is_changed or (self._entries and now_s >= self._checkpoint_due_s):
            await self._write_checkpoint()

    async def _expire(self, now_s: float) -> None:
        for volume_id, entry in list(self._entries.items()):
            if entry.purge_reason:
                if entry.expires_s + PURGE_REPORT_S <= now_s:
                    self._entries.pop(volume_id, None)
                    self._mark_changed()
            elif entry.expires_s <= now_s and volume_id not in self._unresolved:
                await self.purge(volume_id)

    async def _relieve_shortage(self) -> None:
        retained_max = NODE_TRASH_MAX - PURGE_REPORTS_MAX
        for volume_id in list(filter(self.has, self._entries)):
            if not self.has(volume_id) or volume_id in self._unresolved:
                continue
            metadata = self._entries[volume_id].metadata
            if sum(map(self.has, self._entries)) > retained_max:
                reason = f"the node exceeded its limit of {retained_max} deleted volumes in the trash"
            elif self._volumes.is_pooled(volume_id):
                continue  # a pool file does not return space to the disk
            elif not (reason := await self._confirm_disk_shortage()):
                return
            elif not await asyncio.to_thread(self._files.has_data, metadata):
                continue  # its disk is not mounted, so the shortage is on another disk
            await self.purge(volume_id, reason)
            with suppress(OSError):  # the report must survive a crash during a long removal, but the disk may be full
                await self._write_checkpoint()
            await self._remove_purged_data()

    async def _relieve_pool_shortage(self, now_s: float) -> None:
        if self._volumes.pool is not None and self._volumes.pool.is_full:
            if now_s < self._pool_purge_due_s:
                return
            pooled = (id for id in self._entries if self._volumes.is_pooled(id) and id not in self._unresolved)
            if oldest := next(filter(self.has, pooled), ""):
                await self.purge(oldest, "the node's volume pool was almost full")
        self._pool_purge_due_s = now_s + POOL_PURGE_PERIOD_S

    async def _update_fault(self) -> None:
        has_volumes = await asyncio.to_thread(self._volumes_dir.is_dir)
        is_short = has_volumes and bool(await asyncio.to_thread(self._find_disk_shortage))
        if is_short != bool(self.fault):
            self.fault = "the node is low on disk space" if is_short else ""
            self._on_change()

    def _get_restorable(self, volume_id: str, restored: HeldVolume) -> VolumeMetadata:
        if volume_id in self._unresolved:
            raise TemporaryError(
                "cannot undelete the volume: a disk error interrupted the previous undelete operation",
                hint="check the node's disk and its agent's log, then try again",
            )
        if self._volumes.has(volume_id):
            raise TemporaryError("the node has not finished deleting the volume", hint="try again in a moment")
        if not self.has(volume_id):
            reason = self._entries[volume_id].purge_reason if volume_id in self._entries else ""
            if reason:
                raise NotFound(f"cannot undelete the volume: it was purged from the trash early because {reason}")
            raise NotFound("the volume is not in the node's trash: it has already been purged or undeleted")
        if restored.id in self._volumes.deleted_ids:
            raise Conflict("this request ID has already been used to undelete a volume", hint="use another request ID")
        return self._entries[volume_id].metadata

    async def _recover_restores(self) -> None:
        results = await asyncio.to_thread(self._files.recover_restores)
        self._unresolved = {volume_id for volume_id, restored in results if restored is None}
        for volume_id, restored in results:
            if restored is not None:
                self._complete_restore(volume_id, restored)

    def _complete_restore(self, volume_id: str, restored: VolumeMetadata) -> None:
        self._entries.pop(volume_id, None)
        self._volumes.attach(restored)
        volume = restored.volume
        logger.info("restored the deleted volume {} as {}/{} ({})", volume_id, volume.namespace, volume.name, volume.id)
        self._mark_changed()

    async def _remove_purged_data(self) -> None:
        for volume_id in sorted(self._purging):
            try:
                await asyncio.to_thread(self._files.remove_data, volume_id)
            except OSError as error:
                logger.warning("cannot remove the data of volume {} yet: {}", volume_id, error)
            else:
                self._purging.discard(volume_id)

    async def _confirm_disk_shortage(self) -> str:
        """Check again whether the disk is low on space, after a file system sync. Return a description of the shortage,
        or "".
        """
        if not await asyncio.to_thread(self._find_disk_shortage):
            return ""
        await self.release_space()
        with suppress(OSError):  # some file systems count the space of removed files as free only after a sync
            await asyncio.to_thread(sync_filesystem, self._volumes_dir)
        return await asyncio.to_thread(self._find_disk_shortage)

    def _find_disk_shortage(self) -> str:
        space = measure_space(self._volumes_dir)
        if space.free_bytes < self._reserve_bytes + min(HEADROOM_BYTES, space.total_bytes * HEADROOM_SHARE):
            return f"the node's disk had only {format_size(space.free_bytes)} of free space"
        if space.free_inodes < min(2 * INODES_RESERVED, space.total_inodes // 10):
            return f"the node's disk had only {space.free_inodes} free inodes"
        return ""

    async def _write_checkpoint(self) -> None:
        now_s = self._clock.monotonic_s()
        self._is_changed = False
        self._checkpoint_due_s = now_s + CHECKPOINT_PERIOD_S
        entries = [
            Retention(entry.metadata, entry.deleted_at_ms, entry.expires_s - now_s, entry.purge_reason)
            for entry in self._entries.values()
        ]
        try:
            await asyncio.to_thread(self._files.write_retention, entries)
        except OSError:
            self._is_changed = True  # retry as soon as there is space
            raise

    def _mark_changed(self) -> None:
        self._is_changed = True
        self._wall_offset_ms = self._measure_wall_offset()
        self._on_change()

    def _measure_wall_offset(self) -> int:
        """Return the offset between the wall clock and the monotonic clock in milliseconds.

        Callers cache the offset so that the reported expiry times are stable.
        """
        return self._clock.wall_ms() - round(self._clock.monotonic_s() * 1000)
