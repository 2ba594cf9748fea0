"""Find the cycle that an earlier leader has started but not recorded.

The primary's agent reports the age of each snapshot on its monotonic clock, and the snapshot's label names the target.
Adoption therefore needs no record in etcd. A snapshot of unknown age is never adopted.

Transfers continue after a term ends. After a failed cycle, a leader therefore prunes the target only after it has
pruned the source and confirmed its term.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.storage_interface import Disk, PoolSnapshot
from cloudless.core.standbys.groups import VolumeGroup, find_newest_standby
from cloudless.core.standbys.snapshot_cleanup import list_common_ids
from cloudless.core.standbys.snapshot_ids import is_cycle_snapshot
from cloudless.core.standbys.standby_choice import check_pool
from cloudless.core.standbys.standby_records import build_current_standby
from cloudless.core.standbys.unrecorded_standbys import parse_standby_node
from cloudless.core.state.cluster_view import View


@dataclass(frozen=True, slots=True)
class CycleStart:
    """The ID of a cycle's snapshot. The monotonic and wall times precede the capture, so no lag is understated."""

    snapshot_id: str
    at_s: float
    at_ms: int


async def find_unfinished_cycle(context: StandbyContext, group: VolumeGroup) -> tuple[Disk, CycleStart] | None:
    """Return the target and the start of the cycle to continue."""
    asked_s, next_id = context.clock.monotonic_s(), context.build_snapshot_id()
    listed = await context.storage.list_snapshots(Disk(group.node_id, group.agent_id))
    cycles = [found for found in listed if found.volume_id in group.ids and is_cycle_snapshot(found.id)]
    newest_id = max(list_common_ids(cycles, group.ids), default="")
    standby = find_newest_standby(context.view, group)
    if standby is None or not standby.snapshot_id < newest_id < next_id:
        return None
    snapshot = next(found for found in cycles if found.id == newest_id)
    if snapshot.age_ms is None or (target := _find_target(context.view, group, snapshot)) is None:
        return None
    return target, CycleStart(snapshot.id, asked_s - snapshot.age_ms / 1000, snapshot.captured_at_ms)


def _find_target(view: View, group: VolumeGroup, snapshot: PoolSnapshot) -> Disk | None:
    node = view.nodes.get(parse_standby_node(snapshot.label))
    if node is None or node.info is None or check_pool(view, node.id, node.info.agent_id):
        return None
    retired = (former for record in group.records for former in build_current_standby(view, record).retired)
    if any(former.node_id == node.id and former.source_id in group.ids for former in retired):
        return None  # A sweep may be deleting the snapshot on that node.
    return Disk(node.id, node.info.agent_id)
