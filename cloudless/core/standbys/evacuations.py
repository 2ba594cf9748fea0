"""Select the target of an evacuation, and plan the change that starts its move. `evacuation_causes` has the policy."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, replace

from cloudless.core.model import VolumeMove, VolumeRecord
from cloudless.core.model.node_condition import find_shutdown
from cloudless.core.orchestration.volumes.move_requests import can_move_incrementally, plan_volume_move
from cloudless.core.plan import Change, PutRecord
from cloudless.core.standbys.evacuation_causes import (
    POLICIES,
    EvacuationCause,
    has_runtime_failed,
    is_out_of_service,
)
from cloudless.core.standbys.evacuation_history import list_left_nodes, record_departure
from cloudless.core.standbys.failover import check_primary, is_automatic
from cloudless.core.standbys.groups import (
    VolumeGroup,
    find_complete_standby,
    find_newest_standby,
    find_volume_group,
    is_moving,
)
from cloudless.core.standbys.standby_choice import choose_standby
from cloudless.core.standbys.switch_records import build_directory_id, write_group
from cloudless.core.standbys.writer_stops import is_writer_stop_due
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.moves import get_move
from cloudless.errors import Conflict, NotFound


@dataclass(frozen=True, slots=True)
class Evacuation:
    """One attempt to move a group off its node.

    `failed_ids` are the targets of earlier attempts.
    `final_snapshot_id` is used if the tasks have already stopped for a shutdown.
    """

    cause: EvacuationCause
    now_ms: int
    failed_ids: Collection[str] = ()
    final_snapshot_id: str = ""


def plan_evacuation(view: View, group: VolumeGroup, evacuation: Evacuation) -> Change | None:
    """Return the change that starts the move, or None if the group stays for now.

    Raises Conflict if any node may be the target, but none can take the group.
    """
    policy = POLICIES[evacuation.cause]
    if not _is_due(view, group, evacuation.cause):
        return None
    left_ids = list_left_nodes(group, evacuation.now_ms)
    if not policy.needs_standby:
        return _plan_move_to_any_node(view, group, evacuation, avoid=left_ids.union(evacuation.failed_ids))
    standby = find_complete_standby(view, group)
    if standby is None or check_primary(view, group) or (policy.is_fault and standby.node_id in left_ids):
        return None
    with suppress(Conflict, NotFound):
        return _plan_move(view, group, evacuation, standby.node_id)
    return None


def record_evacuation_failure(group: VolumeGroup, error: str) -> Change | None:
    """Store why no move can start, so that users see it as a failed move. Return None if it is already stored."""
    unstarted = VolumeMove(order="", node_id="", agent_id="", id="", for_drain=True)
    records = tuple(replace(record, move=replace(record.move or unstarted, fault=error)) for record in group.records)
    reason = f"{group.describe()} cannot leave node {group.node_id}: {error}"
    return write_group(group, records, reason) if records != group.records else None


def can_drain(view: View, record: VolumeRecord) -> bool:
    """Return whether a protected volume is leaving its node, or could start to do so now."""
    group = find_volume_group(view, record.namespace, record.name)
    with suppress(Conflict):
        evacuation = Evacuation(EvacuationCause.DRAIN, 0)
        return is_moving(record) or (group is not None and plan_evacuation(view, group, evacuation) is not None)
    return False


def describe_runtime_move(view: View, namespace: str, name: str) -> str:
    """Return the advice for a volume that can leave its node because Docker has failed, or ""."""
    group = find_volume_group(view, namespace, name)
    if group is None or not has_runtime_failed(view, group) or check_primary(view, group):
        return ""
    evacuation = Evacuation(EvacuationCause.RUNTIME_FAILURE, 0)
    can_move = is_automatic(group) and plan_evacuation(view, group, evacuation) is not None
    if not can_move and not any(map(is_moving, group.records)):
        return ""
    return f"Keep {group.node_id} running, so that the cluster can try to move the volume without loss."


def _is_due(view: View, group: VolumeGroup, cause: EvacuationCause) -> bool:
    if cause is EvacuationCause.SHUTDOWN:  # If the move fails, the stop limits the lag for the failover that follows.
        order = _build_order(view, group, cause)
        was_tried = any(record.move is not None and record.move.order == order for record in group.records)
        return not was_tried and not is_writer_stop_due(view, group)
    return cause is EvacuationCause.DRAIN or is_out_of_service(view, group)


def _build_order(view: View, group: VolumeGroup, cause: EvacuationCause) -> str:
    """A shutdown always has the same order, so that even a new leader makes only one attempt."""
    shutdown = find_shutdown(view.nodes[group.node_id].conditions) if cause is EvacuationCause.SHUTDOWN else None
    return build_directory_id(*group.ids, shutdown.since_ms if shutdown is not None else view.revision)


def _plan_move_to_any_node(view: View, group: VolumeGroup, evacuation: Evacuation, avoid: set[str]) -> Change | None:
    """The nodes in `avoid` are the last resort."""
    _require_pool(view, group)
    standby = find_newest_standby(view, group)
    if standby is not None and standby.node_id not in avoid:
        with suppress(Conflict, NotFound):
            return _plan_move(view, group, evacuation, standby.node_id)
    return _plan_move(view, group, evacuation, choose_standby(view, group, avoid).id)


def _plan_move(view: View, group: VolumeGroup, evacuation: Evacuation, node_id: str) -> Change | None:
    _require_pool(view, group)
    order = _build_order(view, group, evacuation.cause)
    change = plan_volume_move(view, group.namespace, group.names[0], node_id, order, evacuation.now_ms, {}).change
    if change is None:
        return None
    puts = tuple(_record_cause(put, evacuation) for put in change.puts)
    return replace(change, puts=puts, reason=f"{change.reason}, because {evacuation.cause.value}")


def _require_pool(view: View, group: VolumeGroup) -> None:
    if not can_move_incrementally(view, group.volumes):
        raise Conflict(f"{group.describe()} is not in the node's pool yet; move it with `cloudless volume move`")


def _record_cause(put: PutRecord, evacuation: Evacuation) -> PutRecord:
    record, cause = put.record, evacuation.cause
    assert isinstance(record, VolumeRecord), "expected the request for a move to change only volumes"
    move = replace(get_move(record), for_drain=cause is EvacuationCause.DRAIN)
    if cause is EvacuationCause.SHUTDOWN:
        move = replace(move, for_shutdown=True, final_snapshot_id=evacuation.final_snapshot_id)
    if POLICIES[cause].is_fault:
        record = record_departure(record, evacuation.now_ms)
    return PutRecord(put.key, replace(record, move=move))
