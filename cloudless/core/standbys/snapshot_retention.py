"""Select the undo snapshots that a volume's record keeps. A node deletes the snapshots that are no longer recorded.

The point of an undecided release is never dropped. The last point from before a series of failed releases is dropped
only when the disk is full. A copy is a complete second directory, so fewer of them are kept than of Btrfs snapshots.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace

from cloudless.core.model import ReleaseStatus, UndoSnapshot, VolumeRecord
from cloudless.core.model.node_condition import DISK_PRESSURE, INODE_PRESSURE
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_project
from cloudless.core.state.restore_points import list_unrepaired
from cloudless.core.volumes.deletions import schedule_deletion
from cloudless.core.volumes.standby_state import find_switch
from cloudless.core.volumes.volume_lookup import StoredVolume, find_copies, write_records

SNAPSHOTS_MAX = 5
COPIES_MAX = 3
LARGE_COPY_BYTES = 32 << 20
"""A larger volume has only one copy, which each release updates."""


def list_pinned_ids(view: View, namespace: str, *, only_undecided: bool = False) -> set[str]:
    project = find_project(view, namespace)
    if project is None:
        return set()
    newest = project.releases[-1]
    releases = [newest] if newest.is_monitored or newest.status is ReleaseStatus.DEPLOYING else []
    releases += [] if only_undecided else list_unrepaired(project)[:1]
    return {release.restore_point.snapshot_id for release in releases if release.restore_point is not None}


def select_base(record: VolumeRecord, pinned_ids: Collection[str]) -> str:
    """Return the copy that the next copy replaces, and from which it can therefore be made, or ""."""
    copies = _list_copies(record.undo_snapshots, pinned_ids)
    replaced = _select_surplus(copies, room=1)
    return next((copy.id for copy in reversed(replaced) if copy.source_id == record.id and not copy.is_omitted), "")


def add_snapshot(
    record: VolumeRecord, added: UndoSnapshot | None, replaced_id: str, pinned_ids: Collection[str]
) -> VolumeRecord:
    snapshots = [snapshot for snapshot in record.undo_snapshots if snapshot.id != replaced_id]
    snapshots += [added] if added is not None else []
    surplus = _select_surplus(_list_copies(snapshots, pinned_ids), room=0)
    snapshots = [snapshot for snapshot in snapshots if snapshot not in surplus]
    older = snapshots[:-SNAPSHOTS_MAX]
    kept = (snapshot for snapshot in snapshots if snapshot not in older or snapshot.id in pinned_ids)
    return replace(record, undo_snapshots=tuple(kept))


def add_displaced(record: VolumeRecord, template: UndoSnapshot) -> tuple[VolumeRecord, list[str]]:
    """Record the directory that a rollback displaces. Also return the earlier failed data, which it replaces."""
    number = 1 + max((snapshot.number for snapshot in record.undo_snapshots), default=0)
    added = replace(template, number=number, source_id=record.id, directory_id=record.id)
    restored_id = record.switch.id if record.switch is not None else ""
    earlier = (snapshot for snapshot in record.undo_snapshots if snapshot.directory_id != restored_id)
    dropped = [snapshot for snapshot in earlier if snapshot.expires_at_ms and added.expires_at_ms]
    kept = (snapshot for snapshot in record.undo_snapshots if snapshot not in dropped)
    return replace(record, undo_snapshots=(*kept, added)), [snapshot.directory_id for snapshot in dropped]


def plan_expiry(view: View, volume: StoredVolume, now_ms: int) -> Change | None:
    """Drop the failed data that has expired, and the copies on a disk that is filling up."""
    record, node = volume.record, view.nodes.get(volume.record.node_id)
    if node is None or node.info is None or find_switch(record):
        return None
    dropped = [snapshot for snapshot in record.undo_snapshots if 0 < snapshot.expires_at_ms <= now_ms]
    if shortages := [entry for entry in node.info.conditions if entry.kind in (DISK_PRESSURE, INODE_PRESSURE)]:
        is_full = not all(shortage.warning for shortage in shortages)
        pinned_ids = list_pinned_ids(view, record.namespace, only_undecided=is_full)
        dropped += _list_copies(record.undo_snapshots, pinned_ids)
        dropped += [snapshot for snapshot in record.undo_snapshots if snapshot.expires_at_ms and is_full]
    if not dropped:
        return None
    kept = replace(
        record, undo_snapshots=tuple(snapshot for snapshot in record.undo_snapshots if snapshot not in dropped)
    )
    change = write_records([replace(volume, record=kept)], f"delete old restore points of volume {record.name}")
    return schedule_deletion(view, map_dropped_directories(view, record, kept), change)


def map_dropped_directories(view: View, before: VolumeRecord, after: VolumeRecord) -> dict[str, str]:
    """Return the node of each directory that belonged to a dropped snapshot.

    The data that a user's rollback has replaced remains as an ordinary copy of the volume. So does a directory that is
    newer than the record, because tasks may have used it before the cluster state was restored from a backup.
    """
    dropped = (snapshot for snapshot in before.undo_snapshots if snapshot not in after.undo_snapshots)
    ids = {snapshot.directory_id for snapshot in dropped if snapshot.expires_at_ms or _is_copy(snapshot)} - {before.id}
    copies = (copy for copy in find_copies(view, before.namespace, before.name) if copy.held.id in ids)
    return {copy.held.id: copy.node_id for copy in copies if copy.held.created_at_ms <= before.created_at_ms}


def _is_copy(snapshot: UndoSnapshot) -> bool:
    return snapshot.directory_id not in ("", snapshot.source_id)


def _list_copies(snapshots: Iterable[UndoSnapshot], pinned_ids: Collection[str]) -> list[UndoSnapshot]:
    return [snapshot for snapshot in snapshots if _is_copy(snapshot) and snapshot.id not in pinned_ids]


def _select_surplus(copies: list[UndoSnapshot], room: int) -> list[UndoSnapshot]:
    """Return the oldest copies that must go so that `room` more can be added."""
    limit = 1 if copies and copies[-1].size_bytes > LARGE_COPY_BYTES else COPIES_MAX
    return copies[: max(0, len(copies) + room - limit)]
