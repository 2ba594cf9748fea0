"""Select the snapshots that a node no longer needs.

The snapshots must be listed before the view is read. A snapshot of a replicated directory is deleted only if a newer
snapshot has been recorded, and no leader deletes the snapshots of a later term. A former leader with an outdated view
therefore cannot delete the last good copy.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol

from cloudless.core import keys
from cloudless.core.model import RetiredStandby, VolumeRecord, VolumeStandby
from cloudless.core.standbys.base_snapshots import list_base_volume_ids
from cloudless.core.standbys.fallbacks import is_fallback, is_primary_down
from cloudless.core.standbys.groups import VolumeGroup, find_directory, is_moving
from cloudless.core.standbys.snapshot_ids import is_cycle_snapshot
from cloudless.core.standbys.standby_records import is_only_data, list_standbys
from cloudless.core.state.cluster_view import View, list_records
from cloudless.core.state.releases import find_project
from cloudless.core.volumes.restore_state import list_active_sources
from cloudless.core.volumes.standby_state import find_standby, find_switch
from cloudless.core.volumes.volume_lookup import list_stale_nodes


class ListedSnapshot(Protocol):
    @property
    def volume_id(self) -> str: ...
    @property
    def id(self) -> str: ...
    @property
    def undo(self) -> bool: ...


def select_obsolete(
    view: View, node_id: str, snapshots: Iterable[ListedSnapshot], current_id: str
) -> list[ListedSnapshot]:
    """Return the snapshots to delete on a node. `current_id` is the ID that a new snapshot would get."""
    records = {record.id: record for record in list_records(view, VolumeRecord) if record.node_id}
    standbys = list_standbys(view)
    pending_ids = {standby.source_id for standby in standbys} | {
        former.source_id
        for standby in standbys
        for former in standby.retired
        if must_keep(view, standby, former) or (former.node_id == node_id and is_fallback(view, standby, former))
    }
    pending_ids |= list_base_volume_ids(view, node_id)
    names = {(record.namespace, record.name) for record in records.values() if _takes_snapshots(view, record)}
    is_complete = is_view_complete(view)
    cloning = {(source.standby_of, source.snapshot_id) for source, at in list_active_sources(view) if at == node_id}

    def is_obsolete(snapshot: ListedSnapshot) -> bool:
        if (snapshot.volume_id, snapshot.id) in cloning:
            return False
        record = records.get(snapshot.volume_id)
        if record is not None and (record.protection or find_switch(record) or is_moving(record)):
            return _is_superseded(view, record, snapshot)
        copy = find_directory(view, node_id, snapshot.volume_id)
        if snapshot.undo and copy is not None and (copy.namespace, copy.name) in names:
            return False
        return is_complete and snapshot.volume_id not in pending_ids

    return [snapshot for snapshot in snapshots if snapshot.id <= current_id and is_obsolete(snapshot)]


def select_abandoned(
    view: View, group: VolumeGroup, node_id: str, snapshots: Sequence[ListedSnapshot], failed_id: str, *, rejected: bool
) -> list[ListedSnapshot]:
    """Return the snapshots of the failed cycles up to `failed_id`, which would otherwise fill the pools.

    The standby's node keeps every snapshot that it has, or may still receive, for all volumes. If the cycle's snapshot
    is complete but etcd has `rejected` its record, that snapshot replaces the other unrecorded snapshots.
    """
    kept_ids = {standby.snapshot_id for record in group.records if (standby := find_standby(view, record))}
    # A revert may have replaced the directories during the cycle, and made their snapshots the base of the next one.
    retired = (former for standby in list_standbys(view) for former in standby.retired)
    kept_ids |= {former.snapshot_id for former in retired if former.base_for and former.source_id in group.ids}
    if node_id != group.node_id:
        kept_ids |= {source.snapshot_id for source, _ in list_active_sources(view)}
        kept_ids |= {failed_id} if rejected else {failed_id, *list_common_ids(snapshots, group.ids)}
    cycles = (snapshot for snapshot in snapshots if snapshot.volume_id in group.ids and is_cycle_snapshot(snapshot.id))
    return [snapshot for snapshot in cycles if snapshot.id <= failed_id and snapshot.id not in kept_ids]


def list_common_ids(snapshots: Sequence[ListedSnapshot], volume_ids: Collection[str]) -> list[str]:
    """Return the IDs of the snapshots that exist for all volumes, oldest first. Undo snapshots are excluded."""
    ids = index_by_volume(snapshot for snapshot in snapshots if not snapshot.undo)
    return sorted(set.intersection(*(set(ids.get(volume_id, ())) for volume_id in volume_ids)))


def index_by_volume(snapshots: Iterable[ListedSnapshot]) -> Mapping[str, Sequence[str]]:
    ids: dict[str, list[str]] = {}
    for snapshot in snapshots:
        ids.setdefault(snapshot.volume_id, []).append(snapshot.id)
    return ids


def must_keep(view: View, standby: VolumeStandby, former: RetiredStandby) -> bool:
    """Return whether a retired standby must become a copy of its volume instead of being deleted."""
    if is_fallback(view, standby, former) and is_primary_down(view, standby) and not _has_original(view, former):
        return True
    return former.keep and is_only_data(view, former.source_id)


def is_view_complete(view: View) -> bool:
    """Return whether a directory without a record is certain to be unused."""
    is_unreadable = any(key.startswith((keys.VOLUMES, keys.VOLUME_STANDBYS)) for key in view.quarantined)
    return not is_unreadable and not list_stale_nodes(view)


def _takes_snapshots(view: View, record: VolumeRecord) -> bool:
    """Return whether the undo snapshotter decides about a volume's undo snapshots."""
    project = find_project(view, record.namespace)
    return bool(record.protection) or (project is not None and any(entry.restore_point for entry in project.releases))


def _has_original(view: View, former: RetiredStandby) -> bool:
    """Return whether a node keeps the directory itself as a copy, as the old primary does after a failover."""
    directory = find_directory(view, former.node_id, former.source_id)
    return directory is not None and directory.id not in view.nodes[former.node_id].spec.deleted_volumes


def _is_superseded(view: View, record: VolumeRecord, snapshot: ListedSnapshot) -> bool:
    if snapshot.undo or (is_moving(record) and not is_cycle_snapshot(snapshot.id)):
        return False
    standby = find_standby(view, record)
    return standby is not None and snapshot.id < standby.snapshot_id
