"""Delete snapshots before the volumes in the pool run out of space. This works without a leader.

A snapshot retains all data that its volume has since overwritten. When only the tasks' headroom is left, the store
rejects new snapshots, and the guard deletes undo snapshots, oldest first. When half of the headroom is used too, it
deletes the snapshots that are the base of incremental transfers, so the next transfer is a full copy. It never deletes
the final snapshot of a move, or a snapshot whose volume is no longer on this node. It deletes a standby only after its
promotion, which is certain to be complete once a task uses the new volume.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from loguru import logger

from cloudless.adapters.btrfs.subvolumes import call_ioctl
from cloudless.agent.standbys.pool.pool_space import PoolSpace
from cloudless.agent.standbys.pool.pooled_volumes import ORIGIN
from cloudless.agent.standbys.snapshots.files import StoredSnapshot
from cloudless.agent.standbys.snapshots.store import SnapshotStore
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

CHECK_PERIOD_S = 1.0
_BTRFS_SYNC = 0x9408
"""Unlike `syncfs`, this ioctl also wakes the kernel thread that frees the space of deleted snapshots."""


def plan_eviction(
    snapshots: Sequence[StoredSnapshot], promoted: Collection[StoredSnapshot], space: PoolSpace
) -> list[StoredSnapshot]:
    """Return the snapshots to delete from a pool that is low on space. A group is deleted as a whole."""
    candidates = [snapshot for snapshot in snapshots if snapshot.undo or not (snapshot.received or snapshot.final)]
    if space.available_bytes < -space.headroom_bytes // 2:
        return [*candidates, *promoted]
    oldest_id = min((snapshot.id for snapshot in candidates if snapshot.undo), default="")
    return [snapshot for snapshot in candidates if snapshot.id == oldest_id]


class SpaceGuard:
    def __init__(self, store: SnapshotStore, volumes: VolumeStore, runner: TaskRunner) -> None:
        self._store = store
        self._volumes = volumes
        self._runner = runner

    async def run(self, clock: Clock, has_pool: asyncio.Event) -> None:
        await has_pool.wait()
        while True:
            try:
                await self.check()
            except (CloudlessError, OSError) as error:
                logger.debug("cannot check the space of snapshots: {}", error)  # a node condition reports a broken pool
            await clock.sleep(CHECK_PERIOD_S)

    async def check(self) -> None:
        await self._store.clean_up()
        space = await self._store.pool.grow()
        if space.available_bytes >= 0:
            return
        snapshots, origins = await self._store.list_snapshots(), await self._read_origins()
        local = [snapshot for snapshot in snapshots if self._volumes.has(snapshot.volume_id)]
        promoted = [found for found in snapshots if found.received and self._store.get_path(found.name) in origins]
        if names := [snapshot.name for snapshot in plan_eviction(local, promoted, space)]:
            logger.warning("deleting snapshots, because the volume pool is almost full: {}", ", ".join(names))
            await self._store.delete(names)
        await asyncio.to_thread(call_ioctl, self._store.pool.path, _BTRFS_SYNC, b"")

    async def _read_origins(self) -> set[Path]:
        """Return the paths of the snapshots from which the volumes of the node's tasks were cloned."""
        pool, origins = self._store.pool, set()
        for volume in self._volumes.volumes:
            if any(volume.id in task.desired.volume_ids.values() for task in self._runner.tasks.values()):
                with suppress(OSError, ValueError):
                    origins.add(
                        pool.path / await asyncio.to_thread((pool.subvolumes_dir / volume.id / ORIGIN).read_text)
                    )
        return origins
