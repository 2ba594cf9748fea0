"""Plan the next step of a protected volume's move. Any leader can continue the move from the stored state.

::

    copy snapshots while the tasks run ─► tasks stop ─► copy and clone the final snapshot ─► one change switches

The final snapshot is taken after the last task has exited, and no task starts until the move has ended. A clone that
the target reports therefore contains all data.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.orchestration.volumes.move_requests import find_move_obstacle
from cloudless.core.plan import Change, merge_changes
from cloudless.core.standbys.evacuation_causes import is_out_of_service, should_stay
from cloudless.core.standbys.fallbacks import plan_move_fallback
from cloudless.core.standbys.groups import VolumeGroup, find_volume_group, list_group_tasks
from cloudless.core.standbys.standby_choice import check_pool
from cloudless.core.standbys.switch_records import write_group
from cloudless.core.state.cluster_view import View, find_runtime_failure
from cloudless.core.volumes.downloads import find_volume_download_wait
from cloudless.core.volumes.moves import (
    abort_move,
    find_active_moves,
    find_move_error,
    get_move,
    is_copy_complete,
    switch_to_copies,
)


def list_incremental_moves(view: View) -> list[VolumeGroup]:
    groups = (VolumeGroup(tuple(volumes)) for volumes in find_active_moves(view).values())
    return [group for group in groups if get_move(group.records[0]).incremental]


def plan_move_end(view: View, group: VolumeGroup) -> Change | None:
    """Return the change that completes or aborts a move, or None if the move continues."""
    move = get_move(group.records[0])
    arrived = all(is_copy_complete(view, record) for record in group.records)
    if move.for_shutdown and not arrived and should_stay(view, group, move.node_id):
        return abort_move(view, group.volumes)
    error = (
        find_move_error(view, group.volumes, arrived=arrived)
        or check_pool(view, move.node_id, move.agent_id)
        or ("" if arrived else check_pool(view, group.node_id, group.agent_id))
        or _check_members(view, group)
    )
    if error:
        return abort_move(view, group.volumes, error)
    if arrived:
        return merge_changes(switch_to_copies(view, group.volumes), plan_move_fallback(view, group))
    is_canceled = move.for_drain and not move.final_snapshot_id and not view.nodes[group.node_id].spec.draining
    return abort_move(view, group.volumes) if is_canceled else None


def must_keep_running(view: View, group: VolumeGroup) -> bool:
    """Return whether a move waits for the target's downloads, or for a run, which is not repeated if interrupted."""
    has_run = any(task.desired.run for task in list_group_tasks(view, group))
    return has_run or bool(find_volume_download_wait(view, group.records, get_move(group.records[0]).node_id))


def plan_final_phase(view: View, group: VolumeGroup, snapshot_id: str) -> Change:
    """Return the change that stops the tasks, or that aborts the move if they could not continue on the target."""
    node_id = get_move(group.records[0]).node_id
    if (error := check_runtime(view, group)) and not is_out_of_service(view, group):
        return abort_move(view, group.volumes, error)
    if obstacle := find_move_obstacle(view, group.namespace, group.volumes, node_id):
        return abort_move(view, group.volumes, obstacle)
    records = [
        replace(record, move=replace(get_move(record), final_snapshot_id=snapshot_id)) for record in group.records
    ]
    return write_group(
        group, records, f"stop the containers of {group.describe()} to finish the move to node {node_id}"
    )


def check_runtime(view: View, group: VolumeGroup) -> str:
    """Return why a container of the group cannot be stopped if it is still running, or ""."""
    if any(find_runtime_failure(view, task) for task in list_group_tasks(view, group)):
        return f"the containers cannot be stopped, because the container runtime of node {group.node_id} has failed"
    return ""


def _check_members(view: View, group: VolumeGroup) -> str:
    current = find_volume_group(view, group.namespace, group.names[0])
    added = [name for name in current.names if name not in group.names] if current is not None else []
    return f"volume {added[0]} was added during the move and must be on the same node" if added else ""
