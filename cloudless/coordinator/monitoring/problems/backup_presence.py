"""Check that the file of the last backup still exists.

A backup in a data directory is checked by each coordinator that stores it, and a backup in a shared target is checked
by the leader. The result reaches the other coordinators in peer heartbeats.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from loguru import logger

from cloudless.adapters.state_backups.storage_targets import open_target
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core.backups.state.schedule_and_status_queries import list_backup_holders, status_of
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

CHECK_PERIOD_S = 10.0
BUCKET_CHECK_PERIOD_S = 300.0
"""Buckets are checked less often, because providers charge for each request."""


class BackupPresence:
    """Checks the last backup periodically. `missing` is the backup's name if its file was not found, or ""."""

    def __init__(
        self, own_id: str, replica: Replica, clock: Clock, data_dir: Path, is_leader: Callable[[], bool]
    ) -> None:
        self._data_dir = data_dir
        self._own_id = own_id
        self._replica = replica
        self._clock = clock
        self._is_leader = is_leader
        self.missing = ""

    async def run(self) -> None:
        await self._replica.loaded.wait()
        while True:
            await self.check()
            in_bucket = status_of(self._replica.machine).last_target.startswith("s3://") and self._is_leader()
            await self._clock.sleep(BUCKET_CHECK_PERIOD_S if in_bucket else CHECK_PERIOD_S)

    async def check(self) -> None:
        """Update `missing`. A target that cannot be listed proves nothing, so the previous result is then kept."""
        status, holders = status_of(self._replica.machine), list_backup_holders(self._replica.machine)
        if not status.last_name or not (self._own_id in holders if holders else self._is_leader()):
            self.missing = ""
            return
        target = "" if self._own_id in status.copied_to else status.last_target
        try:
            backups = await asyncio.to_thread(lambda: open_target(target, self._data_dir).list())
        except CloudlessError as error:
            logger.debug("cannot check whether the last backup exists: {}", error)
            return
        # A manual backup may have pruned the last scheduled backup, which is then no loss.
        exists = any(
            backup.named.name == status.last_name or backup.named.created_at_ms >= status.last_success_at_ms
            for backup in backups
        )
        self.missing = "" if exists else status.last_name
