"""Plan the steps for moving volumes to another node. The plan depends only on the cluster state.

::

    move requested ─► the target downloads images ─► tasks stop ─► the target copies the data ─► one change switches
                   └► error or `cancel`: the volume is unchanged and the copy is deleted

Each move request gives its copy a unique ID, and an agent reports the copy only when it is complete and stored on disk.
After the `downloads`, no task starts with the volume (see `task_binding`), and copying starts after the last task has
exited. A reported copy therefore contains all data, regardless of which leader started it. An unreported copy only
costs time. The old directory is deleted by the same change that switches the volume to the copy, never earlier.

`core.standbys.incremental_moves` plans the moves of protected volumes.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import VolumeMove, VolumeRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.node_features import FEATURE_DESCRIPTIONS, MOVE_VOLUMES
from cloudless.core.volumes.deletions import schedule_deletion
from cloudless.core.volumes.directory_installs import Cause, Installation, install_directories
from cloudless.core.volumes.downloads import find_volume_download_wait, has_download_failed
from cloudless.core.volumes.status import find_tasks_using
from cloudless.core.volumes.volume_lookup import StoredVolume, find_blocking_move, find_move, write_records

PROGRESS_STEP = 0.1
"""The fraction of a volume that must be copied between two progress updates."""


@dataclass(frozen=True, slots=True)
class Transfer:
    """A request to copy a volume from the directory `source_id` to the directory `move.id` on `move.node_id`."""

    namespace: str
    name: str
    source_node: str
    source_id: str
    move: VolumeMove


@dataclass(frozen=True, slots=True)
class MovePlan:
    """The changes to commit and the transfers to run for volume moves. `active_count` is the number of moves."""

    changes: tuple[Change, ...] = ()
    transfers: tuple[Transfer, ...] = ()
    active_count: int = 0


def find_active_moves(view: View) -> dict[str, list[StoredVolume]]:
    """Group the volumes that are being moved by their move request. Each group is sorted by name."""
    moves: dict[str, list[StoredVolume]] = {}
    for _, stored in sorted(view.entries_of(VolumeRecord).items()):
        record = stored.record
        if (move := find_move(record)) is not None:
            moves.setdefault(move.order, []).append(StoredVolume(record, stored.mod_revision))
    return moves


def get_move(record: VolumeRecord) -> VolumeMove:
    assert record.move is not None, "expected a move in the volume's record"
    return record.move


def plan_moves(view: View) -> MovePlan:
    """Plan the next store changes and data transfers for the active volume moves that are not incremental."""
    changes: list[Change] = []
    transfers: list[Transfer] = []
    moves = [volumes for volumes in find_active_moves(view).values() if not get_move(volumes[0].record).incremental]
    for volumes in moves:
        missing = [volume.record for volume in volumes if not is_copy_complete(view, volume.record)]
        if error := find_move_error(view, volumes, arrived=not missing):
            changes.append(abort_move(view, volumes, error))
        elif get_move(volumes[0].record).awaits_downloads:
            changes.extend(filter(None, [plan_download_step(view, volumes)]))
        elif not missing:
            changes.append(switch_to_copies(view, volumes))
        elif not any(find_tasks_using(view, volume.record.id, volume.record.node_id) for volume in volumes):
            transfers.extend(_build_transfer(record) for record in missing)
    return MovePlan(tuple(changes), tuple(transfers), len(moves))


def plan_download_step(view: View, volumes: Sequence[StoredVolume]) -> Change | None:
    """Record whether a move waits for its target's downloads, or abort the move if a download has failed."""
    records = [volume.record for volume in volumes]
    if find_blocking_move(records[0]) is not None:
        return None
    move = get_move(records[0])
    wait = find_volume_download_wait(view, records, move.node_id)
    if has_download_failed(wait):
        return abort_move(view, volumes, wait)
    if bool(wait) == move.awaits_downloads:
        return None
    updated = [replace(record, move=replace(get_move(record), awaits_downloads=bool(wait))) for record in records]
    return write_records(
        [replace(volume, record=record) for volume, record in zip(volumes, updated, strict=True)],
        f"the move of volume {_join_names(volumes)} {f'waits, because {wait}' if wait else 'needs no more downloads'}",
    )


def find_move_error(view: View, volumes: Sequence[StoredVolume], *, arrived: bool) -> str:
    """Return the reason why a volume move cannot proceed, or "" if it can.

    If `arrived` is true, the copies are complete and the source node is no longer required.
    """
    record, move = volumes[0].record, volumes[0].record.move
    assert move is not None, "expected a move in progress when validating a volume move"
    return _check_node(view, move.node_id, move.agent_id, is_target=True) or (
        "" if arrived else _check_node(view, record.node_id, record.agent_id, is_target=False)
    )


def abort_move(view: View, volumes: Sequence[StoredVolume], error: str = "") -> Change:
    """Return the etcd transaction that aborts moving the given volumes to another node. The volumes stay on their
    current node.

    An empty `error` means that a user canceled the move.
    """
    puts, preconditions, to_delete = [], [], {}
    for volume in volumes:
        record, move = volume.record, volume.record.move
        assert move is not None, "expected a move in progress when aborting a volume move"
        key = keys.volume(record.namespace, record.name)
        # If a lost node returns with the copy, the copy must not be mistaken for a newer volume.
        since_ms = max(record.created_at_ms, move.ordered_at_ms)
        updated = replace(record, created_at_ms=since_ms, move=replace(move, fault=str(error)) if error else None)
        puts.append(PutRecord(key, updated))
        preconditions.append(Precondition(key, volume.mod_revision))
        source = view.nodes.get(record.node_id)
        if source is not None and source.reachable:  # Otherwise a complete copy may be the only remaining data.
            to_delete[move.id] = move.node_id
    change = Change(puts=tuple(puts), preconditions=tuple(preconditions))
    reason = (
        f"volume {_join_names(volumes)} was not moved and remains on node {volumes[0].record.node_id}: "
        f"{error or 'the move was canceled'}"
    )
    return replace(schedule_deletion(view, to_delete, change), reason=reason)


def record_progress(volume: StoredVolume, copied_bytes: int) -> Change:
    """Return the store change that records the progress of a volume move in bytes."""
    record = volume.record
    assert record.move is not None, "expected a move in progress when recording the number of copied bytes"
    key = keys.volume(record.namespace, record.name)
    return Change(
        puts=(PutRecord(key, replace(record, move=replace(record.move, copied_bytes=copied_bytes))),),
        preconditions=(Precondition(key, volume.mod_revision),),
        reason=f"volume {record.name}: {copied_bytes >> 20} MiB copied",
        routine=True,
    )


def switch_to_copies(view: View, volumes: Sequence[StoredVolume]) -> Change:
    """Return the change that completes a move, and schedules the old directories for deletion."""
    installations = []
    for volume in volumes:
        move = get_move(volume.record)
        installations.append(Installation(volume, move.id, move.node_id, move.agent_id, move.ordered_at_ms))
    reason = f"volume {_join_names(volumes)} is now on node {installations[0].node_id}"
    return install_directories(view, Cause.MOVE, installations, reason)


def is_copy_complete(view: View, record: VolumeRecord) -> bool:
    """Return whether the agent on the target node has a complete copy of the volume."""
    move = record.move
    node = view.nodes.get(move.node_id) if move is not None else None
    if move is None or node is None or node.info is None or node.info.agent_id != move.agent_id:
        return False
    return any(directory.id == move.id for directory in node.info.volumes)


def _check_node(view: View, node_id: str, agent_id: str, *, is_target: bool) -> str:
    node = view.nodes.get(node_id)
    if node is None or node.info is None:
        return f"node {node_id} was removed"
    if not node.reachable or node.info.stale:
        return f"node {node_id} is offline"
    if node.info.agent_id != agent_id:
        return f"the data disk of node {node_id} has been replaced"
    if MOVE_VOLUMES not in node.info.capabilities:
        reason = node.info.unable.get(MOVE_VOLUMES, "the agent has not reported this feature")
        return f"node {node_id} cannot {FEATURE_DESCRIPTIONS[MOVE_VOLUMES]}: {reason}"
    if is_target and node.has_old_agent:
        return f"node {node_id} needs an upgrade of its agent"
    if is_target and not node.schedulable:
        return f"node {node_id} is {'being drained' if node.spec.draining else 'cordoned'}"
    return ""


def _build_transfer(record: VolumeRecord) -> Transfer:
    assert record.move is not None, "cannot create a transfer for a volume that is not being moved"
    return Transfer(record.namespace, record.name, record.node_id, record.id, record.move)


def _join_names(volumes: Sequence[StoredVolume]) -> str:
    return ", ".join(volume.record.name for volume in volumes)
