"""Wait until other nodes have the last writes of this node's stopped tasks, before the host shuts down.

The leader either moves a volume to its standby, which deletes the directory on this node, or updates the standby. It
deletes the snapshot that a standby is based on only after it has recorded a newer snapshot. Either deletion serves as
the acknowledgment.
"""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.agent.standbys.snapshots.store import SnapshotStore
from cloudless.core.standbys.snapshot_ids import is_cycle_snapshot
from cloudless.ports import Clock

POLL_S = 0.2
CYCLES = 2
"""The leader may have started the first cycle before it saw that the tasks had stopped, and may still start a move."""


async def wait_for_replication(store: SnapshotStore, volume_ids: Sequence[str], clock: Clock) -> None:
    """Wait until each volume has left the node or has a current standby. The caller must limit the wait."""
    if not volume_ids:
        return  # A pool that holds only standbys must not delay the shutdown, even if it hangs.
    for _ in range(CYCLES):
        outdated = await _list_cycle_snapshots(store, volume_ids)
        while await _is_pending(store, outdated):
            await clock.sleep(POLL_S)


async def _is_pending(store: SnapshotStore, outdated: set[str]) -> bool:
    remaining = (snapshot for snapshot in await store.list_snapshots() if snapshot.name in outdated)
    return any(store.has_volume(snapshot.volume_id) for snapshot in remaining)


async def _list_cycle_snapshots(store: SnapshotStore, volume_ids: Sequence[str]) -> set[str]:
    names: set[str] = set()
    for volume_id in volume_ids:
        async with store.lock_volume(volume_id):  # A capture in progress may have started before the tasks stopped.
            own = (snapshot for snapshot in await store.list_snapshots() if snapshot.volume_id == volume_id)
            names.update(snapshot.name for snapshot in own if is_cycle_snapshot(snapshot.id))
    return names
