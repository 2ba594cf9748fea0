"""Start a controller for volume backups once the cluster has a recovery key, which every backup requires."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from cloudless.coordinator.controllers.controller import Controller
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core.model import RecoveryKeyRecord


class VolumeBackupController:
    def __init__(self, replica: Replica, build_reconciler: Callable[[], Controller]) -> None:
        self._replica = replica
        self._build_reconciler = build_reconciler

    async def run(self, term: int, committer: Committer) -> None:
        has_key = asyncio.Event()
        stop_listening = self._replica.listen(lambda applied: has_key.set() if self._is_in_use() else None)
        try:
            if not self._is_in_use():
                await has_key.wait()
        finally:
            stop_listening()
        await self._build_reconciler().run(term, committer)

    def _is_in_use(self) -> bool:
        return bool(self._replica.machine.entries_of(RecoveryKeyRecord))
