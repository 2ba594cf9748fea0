"""Move a group with automatic failover to its standby after its host has stopped the tasks for a shutdown.

The agent delays the shutdown until the move is complete. Unlike the failover that would follow, the move loses nothing
and does not wait for the fence. If the move fails, the leader updates the standby instead.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core import feature_gates
from cloudless.core.model import VolumeRecord
from cloudless.core.model.node_condition import SHUTTING_DOWN, find_shutdown
from cloudless.core.orchestration.condition_evictions import is_widespread
from cloudless.core.orchestration.volumes.move_requests import can_move_incrementally, plan_volume_move
from cloudless.core.plan import Change, PutRecord
from cloudless.core.standbys.failover import is_automatic
from cloudless.core.standbys.groups import VolumeGroup, find_complete_standby, is_stopped_for_shutdown
from cloudless.core.standbys.switch_records import build_directory_id
from cloudless.core.state.cluster_view import View, feature_level_of
from cloudless.core.versions import has_reached
from cloudless.core.volumes.moves import get_move
from cloudless.errors import Conflict, NotFound


def plan_shutdown_move(view: View, group: VolumeGroup, now_ms: int, final_snapshot_id: str) -> Change | None:
    """Return the change that starts the move in its final phase, or None if the group stays."""
    if not is_automatic(group) or not is_stopped_for_shutdown(view, group):
        return None
    standby, shutdown = find_complete_standby(view, group), find_shutdown(view.nodes[group.node_id].conditions)
    if standby is None or shutdown is None or should_stay(view, group, standby.node_id):
        return None
    if not has_reached(feature_level_of(view), feature_gates.WRITER_STOPS) or not can_move_incrementally(
        view, group.volumes
    ):
        return None
    order = build_directory_id(*group.ids, shutdown.since_ms)
    if any(record.move is not None and record.move.order == order for record in group.records):
        return None  # Each shutdown gets one attempt.
    try:
        change = plan_volume_move(view, group.namespace, group.names[0], standby.node_id, order, now_ms, {}).change
    except (Conflict, NotFound):
        return None
    if change is None:
        return None
    puts = tuple(_start_final_phase(put, final_snapshot_id) for put in change.puts)
    return replace(change, puts=puts, reason=f"{change.reason}, because its host is shutting down")


def should_stay(view: View, group: VolumeGroup, target_id: str) -> bool:
    """Return whether a move would give up a complete standby without keeping the tasks available.

    That is the case if the group's host has already booted again, or if the target or most nodes shut down too.
    """
    source, target = view.nodes.get(group.node_id), view.nodes.get(target_id)
    if source is None or source.info is None or target is None or target.info is None:
        return False
    has_booted = find_shutdown(source.info.conditions) is None
    return has_booted or find_shutdown(target.info.conditions) is not None or is_widespread(view, SHUTTING_DOWN)


def _start_final_phase(put: PutRecord, snapshot_id: str) -> PutRecord:
    assert isinstance(put.record, VolumeRecord), "expected the request for a move to change only volumes"
    move = replace(get_move(put.record), for_shutdown=True, final_snapshot_id=snapshot_id)
    return PutRecord(put.key, replace(put.record, move=move))
