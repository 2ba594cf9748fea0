"""Keep a restore or its undo from giving a running PostgreSQL server the data of another major version."""

from __future__ import annotations

from cloudless.core.backups.volumes.catalog import find_repository
from cloudless.core.backups.volumes.presets import is_dump
from cloudless.core.compose_labels import SERVICE_ANNOTATION
from cloudless.core.model import RestoreSource, VolumeRecord
from cloudless.core.model.storage.data_upgrade import OtherVersion
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_project, find_release
from cloudless.core.volumes.database_versions import get_major, is_other_version
from cloudless.core.volumes.restore_state import is_data_available
from cloudless.core.volumes.volume_lookup import find_copies
from cloudless.errors import Conflict


def find_origin_id(view: View, volume: VolumeRecord, source: RestoreSource) -> str:
    """Return a directory with the version that the restored data will have, or "".

    That is the directory from which the backup was taken, unless the deployed image loads the backup from a dump.
    """
    repository, other = find_repository(view, volume.namespace, source.repository_id), volume.other_version
    if other is None or not is_loaded_from_dump(view, volume.namespace, source):
        return repository.volume_id if repository is not None else ""
    workload = view.workloads.get((volume.namespace, other.workload))
    has_other_image = workload is not None and is_other_version(volume, other.workload, workload.record.spec)
    return other.directory_id if has_other_image else volume.id


def is_loaded_from_dump(view: View, namespace: str, source: RestoreSource) -> bool:
    repository = find_repository(view, namespace, source.repository_id)
    snapshots = repository.snapshots if repository is not None else ()
    return any(snapshot.id == source.snapshot_id and is_dump(snapshot.method) for snapshot in snapshots)


def check_major(view: View, volume: VolumeRecord, origin_id: str) -> list[str]:
    """Check that the volume's service can read the data of the directory `origin_id`.

    A mismatch raises Conflict. If the service is stopped or its data is unavailable, a warning is returned instead.
    """
    other = volume.other_version
    if other is None or (workload := view.workloads.get((volume.namespace, other.workload))) is None:
        return []
    spec, major = workload.record.spec, get_major(other, origin_id)
    deployed = other.major if is_other_version(volume, other.workload, spec) else other.current_major
    if major == deployed:
        return []
    service = workload.record.annotations.get(SERVICE_ANNOTATION, other.workload)
    problem = f"volume {volume.name} would get PostgreSQL {major} data, but service {service} has PostgreSQL {deployed}"
    rollback = f"`cloudless rollback --to RELEASE` with a release that has PostgreSQL {major}"
    if number := _find_release_number(view, volume, other, major):
        rollback = f"`cloudless rollback --to {number}`"
    if not spec.replicas or not is_data_available(view, volume):
        return [f"{problem}; afterward, run {rollback}"]
    has_copy = any(copy.held.id == other.directory_id for copy in find_copies(view, volume.namespace, volume.name))
    if has_copy and major == other.major:
        raise Conflict(problem, hint=f"first run {rollback}, which switches the image and the data together")
    hint = f"run `cloudless compose stop {service}`, repeat this command, and then run {rollback}"
    raise Conflict(problem, hint=hint)


def _find_release_number(view: View, volume: VolumeRecord, other: OtherVersion, major: str) -> int:
    """Return the newest successful release that is known to have this version, or 0."""
    project = find_project(view, volume.namespace) if major == other.major else None
    for summary in reversed(project.releases if project is not None else ()):
        release = find_release(view, volume.namespace, summary.number) if summary.has_succeeded else None
        if release and any(is_other_version(volume, record.name, record.spec) for record in release.services):
            return summary.number
    return 0
