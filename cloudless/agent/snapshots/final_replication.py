"""Wait until the standbys have the last writes of this node's stopped tasks, before the host shuts down.

The leader starts the cycles. It deletes the snapshot that a standby is based on only after it has recorded a newer
snapshot, so that deletion serves as the acknowledgment.
"""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.agent.snapshots.store import SnapshotStore
from cloudless.core.standbys.snapshot_ids import is_cycle_snapshot
from cloudless.ports import Clock

POLL_S = 0.2


async def wait_for_replication(store: SnapshotStore, volume_ids: Iterable[str], clock: Clock) -> None:
    """Wait until all existing cycle snapshots have been superseded. The caller must limit the wait."""
    outdated: set[str] = set()
    for volume_id in volume_ids:
        async with store.lock_volume(volume_id):  # A capture in progress may have started before the tasks stopped.
            own = (snapshot for snapshot in await store.list_snapshots() if snapshot.volume_id == volume_id)
            outdated.update(snapshot.name for snapshot in own if is_cycle_snapshot(snapshot.id))
    while any(snapshot.name in outdated for snapshot in await store.list_snapshots()):
        await clock.sleep(POLL_S)
