"""Detect a rollback that would start a service on an empty volume, on a different volume or without its volume."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.compose.releases.data_switches import describe_rollback_switch
from cloudless.core.compose.releases.services import Services, as_started, get_service_name
from cloudless.core.compose.releases.status import list_image_volume_users
from cloudless.core.model import NODE_LABEL, ReleaseSummary, Volume, WorkloadRecord
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.image_volume_paths import find_enclosing_mount, is_mounted
from cloudless.core.volumes.names import build_volume_name
from cloudless.core.volumes.volume_lookup import find_volume


def describe_volume_changes(view: View, deployed: Services, restored: Services, target: ReleaseSummary) -> list[str]:
    changes: list[str] = []
    for name, record in restored.items():
        changes += describe_rollback_switch(view, record)
        changes += _describe_mount_changes(view, deployed.get(name), record)
        if name not in deployed:
            changes += _describe_replaced_services(view, deployed, restored, record)
        else:
            changes += _describe_hidden_image_paths(view, deployed[name], record)
            changes += _describe_node_change(deployed[name], record)
        had_image_volume = name not in deployed and name in target.image_volume_users
        if had_image_volume and name not in list_image_volume_users(view, record.namespace):
            changes.append(
                f"service {get_service_name(record)} would start with empty directories at the VOLUME paths of its "
                "image, because its image volume no longer exists"
            )
    return changes


def list_data_sources(record: WorkloadRecord) -> set[str]:
    """Identify the volumes and host paths whose data outlives the tasks of a service."""
    return {_describe_source(record.name, volume) for volume in _map_mounts(record).values()}


def _describe_mount_changes(view: View, existing: WorkloadRecord | None, restored: WorkloadRecord) -> Iterator[str]:
    service = f"service {get_service_name(restored)}"
    before, after = _map_mounts(existing) if existing is not None else {}, _map_mounts(restored)
    for path in sorted({*before, *after}):
        old, new = (_describe_source(restored.name, mounts.get(path)) for mounts in (before, after))
        # The replicas that keep their volume are not affected by the rollback.
        first_slot = as_started(existing).spec.replicas if existing is not None and old == new else 0
        slots = range(first_slot, restored.spec.replicas)
        if new and (missing := _find_missing(view, restored, after[path], slots)):
            yield f"{service} would start with an empty volume at {path}, because volume {missing} no longer exists"
        elif old not in ("", new) and not _find_missing(view, restored, before[path], range(1)):
            moved_to = {_describe_source(restored.name, volume) for volume in after.values()}
            if new:
                yield f"{service} would use {new} instead of {old} at {path}"
            elif old not in moved_to:
                yield f"{service} would no longer mount {old} at {path}"


def _describe_replaced_services(
    view: View, deployed: Services, restored: Services, added: WorkloadRecord
) -> Iterator[str]:
    """Describe the data of a removed service that an added one would not get, as after the rename of a service."""
    kept = {source for record in restored.values() for source in list_data_sources(record)}
    after = _map_mounts(added)
    for removed in (record for name, record in deployed.items() if name not in restored):
        for path, volume in sorted(_map_mounts(removed).items()):
            old, new = _describe_source(removed.name, volume), _describe_source(added.name, after.get(path))
            if not (new or removed.spec.image == added.spec.image):
                continue
            if old not in kept and not _find_missing(view, removed, volume, range(1)):
                yield (
                    f"service {get_service_name(added)} would have {new or 'no volume'} at {path}, where service "
                    f"{get_service_name(removed)} now has {old}"
                )


def _describe_node_change(existing: WorkloadRecord, restored: WorkloadRecord) -> Iterator[str]:
    """Describe the host paths and Docker volumes that the service would mount from another node."""
    old, new = (record.spec.placement.node_selector.get(NODE_LABEL) for record in (existing, restored))
    before = _map_mounts(existing)
    for path, volume in sorted(_map_mounts(restored).items()) if old and new and old != new else ():
        if path in before and (volume.host_path or volume.custom_volume_name) and not volume.network_drive:
            service = f"service {get_service_name(restored)}"
            yield f"{service} would use the data at {path} from node {new} instead of node {old}"


def _describe_hidden_image_paths(view: View, existing: WorkloadRecord, restored: WorkloadRecord) -> Iterator[str]:
    """Describe the restored mounts that would hide the data at a `VOLUME` path of the service's image."""
    service, before, after = f"service {get_service_name(restored)}", existing.spec, restored.spec
    has_image_volume = existing.name in list_image_volume_users(view, existing.namespace)
    tasks = tasks_of(view, existing.namespace, existing.name)
    paths = [(task.desired.spec, path) for task in tasks if task.observed for path in task.observed.declared_paths]
    for path in sorted({path for spec, path in paths if not is_mounted(spec, path) and not is_mounted(before, path)}):
        old, new = find_enclosing_mount(before, path), find_enclosing_mount(after, path)
        is_nested = new is not None and (old is None or len(new.volume.mount_path) > len(old.volume.mount_path))
        if (is_mounted(after, path) or is_nested) and (old is not None or has_image_volume):
            yield f"{service} would get a mount that hides the existing data at {path}, a VOLUME path of its image"
    # A stopped service may have no current task left that reports the paths.
    current = (task for task in tasks if task.desired.task_generation == existing.task_generation)
    if has_image_volume and not any(task.observed and task.observed.declared_paths for task in current):
        for path in sorted({volume.mount_path for volume in after.volumes} - {v.mount_path for v in before.volumes}):
            yield f"{service} would get a mount at {path}, which may hide the data at a VOLUME path of its image"


def _map_mounts(record: WorkloadRecord) -> dict[str, Volume]:
    """Return the mounts whose data outlives a task, keyed by mount path."""
    volumes = record.spec.volumes
    return {
        volume.mount_path: volume
        for volume in volumes
        if volume.persistent or volume.on_drive or (volume.host_path and not volume.read_only)
    }


def _describe_source(workload: str, volume: Volume | None) -> str:
    if volume is None:
        return ""
    if volume.host_path:
        source = f"host path {volume.host_path}"
    elif volume.on_drive:
        source = f"Docker volume {volume.custom_volume_name or volume.driver_options.get('device') or volume.name}"
    else:
        source = f"volume {build_volume_name(workload, volume, 0)}"
    return f"{source} (subpath {volume.sub_path})" if volume.sub_path else source


def _find_missing(view: View, record: WorkloadRecord, volume: Volume, slots: range) -> str:
    """Return the name of a volume that one of the slots lacks, or "". Data outside the cluster is assumed to exist."""
    if volume.host_path or volume.on_drive:
        return ""
    for name in dict.fromkeys(build_volume_name(record.name, volume, slot) for slot in slots):
        stored = find_volume(view, record.namespace, name)
        if stored is None or not stored.record.node_id:
            return name
    return ""
