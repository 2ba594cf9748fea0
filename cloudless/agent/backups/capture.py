"""Capture a consistent, private copy of volumes, which can be uploaded while their tasks run.

::

    check the space ─┬─► Btrfs snapshot ──► clone the files ───────────────────────────┬─► upload ──► delete
                     └─► live passes ──► freeze ──► copy what has changed ─────► thaw ─┘

The copy is stored in `<data>/volumes/.backup-<id>/volume`, on the same file system as the volume. Volumes in the
pool are not copied: they are uploaded directly from snapshots (`pool_snapshots`). A live copy is uploaded from the
volume itself (`live_view`), and is consistent only if `in_place_upload` completes it during a freeze.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager, nullcontext
from dataclasses import dataclass
from enum import Enum
from functools import partial
from pathlib import Path
from weakref import WeakValueDictionary

from loguru import logger

from cloudless.adapters.btrfs.subvolumes import has_nested_subvolumes
from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.adapters.volume_backups.freeze import Operation
from cloudless.adapters.volume_backups.live_view import open_view
from cloudless.adapters.volume_backups.source_tree import measure_tree
from cloudless.adapters.volume_backups.staging_copy import OnProgress, compute_digest, start_copy
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.adapters.volume_backups.tree_sync import COPY_NAME, remove_tree
from cloudless.agent.backups import disk_share
from cloudless.agent.backups.crash_recovery import FREEZE_JOURNAL, SNAPSHOT
from cloudless.agent.backups.dump_command import select_task
from cloudless.agent.backups.pool_snapshots import BackupSnapshots
from cloudless.agent.backups.space_monitor import abort_if_disk_fills
from cloudless.agent.backups.writers import VolumeWriters
from cloudless.agent.state.pool_layout import POOL, POOL_FILE, SUBVOLUMES
from cloudless.agent.state.volumes import STAGING_PREFIX, VOLUMES, VolumeStore, volume_path
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.agent.tasks.probes import ProbeTarget
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.backups.volumes.snapshot_tags import LIVE_METHOD
from cloudless.core.model import HeldVolume
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import BackupError, InsufficientDiskSpace, Unavailable

FREEZE_TIMEOUT_S = 10.0


class Purpose(Enum):
    """The freeze of a backup yields to restore points. A default backup also stays within its share of the disk."""

    OTHER = "other"
    BACKUP = "backup"
    DEFAULT_BACKUP = "default-backup"


@dataclass(frozen=True, slots=True)
class CapturedVolume:
    """The copy of a volume's whole directory. The totals cover the regular files, and count each hard link."""

    path: Path
    file_count: int
    size_bytes: int
    disk_bytes: int = 0
    """Set only for a live copy, because `du` can abort if the tree changes."""
    source: Path | None = None
    """The directory of which `path` is a read-only view."""


@dataclass(frozen=True, slots=True)
class Capture:
    """`method` is "snapshot", "reflink", "freeze" or "live". `staging_s` includes `freeze_s`."""

    method: str
    captured_at_ms: int
    freeze_s: float
    staging_s: float
    volumes: Mapping[str, CapturedVolume]
    require_source: Callable[[], None] = lambda: None
    """Raises CloudlessError if the volume of a live copy was deleted or moved, which leaves an upload incomplete."""


class VolumeCapture:
    """Captures this node's volumes. An agent must have only one instance.

    The methods raise CloudlessError, and delete the copy after the `with` block. They abort the block if the disk
    fills up. A timeout of 0 selects the default.
    """

    def __init__(
        self,
        data_dir: Path,
        disk_reserve_mb: int,
        volumes: VolumeStore,
        runner: TaskRunner,
        image_volumes: ImageVolumeState | None = None,
    ) -> None:
        self._data_dir = data_dir.absolute()
        self._space = StagingSpace(self._data_dir / VOLUMES, disk_reserve_mb << 20)
        self._volumes = volumes
        self._runner = runner
        self.priority = runner.freeze_gate.priority
        self._image_volumes = image_volumes
        # Concurrent copies would prolong each other's freezes, and count on the same free space.
        self._copy_lock = asyncio.Lock()
        self._staging_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @asynccontextmanager
    async def copy(
        self,
        volume_ids: Sequence[str],
        freeze_timeout_s: float = 0.0,
        on_progress: OnProgress = lambda *_: None,
        purpose: Purpose = Purpose.OTHER,
    ) -> AsyncIterator[Capture]:
        """Copy the volumes as they were at a single moment."""
        volumes = [self._get_volume(volume_id) for volume_id in sorted(set(volume_ids))]
        if await self._can_use_snapshots(volumes):
            async with self._open_snapshots(volumes, freeze_timeout_s or FREEZE_TIMEOUT_S, purpose) as capture:
                yield capture
            return
        async with AsyncExitStack() as stack:
            with _convert_os_errors():
                for volume in volumes:
                    await self._require_complete(volume)
                    await stack.enter_async_context(self._open_staging(volume))
                async with self._copy_lock:
                    space = self._space
                    if purpose is Purpose.DEFAULT_BACKUP:
                        space = await stack.enter_async_context(self._use_share())
                    capture = await self._copy(
                        volumes, freeze_timeout_s or FREEZE_TIMEOUT_S, on_progress, space, purpose
                    )
            async with abort_if_disk_fills(space):
                yield capture

    async def compute_digest(self, volume_ids: Sequence[str]) -> str:
        """Return a value that stays the same only while the volumes are unchanged, or "" if that cannot be proved."""
        volumes = [self._get_volume(volume_id) for volume_id in sorted(set(volume_ids))]
        for volume in volumes:
            await self._require_complete(volume)
        return await compute_digest([volume_path(self._data_dir, volume.id) for volume in volumes])

    @asynccontextmanager
    async def _use_share(self) -> AsyncIterator[StagingSpace]:
        space = await asyncio.to_thread(
            disk_share.limit_staging, self._data_dir, self._space.path, self._space.reserve_bytes
        )
        try:
            yield space
        except InsufficientDiskSpace as error:
            limit = await asyncio.to_thread(disk_share.describe_limit, self._data_dir)
            skipped = InsufficientDiskSpace(
                f"the backup does not fit on the volume's node: {limit}", hint=disk_share.HINT
            )
            raise skipped.with_reason(ReasonCode.BACKUP_SKIPPED) from error

    @asynccontextmanager
    async def open_live(self, volume_ids: Sequence[str], freeze_timeout_s: float = 0.0) -> AsyncIterator[Capture]:
        """Provide the volumes without a freeze or a copy. The totals are estimates, because the files change."""
        volumes = [self._get_volume(volume_id) for volume_id in sorted(set(volume_ids))]
        if await self._can_use_snapshots(volumes):
            async with self._open_snapshots(volumes, freeze_timeout_s or FREEZE_TIMEOUT_S, Purpose.BACKUP) as capture:
                yield capture
            return
        async with AsyncExitStack() as stack:
            with _convert_os_errors():
                views = {volume.id: await self._open_view(volume, stack) for volume in volumes}
            require_source = partial(self._require_unmoved, volumes)
            yield Capture(LIVE_METHOD, time.time_ns() // 1_000_000, 0.0, 0.0, views, require_source)

    async def flush_databases(self, volume_ids: Sequence[str]) -> dict[str, str]:
        """Call this before a capture. Return a warning for each volume that may still lack acknowledged writes."""
        from cloudless.agent.backups.database_flush import DatabaseFlush  # an idle agent does not need the code

        flush = DatabaseFlush(self._runner, self._data_dir, list(map(self._get_volume, volume_ids)))
        await flush.wait_for_commits()
        return await flush.save_redis()

    async def run_frozen(self, capture: Capture, timeout_s: float, operation: Operation) -> float:
        """Run an operation while nothing writes to the volumes of `open_live`. Return the duration of the freeze."""
        writers = VolumeWriters(self._runner, list(map(self._get_volume, capture.volumes)))
        async with self._copy_lock:
            freeze_s = await self._freeze(writers, operation, timeout_s, Purpose.BACKUP)
        capture.require_source()
        return freeze_s

    async def _freeze(self, writers: VolumeWriters, operation: Operation, timeout_s: float, purpose: Purpose) -> float:
        async with nullcontext() if purpose is Purpose.OTHER else self.priority.yield_to_releases():
            return await writers.run_frozen(operation, timeout_s, self._data_dir / FREEZE_JOURNAL)

    async def _copy(
        self,
        volumes: Sequence[HeldVolume],
        timeout_s: float,
        on_progress: OnProgress,
        space: StagingSpace,
        purpose: Purpose,
    ) -> Capture:
        started_s, freeze_s = time.monotonic(), 0.0
        staging_dirs = {volume_path(self._data_dir, volume.id): self._staging_path(volume) for volume in volumes}
        async with start_copy(
            staging_dirs,
            self._data_dir / SNAPSHOT,
            space.reserve_bytes,
            on_progress,
            reserve_inodes=space.reserve_inodes,
            is_default=purpose is Purpose.DEFAULT_BACKUP,
        ) as copy:
            await copy.copy_live()
            if not copy.is_consistent:
                writers = VolumeWriters(self._runner, volumes)
                if writers.are_running:
                    copy.require_short_freeze(timeout_s)
                freeze_s = await self._freeze(writers, copy.copy_frozen, timeout_s, purpose)
            totals = await copy.finish()
        captured = {}
        for volume, (file_count, size_bytes) in zip(volumes, totals, strict=True):
            self._require_unmoved([volume])
            captured[volume.id] = CapturedVolume(self._staging_path(volume) / COPY_NAME, file_count, size_bytes)
        return Capture(copy.method, copy.captured_at_ms, freeze_s, time.monotonic() - started_s, captured)

    async def _open_view(self, volume: HeldVolume, stack: AsyncExitStack) -> CapturedVolume:
        await self._require_complete(volume)
        source, mount_point = volume_path(self._data_dir, volume.id), self._staging_path(volume) / COPY_NAME
        usage = await asyncio.to_thread(measure_tree, source)
        await stack.enter_async_context(self._open_staging(volume))
        opening = asyncio.create_task(
            asyncio.to_thread(open_view, source, mount_point, stack.enter_context(ExitStack()))
        )
        stack.push_async_callback(asyncio.wait, {opening})  # cancellation does not stop the thread
        return CapturedVolume(
            await asyncio.shield(opening), usage.file_count, usage.size_bytes, usage.disk_bytes, source
        )

    def _require_unmoved(self, volumes: Sequence[HeldVolume]) -> None:
        """A deletion or a conversion during the copy would have left the copy incomplete."""
        for volume in volumes:
            if self._get_volume(volume.id).pooled != volume.pooled:
                raise BackupError(
                    f"volume {volume.name} was moved into the node's pool during the backup",
                    hint="run the backup again",
                )

    async def _can_use_snapshots(self, volumes: Sequence[HeldVolume]) -> bool:
        """Snapshots need a healthy pool and omit nested subvolumes. A copy has neither limit."""
        pool = self._volumes.pool
        if pool is None or pool.is_full or pool.is_broken or not all(volume.pooled for volume in volumes):
            return False
        await pool.require()
        subvolumes = [self._data_dir / SUBVOLUMES / volume.id for volume in volumes]
        with _convert_os_errors():
            return not await asyncio.to_thread(lambda: any(map(has_nested_subvolumes, subvolumes)))

    @asynccontextmanager
    async def _open_snapshots(
        self, volumes: Sequence[HeldVolume], timeout_s: float, purpose: Purpose
    ) -> AsyncIterator[Capture]:
        snapshots = BackupSnapshots(self._data_dir, [volume.id for volume in volumes])
        try:
            with _convert_os_errors():
                capture = await self._take_snapshots(snapshots, volumes, timeout_s, purpose)
                has_file = await asyncio.to_thread((self._data_dir / POOL_FILE).exists)
            space = StagingSpace(self._data_dir / POOL, 0 if has_file else self._space.reserve_bytes)
            async with abort_if_disk_fills(space):
                yield capture
        finally:
            await snapshots.delete()

    async def _take_snapshots(
        self, snapshots: BackupSnapshots, volumes: Sequence[HeldVolume], timeout_s: float, purpose: Purpose
    ) -> Capture:
        started_s, freeze_s = time.monotonic(), 0.0
        for volume in volumes:
            await self._require_complete(volume)
        if len(volumes) == 1:
            await snapshots.create()
        else:  # Btrfs cannot take snapshots of several subvolumes atomically
            async with self._copy_lock:
                await asyncio.to_thread(sync_filesystem, self._data_dir / POOL)  # shortens the freeze
                writers = VolumeWriters(self._runner, volumes)
                freeze_s = await self._freeze(writers, snapshots.create, timeout_s, purpose)
        captured = {}
        for volume in volumes:
            usage = await snapshots.measure(volume.id)
            captured[volume.id] = CapturedVolume(snapshots.path_of(volume.id), usage.file_count, usage.size_bytes)
        return Capture("snapshot", snapshots.captured_at_ms, freeze_s, time.monotonic() - started_s, captured)

    @asynccontextmanager
    async def open_dump_source(self, volume_id: str, workload: str) -> AsyncIterator[tuple[ProbeTarget, Path, Path]]:
        """Yield the task that runs a dump, the volume's directory, and an empty directory for restic."""
        volume = self._get_volume(volume_id)
        with _convert_os_errors():
            async with self._open_staging(volume):
                target = select_task(self._runner, volume, workload)
                yield target, volume_path(self._data_dir, volume.id), self._staging_path(volume)

    def _get_volume(self, volume_id: str) -> HeldVolume:
        if not self._runner.tasks_loaded:
            raise Unavailable("the agent is still starting")
        return self._volumes.get(volume_id)

    async def _require_complete(self, volume: HeldVolume) -> None:
        path = volume_path(self._data_dir, volume.id)
        if not await asyncio.to_thread(path.is_dir):
            raise BackupError(
                f"the directory of volume {volume.name} is missing: {path}",
                hint="check that the volume's container has started and that its disk is mounted on the node",
            )
        for entry in await self._image_volumes.locate_unmigrated(volume.id) if self._image_volumes else ():
            raise BackupError(
                f"a backup of volume {volume.name} would be incomplete, because the data in {entry.path} is still "
                f"stored in Docker volume {entry.short_name}",
                hint=f"restart container {entry.task_id} to migrate the data",
            )

    def _staging_path(self, volume: HeldVolume) -> Path:
        return volume_path(self._data_dir, f"{STAGING_PREFIX}backup-{volume.id}")

    @asynccontextmanager
    async def _open_staging(self, volume: HeldVolume) -> AsyncIterator[None]:
        """Create an empty staging directory. A repeated request waits until the earlier request has cleaned up."""
        path = self._staging_path(volume)
        lock = self._staging_locks.setdefault(volume.id, asyncio.Lock())
        await lock.acquire()
        creation = asyncio.create_task(asyncio.to_thread(_create_empty, path))
        try:
            await asyncio.shield(creation)
            yield
        finally:
            # Cancellation does not stop a thread, which must not delete the files of the next request.
            removal = asyncio.create_task(_remove_after(creation, path))
            removal.add_done_callback(lambda _: lock.release())
            await asyncio.shield(removal)


def _create_empty(path: Path) -> None:
    remove_tree(path)
    path.mkdir(mode=0o700)


async def _remove_after(creation: asyncio.Task[None], path: Path) -> None:
    try:
        await creation
        await asyncio.to_thread(remove_tree, path)
    except OSError as error:
        logger.warning("cannot delete the staging directory {}: {}", path, error)


@contextmanager
def _convert_os_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise BackupError(f"cannot stage the backup: {error}", hint="check the node's disk") from error
