"""Find the volumes whose data an upgrade has made unreadable for an image."""

from __future__ import annotations

from cloudless.core.model import TaskSpec, VolumeRecord, WorkloadRecord, WorkloadSpec
from cloudless.core.model.storage.wal_archive import DatabaseImage
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.registry_digests import build_reference
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.volume_lookup import StoredVolume


def to_database_image(spec: TaskSpec | WorkloadSpec) -> DatabaseImage:
    return DatabaseImage(reference=build_reference(spec), digest=spec.image_digest)


def is_other_version(volume: VolumeRecord, workload: str, spec: TaskSpec | WorkloadSpec) -> bool:
    other = volume.other_version
    return other is not None and other.workload == workload and to_database_image(spec) in other.images


def find_converted_volume(view: View, workload: WorkloadRecord, spec: TaskSpec | WorkloadSpec) -> StoredVolume | None:
    """Return the volume of a workload that needs another major version than that of `spec`."""
    volumes = list_stored_volumes(view, workload.namespace)
    return next((stored for stored in volumes if is_other_version(stored.record, workload.name, spec)), None)


def predates_upgrade(volume: VolumeRecord, captured_at_ms: int) -> bool:
    return volume.other_version is not None and captured_at_ms < volume.other_version.switched_at_ms
