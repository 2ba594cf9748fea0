"""Move protected volumes off a draining node, to their standby if possible."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace

from cloudless.core.model import VolumeMove, VolumeRecord
from cloudless.core.orchestration.volumes.move_requests import can_move_incrementally, plan_volume_move
from cloudless.core.plan import Change
from cloudless.core.standbys.groups import VolumeGroup, find_newest_standby, find_volume_group, is_moving
from cloudless.core.standbys.standby_choice import check_disk, choose_standby
from cloudless.core.standbys.switch_records import build_directory_id, write_group
from cloudless.core.state.cluster_view import View
from cloudless.errors import Conflict, NotFound


def is_draining(view: View, group: VolumeGroup) -> bool:
    return not check_disk(view, group.node_id, group.agent_id) and view.nodes[group.node_id].spec.draining


def plan_drain_move(view: View, group: VolumeGroup, now_ms: int, avoid: Collection[str] = ()) -> Change | None:
    """Return the change that starts the move. The nodes in `avoid` are the last resort. Raises Conflict."""
    if not can_move_incrementally(view, group.volumes):
        raise Conflict(f"{group.describe()} is not in the node's pool yet; move it with `cloudless volume move`")
    order = build_directory_id(*group.ids, view.revision)

    def plan_move(node_id: str) -> Change | None:
        return plan_volume_move(
            view, group.namespace, group.names[0], node_id, order, now_ms, {}, for_drain=True
        ).change

    standby = find_newest_standby(view, group)
    if standby is not None and standby.node_id not in avoid:
        with suppress(Conflict, NotFound):
            return plan_move(standby.node_id)
    return plan_move(choose_standby(view, group, avoid).id)


def can_drain(view: View, record: VolumeRecord) -> bool:
    """Return whether a protected volume is leaving its node, or could start to do so now."""
    group = find_volume_group(view, record.namespace, record.name)
    try:
        return is_moving(record) or (group is not None and plan_drain_move(view, group, 0) is not None)
    except Conflict:
        return False


def record_drain_failure(group: VolumeGroup, error: str) -> Change | None:
    """Store why no move can start, so that users see it as a failed move. Return None if it is already stored."""
    unstarted = VolumeMove(order="", node_id="", agent_id="", id="", for_drain=True)
    records = tuple(replace(record, move=replace(record.move or unstarted, fault=error)) for record in group.records)
    reason = f"{group.describe()} cannot leave node {group.node_id}: {error}"
    return write_group(group, records, reason) if records != group.records else None
