"""The snapshots in this node's pool.

A complete snapshot is never modified, and it is not deleted while a transfer or a clone uses it. The methods raise
CloudlessError or OSError.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from weakref import WeakValueDictionary

from loguru import logger

from cloudless.agent.standbys.pool.volume_pool import VolumePool
from cloudless.agent.standbys.snapshots import files
from cloudless.agent.standbys.snapshots.files import StoredSnapshot
from cloudless.agent.state.cancellation import run_to_completion
from cloudless.errors import InsufficientDiskSpace, NotFound


class SnapshotStore:
    """Identifies snapshots by `StoredSnapshot.name`. An agent must have only one instance."""

    def __init__(self, pool: VolumePool) -> None:
        self.pool = pool
        self._users: Counter[str] = Counter()
        self._pending_deletions: set[str] = set()
        self._directory_lock = asyncio.Lock()
        self._volume_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def list_snapshots(self) -> list[StoredSnapshot]:
        """Return the complete snapshots, oldest first."""
        if not self.pool.exists:
            return []
        await self.pool.require()
        async with self._directory_lock:  # a snapshot that is being published is not yet durable
            snapshots = await asyncio.to_thread(files.read_all, self.pool.snapshots_dir)
        return [snapshot for snapshot in snapshots if snapshot.name not in self._pending_deletions]

    async def find(self, name: str) -> StoredSnapshot | None:
        return next((snapshot for snapshot in await self.list_snapshots() if snapshot.name == name), None)

    async def get(self, name: str) -> StoredSnapshot:
        snapshot = await self.find(name)
        if snapshot is None:
            raise NotFound(f"snapshot {name} does not exist on the node", hint="it may have been deleted to free space")
        return snapshot

    def lock_volume(self, volume_id: str) -> asyncio.Lock:
        """Return the lock that must be held while a snapshot of the volume is created."""
        return self._volume_locks.setdefault(volume_id, asyncio.Lock())

    async def require_space(self) -> None:
        if await self.pool.is_low_on_space():
            raise InsufficientDiskSpace(
                "snapshots are paused, because the node's volume pool is almost full and cannot grow",
                hint="free disk space on the node",
            )

    def require_wanted(self, name: str) -> None:
        """Raise NotFound if a snapshot remains on disk only because it is in use."""
        if name in self._pending_deletions:
            raise NotFound(f"snapshot {name} was deleted during its transfer")

    def has_volume(self, volume_id: str) -> bool:
        return (self.pool.subvolumes_dir / volume_id).exists()

    def get_path(self, name: str) -> Path:
        return self.pool.snapshots_dir / name / files.SUBVOLUME

    @asynccontextmanager
    async def use(self, name: str) -> AsyncIterator[Path]:
        """Yield the path of a snapshot's subvolume, and defer its deletion until the block ends."""
        async with self._retain(name):
            await self.get(name)
            yield self.get_path(name)

    @asynccontextmanager
    async def stage(self) -> AsyncIterator[Path]:
        """Yield an empty directory, which is deleted unless the block publishes it."""
        staging = self.pool.snapshots_dir / f"{files.STAGING_PREFIX}{secrets.token_hex(8)}"
        async with self._retain(staging.name):
            self._pending_deletions.add(staging.name)
            await run_blocking(lambda: staging.mkdir(0o700))
            yield staging

    async def publish(self, staging: Path, snapshot: StoredSnapshot) -> None:
        async with self._directory_lock:
            self._pending_deletions.discard(snapshot.name)
            await run_blocking(lambda: files.publish(staging, snapshot))

    async def delete(self, names: Iterable[str]) -> None:
        if not self.pool.exists:
            return
        await self.pool.require()
        for name in names:
            self._pending_deletions.add(name)
            await self._finish_deletion(name)

    async def clean_up(self) -> None:
        """Delete the directories that a crash or a failed deletion has left."""
        await self.pool.require()
        root = self.pool.snapshots_dir
        async with self._directory_lock:
            self._pending_deletions.update(
                await asyncio.to_thread(
                    lambda: [name for name in os.listdir(root) if not files.is_complete(root / name)]
                )
            )
        for name in sorted(self._pending_deletions):
            await self._try_deletion(name)

    @asynccontextmanager
    async def _retain(self, name: str) -> AsyncIterator[None]:
        self._users[name] += 1
        try:
            yield
        finally:
            self._users -= Counter((name,))
            await self._try_deletion(name)

    async def _try_deletion(self, name: str) -> None:
        try:
            await self._finish_deletion(name)
        except OSError as error:
            logger.warning("cannot delete snapshot {}: {}", name, error)

    async def _finish_deletion(self, name: str) -> None:
        async with self._directory_lock:
            if name in self._pending_deletions and name not in self._users:
                await run_blocking(lambda: files.remove(self.pool.snapshots_dir / name))
                self._pending_deletions.discard(name)


async def run_blocking(function: Callable[[], None]) -> None:
    """Run a function in a thread. Delay a cancellation until it returns, so that no cleanup runs concurrently."""
    await run_to_completion(asyncio.to_thread(function))
