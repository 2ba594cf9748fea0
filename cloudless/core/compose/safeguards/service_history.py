"""Read from the cluster state how a service has used its data so far."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.backups.restores.major_versions import is_loaded_from_dump
from cloudless.core.compose.safeguards.data_locations import ServiceLayout, Storage
from cloudless.core.compose.safeguards.unchecked_databases import CHECKED_KINDS
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.model import ReleaseStatus, ReleaseSummary, RestorePhase, TaskState, WorkloadRecord, WorkloadSpec
from cloudless.core.orchestration.revisions import is_rollout_complete
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_project, find_release
from cloudless.core.volumes.volume_lookup import find_volume


def find_previous_version(view: View, manifest: WorkloadManifest) -> WorkloadRecord | None:
    """Return the deployed workload, or its last released version if it was removed."""
    if deployed := view.workloads.get((manifest.namespace, manifest.name)):
        return deployed.record
    return next((record for _, record in _list_released(view, manifest.namespace, manifest.name)), None)


def find_working_version(view: View, namespace: str, name: str) -> WorkloadRecord | None:
    """Return the version of a service that has written its data, which is the last one that started successfully."""
    deployed = view.workloads.get((namespace, name))
    if deployed is not None and is_running(view, deployed.record):
        return deployed.record
    data_at_ms = _find_restored_time_ms(view, deployed.record) if deployed is not None else 0
    for summary, record in _list_released(view, namespace, name):
        if summary.status is ReleaseStatus.HEALTHY and not 0 < data_at_ms < summary.created_at_ms:
            return record
    return None


def _find_restored_time_ms(view: View, record: WorkloadRecord) -> int:
    """Return the time of the files that a stopped service's volume has received since the stop, or 0."""
    for storage in ServiceLayout(record.name, record.spec).list_storages() if not record.spec.replicas else ():
        stored = find_volume(view, record.namespace, storage.name)
        restore = stored.record.restore if stored is not None else None
        if restore is None or restore.phase is not RestorePhase.COMPLETED:
            continue
        is_dump = is_loaded_from_dump(view, record.namespace, restore.source)
        if restore.ordered_at_ms > record.updated_at_ms and not is_dump:
            return restore.source.captured_at_ms
    return 0


def _list_released(view: View, namespace: str, name: str) -> Iterator[tuple[ReleaseSummary, WorkloadRecord]]:
    """Yield the stored versions of a service, newest first."""
    project = find_project(view, namespace)
    for summary in reversed(project.releases if project else ()):
        release = find_release(view, namespace, summary.number)
        yield from ((summary, record) for record in (release.services if release else ()) if record.name == name)


def is_running(view: View, record: WorkloadRecord) -> bool:
    """Return whether the current template works. A crash loop also has a running task at times."""
    if record.rollout_generation and not is_rollout_complete(view, record):
        return False
    tasks = (view.tasks[task_id] for task_id in view.tasks_of(record.namespace, record.name))
    reports = (task.observed for task in tasks if task.observed and task.state is TaskState.RUNNING)
    return any(report.ready and not report.crash_history for report in reports)


def has_reported_database(view: View, namespace: str, layout: ServiceLayout) -> bool:
    """Return whether a node, which may now be offline, has found data with a version in a volume of the service."""
    names = {storage.name for storage in layout.list_storages()}
    volumes = (volume for node in view.nodes.values() if node.info for volume in node.info.volumes)
    databases = (volume for volume in volumes if volume.database in CHECKED_KINDS)
    return any(volume.namespace == namespace and volume.name in names for volume in databases)


def list_shared_storages(view: View, manifest: WorkloadManifest, applied: Sequence[WorkloadManifest]) -> set[Storage]:
    """Return the storages that the other workloads of the namespace write to after the deployment."""
    records = (workload.record for workload in view.workloads.values())
    specs = {record.name: record.spec for record in records if record.namespace == manifest.namespace}
    specs.update((other.name, other.spec) for other in applied)
    others = (ServiceLayout(name, spec) for name, spec in specs.items() if name != manifest.name)
    return {storage for layout in others for storage in layout.list_storages()}


def has_same_image(old: WorkloadSpec, new: WorkloadSpec) -> bool:
    return (old.image, old.image_digest, old.registry_digest) == (new.image, new.image_digest, new.registry_digest)


def has_same_start(old: WorkloadSpec, new: WorkloadSpec) -> bool:
    return (old.command, old.args, old.env.get("PGDATA")) == (new.command, new.args, new.env.get("PGDATA"))


def has_same_mounts(old: ServiceLayout, new: ServiceLayout) -> bool:
    def describe(layout: ServiceLayout) -> tuple[object, ...]:
        paths = [(mount.mount_path, mount.sub_path) for mount in layout.spec.volumes]
        return paths, layout.list_storages(), layout.spec.container.tmpfs

    return describe(old) == describe(new)
