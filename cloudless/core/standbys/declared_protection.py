"""Apply the `protect` fields of manifests to existing volumes. A new volume is protected when it is created."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core.model import VolumeProtection, VolumeRecord, WorkloadSpec
from cloudless.core.plan import Change
from cloudless.core.standbys.groups import VolumeGroup, find_volume_group
from cloudless.core.standbys.standby_choice import check_disk, check_pool
from cloudless.core.standbys.switch_records import write_group
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.operations import VolumeRequest, find_blocking_operation
from cloudless.core.volumes.protection_declarations import apply_declarations, list_declarations, refers_to
from cloudless.errors import Conflict


def plan_declared_protections(view: View) -> list[Change]:
    """Plan to store the declared settings in all volumes of each group. An active move or restore finishes first."""
    changes = []
    for group in _list_declared_groups(view):
        settings = apply_declarations(view, group.namespace, group.names, group.protection)
        is_busy = any(find_blocking_operation(record, VolumeRequest.PROTECT) for record in group.records)
        if settings != group.protection and not is_busy:
            records = (replace(record, protection=settings) for record in group.records)
            changes.append(write_group(group, records, f"protect {group.describe()} as its manifest declares"))
    return changes


def require_consistent_with_manifests(view: View, group: VolumeGroup, settings: VolumeProtection | None) -> None:
    """Raise Conflict if the leader would immediately replace a user's settings with a manifest's settings."""
    if apply_declarations(view, group.namespace, group.names, settings) != settings:
        workloads = dict(list_declarations(view, group.namespace, group.names))
        raise Conflict(
            f"the standby of {group.describe()} cannot be {'changed' if settings else 'removed'}, because service "
            f"{', '.join(workloads)} declares it",
            hint=f"first {'change' if settings else 'remove'} `protect` in the manifest or Compose file, and deploy it",
        )


def require_declared_pools(view: View, namespace: str, workload: str, spec: WorkloadSpec) -> None:
    """Raise Conflict if a manifest would protect an existing volume on a node that cannot use Btrfs."""
    for record in _list_declared_volumes(view, namespace, workload, spec):
        if record.protection is None and not check_disk(view, record.node_id, record.agent_id):
            require_pool(view, record)


def require_pool(view: View, record: VolumeRecord) -> None:
    if reason := check_pool(view, record.node_id, record.agent_id):
        raise Conflict(
            f"volume {record.name} cannot get a standby, because {reason}",
            hint="move the volume to a node that supports Btrfs, or use backups instead: "
            f"`cloudless backup enable {qualified(record.namespace, record.name)}`",
        )


def _list_declared_groups(view: View) -> Iterator[VolumeGroup]:
    visited: set[str] = set()
    for (namespace, name), workload in view.workloads.items():
        for record in _list_declared_volumes(view, namespace, name, workload.record.spec):
            if record.id not in visited and (group := find_volume_group(view, namespace, record.name)):
                visited.update(group.ids)
                yield group


def _list_declared_volumes(view: View, namespace: str, workload: str, spec: WorkloadSpec) -> Iterator[VolumeRecord]:
    for mount in spec.volumes:
        if mount.protect is not None:
            records = (volume.record for volume in list_stored_volumes(view, namespace))
            yield from (record for record in records if refers_to(workload, mount, record.name))
