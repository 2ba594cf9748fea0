"""List the undo snapshots of a volume, and plan a revert to one of them. `snapshot_orders` records the snapshots."""

from __future__ import annotations

from collections.abc import Collection

from cloudless.core.model import (
    SwitchKind,
    UndoSnapshot,
    VolumeRecord,
    VolumeSwitch,
)
from cloudless.core.plan import Change
from cloudless.core.standbys.conversion import find_restart_obstacle
from cloudless.core.standbys.groups import VolumeGroup, find_volume_group, is_moving
from cloudless.core.standbys.standby_choice import check_disk, check_pool
from cloudless.core.standbys.switch_records import start_switch
from cloudless.core.state.cluster_view import View
from cloudless.core.state.restore_points import find_snapshot
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.database_versions import has_other_major
from cloudless.core.volumes.operations import VolumeRequest, require_allowed
from cloudless.core.volumes.task_binding import describe_newer_copy
from cloudless.core.volumes.volume_lookup import find_copies
from cloudless.errors import Conflict, NotFound

RECENT_MS = 86_400_000

Existing = Collection[tuple[str, str]]
"""The directory ID and snapshot ID of each snapshot that a node stores."""


def get_snapshot_group(view: View, namespace: str, name: str) -> VolumeGroup:
    """Return the group of a volume whose node is available. Raises NotFound or Conflict."""
    group = find_volume_group(view, namespace, name)
    if group is None:
        message = f"volume {qualified(namespace, name)} does not exist on any node"
        raise NotFound(message, hint="run `cloudless volume list`")
    require_snapshot_disk(view, group)
    return group


def check_snapshot_disk(view: View, group: VolumeGroup, snapshot_id: str = "") -> str:
    """Return why the group's disk is unavailable, or its pool if that stores the snapshot. Otherwise, return ""."""
    snapshots = (find_snapshot(record, snapshot_id) for record in group.records)
    needs_pool = any(snapshot is not None and not snapshot.directory_id for snapshot in snapshots)
    return (check_pool if needs_pool else check_disk)(view, group.node_id, group.agent_id)


def require_snapshot_disk(view: View, group: VolumeGroup, snapshot_id: str = "") -> None:
    if outage := check_snapshot_disk(view, group, snapshot_id):
        raise Conflict(
            f"the snapshots of {group.describe()} are unavailable, because {outage}",
            hint="try again when the node has recovered",
        )


def is_stored(view: View, record: VolumeRecord, snapshot: UndoSnapshot, existing: Existing) -> bool:
    """Return whether the volume's node has a snapshot, or the directory that the snapshot has become."""
    copies = (copy for copy in find_copies(view, record.namespace, record.name) if copy.node_id == record.node_id)
    return (snapshot.source_id, snapshot.id) in existing or any(
        copy.held.id == snapshot.directory_id for copy in copies
    )


def list_usable_snapshots(view: View, group: VolumeGroup, name: str, existing: Existing) -> list[UndoSnapshot]:
    """Return the snapshots of a volume, except those that are missing for any volume that was captured with it."""
    recorded = ((record, snapshot) for record in group.records for snapshot in record.undo_snapshots)
    missing_ids = {snapshot.id for record, snapshot in recorded if not is_stored(view, record, snapshot, existing)}
    snapshots = group.records[group.names.index(name)].undo_snapshots
    return [snapshot for snapshot in snapshots if snapshot.id not in missing_ids and not snapshot.is_omitted]


def get_usable_snapshot(view: View, group: VolumeGroup, name: str, number: int, existing: Existing) -> UndoSnapshot:
    for snapshot in list_usable_snapshots(view, group, name, existing):
        if snapshot.number == number:
            return snapshot
    full_name = qualified(group.namespace, name)
    raise NotFound(
        f"volume {full_name} has no snapshot {number}",
        hint=f"run `cloudless volume snapshots {full_name}` to see the available snapshots",
    )


def select_captured(group: VolumeGroup, snapshot: UndoSnapshot) -> VolumeGroup:
    """Return the volumes that a snapshot covers, which excludes the volumes that joined the group later."""
    own = ((volume, find_snapshot(volume.record, snapshot.id)) for volume in group.volumes)
    return VolumeGroup(tuple(volume for volume, found in own if found is not None and not found.is_omitted))


def find_source_id(record: VolumeRecord, snapshot_id: str) -> str:
    """Return the directory that a snapshot was taken from. After a revert, this may be a copy of the volume."""
    snapshot = find_snapshot(record, snapshot_id)
    return snapshot.source_id if snapshot is not None else record.id


def plan_revert(
    view: View, group: VolumeGroup, snapshot: UndoSnapshot, order: str, now_ms: int, *, with_release: bool = False
) -> Change:
    """Return the change that starts a revert. Raises Conflict."""
    for volume in group.volumes:
        if is_moving(volume.record):
            message = f"volume {volume.record.name} cannot be reverted while it is being moved"
            raise Conflict(message, hint="cancel the move first, because snapshots do not move with the volume")
        require_allowed(volume.record, VolumeRequest.REVERT)
        if newer := describe_newer_copy(view, volume.record):
            raise Conflict(newer)
        if has_other_major(volume.record, find_source_id(volume.record, snapshot.id)):
            message = f"the snapshot of volume {volume.record.name} is from another major version of its database"
            raise Conflict(message, hint="run `cloudless rollback`, which switches the image and the data together")
    if obstacle := find_restart_obstacle(view, group):
        raise Conflict(f"{group.describe()} cannot be reverted: {obstacle}")
    switch = VolumeSwitch(
        order=order,
        kind=SwitchKind.REVERT,
        node_id=group.node_id,
        agent_id=group.agent_id,
        snapshot_id=snapshot.id,
        captured_at_ms=snapshot.captured_at_ms,
        ordered_at_ms=now_ms,
        with_release=with_release,
    )
    return start_switch(view, select_captured(group, snapshot), switch)


def warn_about_move(record: VolumeRecord, now_ms: int) -> str:
    """Return a warning if a move would discard the undo snapshot of a recent release, or ""."""
    recent = [snapshot for snapshot in record.undo_snapshots if now_ms - snapshot.captured_at_ms < RECENT_MS]
    if not recent:
        return ""
    name = qualified(record.namespace, record.name)
    return f"moving volume {name} discards its snapshot from before {recent[-1].label}"
