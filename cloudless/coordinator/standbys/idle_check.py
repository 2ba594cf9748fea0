"""Check whether a standby still equals its primary, so that a replication cycle can be skipped.

The checks that start together share one query to each node, and therefore one flush of its pool. A check never uses a
query that was sent before the check started, because the result could lack a write.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from cloudless.coordinator.standbys.storage_interface import Disk, PoolSnapshot, StandbyStorage
from cloudless.coordinator.state.job_runner import JobRunner
from cloudless.errors import CloudlessError

SNAPSHOT_AGE_MAX_MS = 3_600_000
"""Even an unchanged volume is transferred this often, which tests the whole path to its standby."""
QUERY_TIMEOUT_S = 3.0
"""The limit by which a slow flush or node can delay a cycle."""


@dataclass(slots=True)
class _Query:
    compared_ids: list[str] = field(default_factory=list)
    snapshots: Sequence[PoolSnapshot] = ()
    done: asyncio.Event = field(default_factory=asyncio.Event)


class IdleCheck:
    def __init__(self, storage: StandbyStorage, jobs: JobRunner) -> None:
        self._storage = storage
        self._jobs = jobs
        self._unsent: dict[Disk, _Query] = {}

    async def is_current(self, source: Disk, target: Disk, volume_ids: Sequence[str], snapshot_id: str) -> bool:
        """Return whether no volume has changed since a snapshot, and the target still has that snapshot."""
        required = {(volume_id, snapshot_id) for volume_id in volume_ids}
        originals = await self._list_snapshots(source, volume_ids)
        if not required <= {(snapshot.volume_id, snapshot.id) for snapshot in originals if _is_reusable(snapshot)}:
            return False
        copies = await self._list_snapshots(target, ())
        return required <= {(snapshot.volume_id, snapshot.id) for snapshot in copies}

    async def _list_snapshots(self, disk: Disk, compared_ids: Sequence[str]) -> Sequence[PoolSnapshot]:
        if disk not in self._unsent:
            self._unsent[disk] = _Query()
            self._jobs.start(f"listing the snapshots on node {disk.node_id}", self._send(disk))
        query = self._unsent[disk]
        query.compared_ids.extend(compared_ids)
        await query.done.wait()
        return query.snapshots

    async def _send(self, disk: Disk) -> None:
        """A failed query lists nothing. The cycle then runs, and reports the cause."""
        query = self._unsent.pop(disk)
        try:
            with suppress(CloudlessError, TimeoutError):
                async with asyncio.timeout(QUERY_TIMEOUT_S):
                    query.snapshots = await self._storage.list_snapshots(disk, query.compared_ids)
        finally:
            query.done.set()


def _is_reusable(snapshot: PoolSnapshot) -> bool:
    return snapshot.is_current and snapshot.age_ms is not None and snapshot.age_ms < SNAPSHOT_AGE_MAX_MS
