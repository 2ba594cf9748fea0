"""Compute the status of persistent volumes and their orphaned copies."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from cloudless.core.model import VolumeFailover, VolumeMove, VolumeProtection, VolumeRecord, VolumeRestore, VolumeSwitch
from cloudless.core.model.storage.data_upgrade import OtherVersion
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.core.volumes.network_drive_volumes import DriveVolume, list_drive_volumes
from cloudless.core.volumes.restore_state import find_restore, has_unfinished_restore
from cloudless.core.volumes.standby_state import find_switch
from cloudless.core.volumes.volume_lookup import VolumeCopy, find_move, find_volume, list_copies, matches_record


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeStatus:
    """The status of a volume or a copy.

    `state` is IN_USE, FREE, MOVING, RESTORING, RESTORE_FAILED, OFFLINE, LOST, RELEASED, COPY or DELETED. `revision` is
    0 if there is no record. `restore` is the state of the last restore from a backup.
    `drive` is the location of a volume on a network drive, or "" for a volume on a node's disk. `move` is the state of
    the last move. `deleted_at_ms` and `expires_at_ms` are set for a volume in a node's trash. A copy that
    a rollback with data has replaced is the undo snapshot `snapshot_number`, and may have `expires_at_ms` too.
    """

    namespace: str
    name: str
    id: str
    node_id: str
    state: str
    task_ids: tuple[str, ...] = ()
    created_at_ms: int = 0
    revision: int = 0
    drive: str = ""
    move: VolumeMove | None = None
    restore: VolumeRestore | None = None
    deleted_at_ms: int = 0
    expires_at_ms: int = 0
    protection: VolumeProtection | None = None
    switch: VolumeSwitch | None = None
    failovers: tuple[VolumeFailover, ...] = ()
    other_version: OtherVersion | None = None
    snapshot_number: int = 0


def list_volumes(view: View) -> list[VolumeStatus]:
    """Return all volumes and their copies, sorted by namespace and name. Each volume is listed before its copies."""
    recorded: list[VolumeStatus] = []
    records: dict[str, VolumeRecord] = {}
    arriving: set[str] = set()
    for entry in view.entries_of(VolumeRecord).values():
        recorded.append(describe_volume(view, entry.record, entry.mod_revision))
        records[entry.record.id] = entry.record
        if (move := find_move(entry.record)) is not None:
            arriving.add(move.id)
        if (restore := find_restore(entry.record)) is not None:
            arriving.add(restore.id)
        if (switch := find_switch(entry.record)) is not None and switch.id != entry.record.id:
            arriving.add(switch.id)
    copies = [
        _describe_copy(view, copy)
        for copy in list_copies(view)
        if copy.held.id not in arriving
        and (copy.held.id not in records or not matches_record(copy, records[copy.held.id]))
    ]
    statuses = [*recorded, *copies, *(_describe_drive(view, drive) for drive in list_drive_volumes(view))]
    return sorted(
        statuses, key=lambda status: (status.namespace, status.name, status.state == COPY, status.node_id, status.id)
    )


def find_tasks_using(view: View, volume_id: str, node_id: str) -> tuple[Task, ...]:
    """Return the tasks that may still be using a volume directory, sorted by ID."""
    return tuple(_iterate_tasks_using(view, volume_id, node_id))


def _iterate_tasks_using(view: View, volume_id: str, node_id: str) -> Iterator[Task]:
    for task_id in sorted(view.tasks_on(node_id)):
        task = view.tasks[task_id]
        if volume_id in task.desired.volume_ids.values() and not task.ended:
            yield task


def describe_volume(view: View, record: VolumeRecord, revision: int) -> VolumeStatus:
    users = find_tasks_using(view, record.id, record.node_id) if record.node_id else ()
    return VolumeStatus(
        namespace=record.namespace,
        name=record.name,
        id=record.id if record.node_id else "",
        node_id=record.node_id,
        state=_find_state(view, record, in_use=bool(users)),
        task_ids=tuple(task.id for task in users),
        created_at_ms=record.created_at_ms,
        revision=revision,
        move=record.move,
        restore=record.restore,
        protection=record.protection,
        switch=record.switch,
        failovers=record.failovers,
        other_version=record.other_version,
    )


def _find_state(view: View, record: VolumeRecord, *, in_use: bool) -> str:
    if find_restore(record) is not None:
        return "RESTORING"
    if not record.node_id:
        return "RESTORE_FAILED" if has_unfinished_restore(record) else "RELEASED"
    if find_move(record) is not None:
        return "MOVING"
    node = view.nodes.get(record.node_id)
    if node is None or node.info is None or not node.reachable:
        return "OFFLINE"
    if node.info.agent_id != record.agent_id:
        return "LOST"
    if any(entry.volume.id == record.id for entry in node.info.trash):  # The record was restored from a backup.
        return "LOST"
    return "IN_USE" if in_use else "FREE"


def _describe_copy(view: View, copy: VolumeCopy) -> VolumeStatus:
    stored = find_volume(view, copy.held.namespace, copy.held.name)
    snapshots = stored.record.undo_snapshots if stored else ()
    snapshot = next((entry for entry in reversed(snapshots) if entry.directory_id == copy.held.id), None)
    return VolumeStatus(
        namespace=copy.held.namespace,
        name=copy.held.name,
        id=copy.held.id,
        node_id=copy.node_id,
        state=COPY,
        task_ids=tuple(task.id for task in find_tasks_using(view, copy.held.id, copy.node_id)),
        created_at_ms=copy.held.created_at_ms,
        expires_at_ms=snapshot.expires_at_ms if snapshot else 0,
        snapshot_number=snapshot.number if snapshot else 0,
    )


def _describe_drive(view: View, drive: DriveVolume) -> VolumeStatus:
    """Return the status of a volume on a network drive.

    The node is only set if all tasks that use the volume run on the same node.
    """
    node_ids = sorted({task.desired.node_id for task in drive.tasks})
    is_offline = any((node := view.nodes.get(node_id)) is None or not node.reachable for node_id in node_ids)
    return VolumeStatus(
        namespace=drive.namespace,
        name=drive.name,
        id="",
        node_id=node_ids[0] if len(node_ids) == 1 else "",
        state="OFFLINE" if is_offline else "IN_USE" if drive.tasks else "FREE",
        task_ids=tuple(task.id for task in drive.tasks),
        created_at_ms=drive.created_at_ms,
        drive=drive.location,
    )
