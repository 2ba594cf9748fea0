"""Record the snapshots that are taken before releases, and plan a revert to such a snapshot.

A snapshot is recorded in the transaction that admits its releases. Users see only recorded snapshots, so a capture that
finishes late, or that a former leader requested, is never presented as the state before a release.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import (
    EventRecord,
    Severity,
    SwitchKind,
    UndoSnapshot,
    VolumeRecord,
    VolumeSwitch,
    WorkloadRecord,
)
from cloudless.core.plan import Change, PutRecord
from cloudless.core.standbys.conversion import find_restart_obstacle
from cloudless.core.standbys.groups import VolumeGroup, find_volume_group, is_moving
from cloudless.core.standbys.standby_choice import check_pool
from cloudless.core.standbys.switch_records import start_switch, write_group
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_project, is_compose_service
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.database_versions import has_other_major
from cloudless.core.volumes.operations import VolumeRequest, require_allowed
from cloudless.core.volumes.task_binding import describe_newer_copy
from cloudless.errors import Conflict, NotFound

RECENT_MS = 86_400_000
SNAPSHOTS_MAX = 5
LABEL_WORKLOADS_MAX = 3

Existing = Collection[tuple[str, str]]
"""The directory ID and snapshot ID of each snapshot that a node stores."""


def describe_release(view: View, namespace: str, workloads: Collection[WorkloadRecord]) -> str:
    project = find_project(view, namespace)
    if project is not None and any(map(is_compose_service, workloads)):
        return f"release {project.releases[-1].number}"
    labels = [f"{record.name} generation {record.rollout_generation or 1}" for record in workloads]
    omitted = len(labels) - LABEL_WORKLOADS_MAX
    return ", ".join(labels[:LABEL_WORKLOADS_MAX]) + (f" and {omitted} more" if omitted > 0 else "")


def build_undo_snapshots(group: VolumeGroup, snapshot_id: str, label: str, now_ms: int) -> dict[str, UndoSnapshot]:
    """Return the next snapshot of each directory."""
    number = 1 + max((snapshot.number for record in group.records for snapshot in record.undo_snapshots), default=0)
    return {
        id: UndoSnapshot(number=number, id=snapshot_id, source_id=id, captured_at_ms=now_ms, label=label)
        for id in group.ids
    }


def admit_releases(
    group: VolumeGroup, release_ids: Collection[str], snapshots: Mapping[str, UndoSnapshot], error: str = ""
) -> Change:
    """Let the pending releases start, and record the snapshots that were taken for them, if any.

    An `error` blocks the workloads that require a snapshot.
    """
    records = []
    for record in group.records:
        added = (snapshots[record.id],) if record.id in snapshots else ()
        retained = (*record.undo_snapshots, *added)[-SNAPSHOTS_MAX:]
        records.append(
            replace(record, admitted_releases=tuple(release_ids), undo_snapshots=retained, snapshot_error=error)
        )
    return replace(write_group(group, records, f"releases no longer wait for {group.describe()}"), routine=True)


def admit_after_failure(
    group: VolumeGroup, release_ids: Collection[str], label: str, error: str, now_ms: int, *, is_required: bool
) -> Change:
    """Let the pending releases start unless they require the snapshot, and record a warning."""
    effect = "cannot continue" if is_required else "starts"
    event = EventRecord(
        id=f"{now_ms:013d}-{group.ids[0]}",
        at_ms=now_ms,
        kind="VolumeSnapshotFailed",
        subject=f"volume/{group.namespace}/{group.names[0]}",
        message=f"{label} {effect} without an undo snapshot of {group.describe()}: {error}",
        severity=Severity.WARNING,
    )
    change = admit_releases(group, release_ids, {}, error if is_required else "")
    return replace(change, puts=(*change.puts, PutRecord(keys.event(event.id), event)))


def get_snapshot_group(view: View, namespace: str, name: str) -> VolumeGroup:
    """Return the group of a protected volume whose pool is available. Raises NotFound or Conflict."""
    group, full_name = find_volume_group(view, namespace, name), qualified(namespace, name)
    if group is None:
        raise NotFound(f"volume {full_name} does not exist on any node", hint="run `cloudless volume list`")
    if group.protection is None:
        raise Conflict(
            f"volume {full_name} has no snapshots, because it is not protected",
            hint=f"run `cloudless volume protect {full_name}`, or see `cloudless backup list` for its backups",
        )
    if outage := check_pool(view, group.node_id, group.agent_id):
        raise Conflict(
            f"the snapshots of volume {full_name} are unavailable, because {outage}",
            hint="try again when the node has recovered",
        )
    return group


def list_usable_snapshots(group: VolumeGroup, name: str, existing: Existing) -> list[UndoSnapshot]:
    """Return the snapshots of a volume, except those that are missing for any volume that was captured with it."""
    recorded = (snapshot for record in group.records for snapshot in record.undo_snapshots)
    missing_ids = {snapshot.id for snapshot in recorded if (snapshot.source_id, snapshot.id) not in existing}
    record = group.records[group.names.index(name)]
    return [snapshot for snapshot in record.undo_snapshots if snapshot.id not in missing_ids]


def get_usable_snapshot(group: VolumeGroup, name: str, number: int, existing: Existing) -> UndoSnapshot:
    for snapshot in list_usable_snapshots(group, name, existing):
        if snapshot.number == number:
            return snapshot
    full_name = qualified(group.namespace, name)
    raise NotFound(
        f"volume {full_name} has no snapshot {number}",
        hint=f"run `cloudless volume snapshots {full_name}` to see the available snapshots",
    )


def select_captured(group: VolumeGroup, snapshot: UndoSnapshot) -> VolumeGroup:
    """Return the volumes that a snapshot covers, which excludes the volumes that joined the group later."""
    return VolumeGroup(tuple(volume for volume in group.volumes if _find_snapshot(volume.record, snapshot.id)))


def find_source_id(record: VolumeRecord, snapshot_id: str) -> str:
    """Return the directory that a snapshot was taken from. After a revert, this may be a copy of the volume."""
    snapshot = _find_snapshot(record, snapshot_id)
    return snapshot.source_id if snapshot is not None else record.id


def plan_revert(view: View, group: VolumeGroup, snapshot: UndoSnapshot, order: str, now_ms: int) -> Change:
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
    )
    return start_switch(view, select_captured(group, snapshot), switch)


def _find_snapshot(record: VolumeRecord, snapshot_id: str) -> UndoSnapshot | None:
    return next((snapshot for snapshot in record.undo_snapshots if snapshot.id == snapshot_id), None)


def warn_about_move(record: VolumeRecord, now_ms: int) -> str:
    """Return a warning if a move would discard the undo snapshot of a recent release, or ""."""
    recent = [snapshot for snapshot in record.undo_snapshots if now_ms - snapshot.captured_at_ms < RECENT_MS]
    if not recent:
        return ""
    name = qualified(record.namespace, record.name)
    return f"moving volume {name} discards its undo snapshot from before {recent[-1].label}"
