"""Take snapshots of a group of volumes at one instant.

The snapshot of a single subvolume is atomic. For several volumes, the tasks that write to them are frozen.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

from cloudless.adapters.btrfs import subvolumes
from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.agent.backups.crash_recovery import FREEZE_JOURNAL
from cloudless.agent.backups.writers import VolumeWriters
from cloudless.agent.standbys.pool.pooled_volumes import PooledVolumes
from cloudless.agent.standbys.snapshots.files import SUBVOLUME, StoredSnapshot
from cloudless.agent.standbys.snapshots.store import SnapshotStore, run_blocking
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.errors import BackupError, TemporaryError

FREEZE_TIMEOUT_S = 5.0


class GroupCapture:
    def __init__(self, store: SnapshotStore, pooled: PooledVolumes, volumes: VolumeStore, runner: TaskRunner) -> None:
        self._journal = store.pool.data_dir / FREEZE_JOURNAL
        self._store = store
        self._pooled = pooled
        self._volumes = volumes
        self._runner = runner
        self._started_s: dict[str, dict[str, float]] = {}

    def find_age_ms(self, snapshot: StoredSnapshot) -> int | None:
        """Return an upper bound of a snapshot's age, or None if this process has not captured it."""
        started_s = self._started_s.get(snapshot.volume_id, {}).get(snapshot.name)
        return None if started_s is None else math.ceil((time.monotonic() - started_s) * 1000)

    async def capture(self, snapshots: Sequence[StoredSnapshot], *, final: bool) -> None:
        """Take the snapshots, unless all of them exist.

        A `final` capture fails while a task uses a volume. It is allowed in a pool that is low on space, so that
        volumes can still leave the node.
        """
        names = {snapshot.name for snapshot in snapshots}
        async with AsyncExitStack() as stack:
            for volume_id in sorted({snapshot.volume_id for snapshot in snapshots}):
                await stack.enter_async_context(self._store.lock_volume(volume_id))
                if final:
                    stack.enter_context(self._runner.volume_locks.lock_for_copy(volume_id))
            stored = {snapshot.name for snapshot in await self._store.list_snapshots()}
            if (existing := names & stored) != names:
                await self._store.delete(existing)  # an interrupted capture took these at a different instant
                self._record_start(snapshots, stored)
                await self._create(snapshots, final)

    def _record_start(self, snapshots: Sequence[StoredSnapshot], stored_names: set[str]) -> None:
        for snapshot in snapshots:
            earlier = self._started_s.get(snapshot.volume_id, {})
            retained = {name: at_s for name, at_s in earlier.items() if name in stored_names}
            self._started_s[snapshot.volume_id] = retained | {snapshot.name: time.monotonic()}

    async def _create(self, snapshots: Sequence[StoredSnapshot], final: bool) -> None:
        sources = [await self._pooled.get_subvolume(snapshot.volume_id) for snapshot in snapshots]
        if not final:
            await self._store.require_space()
        async with AsyncExitStack() as stack:
            staged = {await stack.enter_async_context(self._store.stage()): source for source in sources}
            if final or len(staged) == 1:
                await _take_snapshots(staged)
            else:
                await self._take_frozen(staged, {snapshot.volume_id for snapshot in snapshots})
            for staging, snapshot in zip(staged, snapshots, strict=True):
                await self._store.publish(staging, replace(snapshot, final=final))

    async def _take_frozen(self, staged: Mapping[Path, Path], volume_ids: set[str]) -> None:
        await asyncio.to_thread(sync_filesystem, self._store.pool.snapshots_dir)  # shortens the freeze
        writers = VolumeWriters(self._runner, [volume for volume in self._volumes.volumes if volume.id in volume_ids])
        try:
            await writers.run_frozen(partial(_take_snapshots, staged), FREEZE_TIMEOUT_S, self._journal)
        except BackupError as error:
            raise TemporaryError(
                f"cannot take snapshots of {len(staged)} volumes at one instant: {error.message}",
                hint="if this continues, keep the data in a single volume, which needs no freeze",
            ) from error


async def _take_snapshots(staged: Mapping[Path, Path]) -> None:
    for staging, source in staged.items():
        await run_blocking(partial(subvolumes.create_snapshot, source, staging / SUBVOLUME, read_only=True))
