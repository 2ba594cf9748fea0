"""Plan the writes to `VolumeStandby` records.

A standby is never simply forgotten. It is *retired*: it stays listed in the record until its node has deleted the
snapshots, or has turned them into a copy of the volume because they may be the only remaining data.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from cloudless.core import keys
from cloudless.core.model import RetiredStandby, SwitchKind, VolumeRecord, VolumeStandby
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.standbys.standby_choice import check_pool, is_disk_gone
from cloudless.core.state.cluster_view import View, find_record, list_records, record_unchanged
from cloudless.core.volumes.standby_state import find_switch
from cloudless.core.volumes.volume_lookup import find_volume


def list_standbys(view: View) -> list[VolumeStandby]:
    return list_records(view, VolumeStandby)


def build_current_standby(view: View, record: VolumeRecord) -> VolumeStandby:
    """Return the stored standby of a volume's current directory, or a new record without a node."""
    standby = find_record(view, VolumeStandby, record.namespace, record.name)
    if standby is None:
        return VolumeStandby(namespace=record.namespace, name=record.name, source_id=record.id)
    if standby.source_id == record.id:
        return standby
    return replace(retire(standby, keep=is_only_data(view, standby.source_id)), source_id=record.id)


def retire(standby: VolumeStandby, *, keep: bool = False, base_for: str = "") -> VolumeStandby:
    """Return the record with its standby moved to the list of retired standbys."""
    former = RetiredStandby(
        source_id=standby.source_id,
        node_id=standby.node_id,
        agent_id=standby.agent_id,
        snapshot_id=standby.snapshot_id,
        keep=keep,
        base_for=base_for,
    )
    retired = (*standby.retired, former) if former.node_id and former not in standby.retired else standby.retired
    cleared = replace(standby, source_id="", node_id="", agent_id="", snapshot_id="", captured_at_ms=0, age_ms=0)
    return replace(cleared, error="", failover_wait="", failover_pending=False, writer_stop=None, retired=retired)


def is_only_data(view: View, source_id: str) -> bool:
    """Return whether no available node stores a directory, although it was not deleted permanently."""
    for node in view.nodes.values():
        if source_id in node.spec.deleted_volumes:
            return False
        if node.info is not None and not check_pool(view, node.id, node.info.agent_id):
            directories = (*node.info.volumes, *(entry.volume for entry in node.info.trash))
            if source_id in node.spec.trashed_volumes or any(directory.id == source_id for directory in directories):
                return False
    return True


def plan_retirements(view: View) -> list[Change]:
    """Retire the standbys of directories that are no longer protected, and forget those on disks that are gone."""
    changes = []
    for standby in list_standbys(view):
        if keys.volume(standby.namespace, standby.name) in view.quarantined:
            continue
        updated = standby
        if standby.source_id and not _is_needed(view, standby):
            updated = retire(standby, keep=is_only_data(view, standby.source_id))
        retired = tuple(former for former in updated.retired if not is_disk_gone(view, former.node_id, former.agent_id))
        if (updated := replace(updated, retired=retired)) != standby:
            changes.append(write_standbys(view, [updated], f"retire the standby of volume {standby.name}"))
    return changes


def plan_standby_update(view: View, group: VolumeGroup, **fields: Any) -> Change | None:
    """Return the change that sets fields in all standby records of a group, or None if they have these values."""
    existing = [build_current_standby(view, record) for record in group.records]
    updated = [replace(standby, **fields) for standby in existing]
    return write_standbys(view, updated, f"update the standby of {group.describe()}") if updated != existing else None


def plan_checkpoint(view: View, group: VolumeGroup, snapshot_id: str, age_s: float) -> Change:
    """Record the current age of a snapshot that has not been replaced in time."""
    standbys = (build_current_standby(view, record) for record in group.records)
    aged = [replace(standby, age_ms=round(age_s * 1000)) for standby in standbys if standby.snapshot_id == snapshot_id]
    return write_standbys(view, aged, f"the standby of {group.describe()} is {age_s:.0f} s behind")


def plan_assignment(view: View, group: VolumeGroup, node_id: str, agent_id: str) -> Change | None:
    """Record the node that receives the first copy. A complete standby stays recorded until it has been replaced."""
    standbys = (build_current_standby(view, record) for record in group.records)
    assigned = [
        replace(_assign(standby, node_id, agent_id), error=standby.error if standby.node_id else "")
        for standby in standbys
        if _is_needed(view, standby)
        and (standby.node_id, standby.agent_id) != (node_id, agent_id)
        and (not standby.snapshot_id or is_disk_gone(view, standby.node_id, standby.agent_id))
    ]
    return write_standbys(view, assigned, f"copy {group.describe()} to node {node_id}") if assigned else None


def plan_received_snapshot(
    view: View, group: VolumeGroup, node_id: str, agent_id: str, snapshot_id: str, *, captured_at_ms: int, age_ms: int
) -> Change | None:
    """Record that a node has a snapshot of all volumes. Return None if the snapshot has become obsolete.

    `group` may be from an earlier view.
    """
    standbys = []
    for captured in group.records:
        stored = find_volume(view, captured.namespace, captured.name)
        if stored is None or not _is_replicated(stored.record, captured.id) or is_failing_over(stored.record):
            return None
        standby = build_current_standby(view, stored.record)
        if standby.snapshot_id >= snapshot_id:
            return None
        standby = _assign(standby, node_id, agent_id)
        standbys.append(replace(standby, snapshot_id=snapshot_id, captured_at_ms=captured_at_ms, age_ms=age_ms))
    return write_standbys(view, standbys, f"node {node_id} has snapshot {snapshot_id} of {group.describe()}")


def is_failing_over(record: VolumeRecord) -> bool:
    switch = find_switch(record)
    return switch is not None and switch.kind is SwitchKind.FAILOVER


def write_standbys(view: View, standbys: Iterable[VolumeStandby], reason: str) -> Change:
    """Store the records unless they or their volumes have changed since `view`. Empty records are deleted."""
    puts, deletes, preconditions = [], [], []
    for standby in standbys:
        namespace, name = standby.namespace, standby.name
        volume = find_volume(view, namespace, name)
        preconditions.append(Precondition(keys.volume(namespace, name), volume.mod_revision if volume else 0))
        preconditions.append(record_unchanged(view, keys.volume_standby(namespace, name)))
        if standby.source_id or standby.retired:
            puts.append(PutRecord(keys.volume_standby(namespace, name), standby))
        else:
            deletes.append(keys.volume_standby(namespace, name))
    return Change(
        puts=tuple(puts), deletes=tuple(deletes), preconditions=tuple(preconditions), reason=reason, routine=True
    )


def _assign(standby: VolumeStandby, node_id: str, agent_id: str) -> VolumeStandby:
    if (standby.node_id, standby.agent_id) == (node_id, agent_id):
        return standby
    return replace(retire(standby), source_id=standby.source_id, node_id=node_id, agent_id=agent_id)


def _is_needed(view: View, standby: VolumeStandby) -> bool:
    stored = find_volume(view, standby.namespace, standby.name)
    return stored is not None and _is_replicated(stored.record, standby.source_id)


def _is_replicated(record: VolumeRecord, source_id: str) -> bool:
    return record.id == source_id and record.protection is not None and bool(record.node_id)
