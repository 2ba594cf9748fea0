"""Detect that a running full copy has become unnecessary, because a node with a common snapshot has returned."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.retries import retry
from cloudless.coordinator.standbys.storage_interface import Disk
from cloudless.core.standbys.base_snapshots import find_base_node_id, find_base_volume_id
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.standbys.standby_choice import check_pool, choose_standby
from cloudless.core.state.cluster_view import View
from cloudless.errors import Conflict, NotFound

POLL_PERIOD_S = 2.0


def find_other_base(view: View, group: VolumeGroup, target: Disk, failed_node_ids: Collection[str]) -> Disk | None:
    """Return a disk other than `target` that would need only an increment, unless it fails while it is available."""
    node = view.nodes.get(find_base_node_id(view, group))
    if node is None or node.info is None or node.id == target.node_id:
        return None
    disk = Disk(node.id, node.info.agent_id)
    return None if node.id in failed_node_ids and _is_best_target(view, group, disk) else disk


async def wait_for_base(context: StandbyContext, group: VolumeGroup, disk: Disk) -> None:
    """Return when a disk can store the standby. Raises NotFound if it would need a full copy too."""
    while not _is_best_target(context.view, group, disk):
        await context.clock.sleep(POLL_PERIOD_S)
    await retry(context.clock, lambda: _require_common_snapshots(context, group, disk))


def _is_best_target(view: View, group: VolumeGroup, disk: Disk) -> bool:
    if not check_pool(view, disk.node_id, disk.agent_id):
        with suppress(Conflict):
            return choose_standby(view, group, preferred_id=disk.node_id).id == disk.node_id
    return False


async def _require_common_snapshots(context: StandbyContext, group: VolumeGroup, disk: Disk) -> None:
    existing = {(snapshot.volume_id, snapshot.id) for snapshot in await context.storage.list_snapshots(disk)}
    on_primary = await context.storage.list_snapshots(Disk(group.node_id, group.agent_id))
    volume_ids = {snapshot.volume_id for snapshot in on_primary if (snapshot.volume_id, snapshot.id) in existing}
    for record in group.records:
        if volume_ids.isdisjoint((record.id, find_base_volume_id(context.view, record))):
            raise NotFound(f"nodes {group.node_id} and {disk.node_id} have no common snapshot of volume {record.name}")
