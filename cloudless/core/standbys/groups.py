"""Find the groups of volumes that are captured, replicated and switched together.

A group consists of the volumes on one disk that must stay on the same node. Groups are not stored. They are derived
from the workloads, so a volume that a later release adds becomes part of the group.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cloudless.core.model import HeldVolume, VolumeProtection, VolumeRecord, VolumeStandby
from cloudless.core.model.node_condition import find_shutdown
from cloudless.core.orchestration.volumes.colocation import partition_colocated_names
from cloudless.core.state.cluster_view import Task, View, list_records
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.standby_state import combine_protections, find_standby
from cloudless.core.volumes.volume_lookup import StoredVolume, find_volume
from cloudless.core.volumes.writers import blocks_move, has_processes, list_mounting_tasks


@dataclass(frozen=True, slots=True)
class VolumeGroup:
    """One or more volumes on the same disk, sorted by name."""

    volumes: tuple[StoredVolume, ...]

    @property
    def records(self) -> tuple[VolumeRecord, ...]:
        return tuple(volume.record for volume in self.volumes)

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(volume.record.name for volume in self.volumes)

    @property
    def ids(self) -> tuple[str, ...]:
        return tuple(volume.record.id for volume in self.volumes)

    @property
    def namespace(self) -> str:
        return self.volumes[0].record.namespace

    @property
    def node_id(self) -> str:
        return self.volumes[0].record.node_id

    @property
    def agent_id(self) -> str:
        return self.volumes[0].record.agent_id

    @property
    def protection(self) -> VolumeProtection | None:
        """The settings that apply to the whole group, or None if no volume is protected."""
        return combine_protections(record.protection for record in self.records)

    def describe(self) -> str:
        return f"volume {', '.join(self.names)}"


def find_volume_group(view: View, namespace: str, name: str) -> VolumeGroup | None:
    """Return the group of any volume, or None if the volume does not exist or has no node."""
    stored = find_volume(view, namespace, name)
    if stored is None or not stored.record.node_id:
        return None
    groups = _list_disk_groups(view, namespace, stored.record.node_id, stored.record.agent_id)
    return next(group for group in groups if name in group.names)


def list_protected_groups(view: View) -> list[VolumeGroup]:
    """Return the groups that contain a protected volume."""
    protected = (
        record for record in list_records(view, VolumeRecord) if record.protection is not None and record.node_id
    )
    disks = sorted({(record.namespace, record.node_id, record.agent_id) for record in protected})
    return [group for disk in disks for group in _list_disk_groups(view, *disk) if group.protection is not None]


def list_namespace_groups(view: View, namespace: str) -> list[VolumeGroup]:
    records = (volume.record for volume in list_stored_volumes(view, namespace))
    disks = sorted({(record.node_id, record.agent_id) for record in records if record.node_id})
    groups = (group for disk in disks for group in _list_disk_groups(view, namespace, *disk))
    return sorted(groups, key=lambda group: group.names)


def split_by_disk(volumes: Iterable[StoredVolume]) -> list[VolumeGroup]:
    by_disk: dict[tuple[str, str], list[StoredVolume]] = {}
    for volume in sorted(volumes, key=lambda volume: volume.record.name):
        by_disk.setdefault((volume.record.node_id, volume.record.agent_id), []).append(volume)
    return [VolumeGroup(tuple(group)) for group in by_disk.values()]


def list_volume_records(view: View) -> list[VolumeRecord]:
    return list_records(view, VolumeRecord)


def find_complete_standby(view: View, group: VolumeGroup) -> VolumeStandby | None:
    """Return the standby of the first volume if one node has the same snapshot of all volumes, or None otherwise."""
    standbys = [find_standby(view, record) for record in group.records]
    copies = {(standby.agent_id, standby.snapshot_id) if standby is not None else None for standby in standbys}
    first = standbys[0]
    return first if len(copies) == 1 and first is not None and first.snapshot_id else None


def find_newest_standby(view: View, group: VolumeGroup) -> VolumeStandby | None:
    """Return the standby that determines the group's standby node, or None if no node has been chosen."""
    standbys = [standby for record in group.records if (standby := find_standby(view, record)) and standby.node_id]
    return max(standbys, key=lambda standby: standby.snapshot_id, default=None)


def is_moving(record: VolumeRecord, to_node_id: str = "") -> bool:
    return record.move is not None and not record.move.fault and to_node_id in ("", record.move.node_id)


def list_group_tasks(view: View, group: VolumeGroup) -> Sequence[Task]:
    """Return the tasks that may still be using a volume of the group."""
    return tuple(filter(blocks_move, list_mounting_tasks(view, group.records)))


def is_stopped_for_shutdown(view: View, group: VolumeGroup) -> bool:
    """Return whether the group's host is shutting down and has stopped the group's tasks."""
    node = view.nodes.get(group.node_id)
    if node is None or find_shutdown(node.conditions) is None:
        return False
    return not any(map(has_processes, list_group_tasks(view, group)))


def find_directory(view: View, node_id: str, volume_id: str) -> HeldVolume | None:
    """Return a directory as its node last reported it."""
    node = view.nodes.get(node_id)
    reported = node.info.volumes if node is not None and node.info is not None else ()
    return next((directory for directory in reported if directory.id == volume_id), None)


def is_pooled(view: View, record: VolumeRecord) -> bool:
    directory = find_directory(view, record.node_id, record.id)
    return directory is not None and directory.pooled


def _list_disk_groups(view: View, namespace: str, node_id: str, agent_id: str) -> list[VolumeGroup]:
    volumes = {
        volume.record.name: volume
        for volume in list_stored_volumes(view, namespace)
        if (volume.record.node_id, volume.record.agent_id) == (node_id, agent_id)
    }
    groups = partition_colocated_names(view, namespace, list(volumes))
    return [VolumeGroup(tuple(volumes[name] for name in sorted(group))) for group in groups]
