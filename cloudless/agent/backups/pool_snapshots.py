"""Take the temporary snapshots from which volumes in the pool are backed up."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from loguru import logger

from cloudless.adapters.btrfs.subvolumes import create_snapshot, delete_subvolume
from cloudless.adapters.volume_backups.source_tree import TreeUsage, measure_tree
from cloudless.agent.state.pool_layout import CONTENT, POOL_STAGING, SUBVOLUMES


class BackupSnapshots:
    """The snapshots of one backup. They are writable, because restic stores temporary files next to the data."""

    def __init__(self, data_dir: Path, volume_ids: Sequence[str]) -> None:
        self._data_dir = data_dir
        self._snapshots = {id: data_dir / POOL_STAGING / f"backup-{secrets.token_hex(8)}" for id in volume_ids}
        # With a single thread, the deletion runs after a creation whose caller has been canceled.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="backup-snapshot")
        self.captured_at_ms = 0

    def path_of(self, volume_id: str) -> Path:
        return self._snapshots[volume_id] / CONTENT

    async def create(self) -> None:
        for volume_id, snapshot in self._snapshots.items():
            source = self._data_dir / SUBVOLUMES / volume_id
            await asyncio.wrap_future(self._thread.submit(create_snapshot, source, snapshot, read_only=False))
        self.captured_at_ms = time.time_ns() // 1_000_000  # A backup must contain nothing from after its time.

    async def measure(self, volume_id: str) -> TreeUsage:
        return await asyncio.to_thread(measure_tree, self.path_of(volume_id))

    async def delete(self) -> None:
        deletion = asyncio.wrap_future(self._thread.submit(self._delete))
        self._thread.shutdown(wait=False)
        await asyncio.shield(deletion)

    def _delete(self) -> None:
        for snapshot in self._snapshots.values():
            try:
                delete_subvolume(snapshot)
            except OSError as error:
                logger.warning("cannot delete the temporary snapshot {}: {}", snapshot, error)
