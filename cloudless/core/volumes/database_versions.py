"""Track the major version of a volume's data from its first upgrade on, and find the images that cannot read it.

A directory never changes its major version, so the version of a copy, a backup or a snapshot is that of its directory.
"""

from __future__ import annotations

import re
from dataclasses import replace

from cloudless.core.model import BackupRepository, TaskSpec, VolumeRecord, WorkloadRecord, WorkloadSpec
from cloudless.core.model.storage.data_upgrade import OtherVersion
from cloudless.core.model.storage.wal_archive import DatabaseImage
from cloudless.core.state.cluster_view import View, list_records
from cloudless.core.state.releases import list_released_services
from cloudless.core.tasks.registry_digests import build_reference
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.volume_lookup import StoredVolume, find_copies


def to_database_image(spec: TaskSpec | WorkloadSpec) -> DatabaseImage:
    return DatabaseImage(reference=build_reference(spec), digest=spec.image_digest)


def is_other_version(volume: VolumeRecord, workload: str, spec: TaskSpec | WorkloadSpec) -> bool:
    other = volume.other_version
    return other is not None and other.workload == workload and to_database_image(spec) in other.images


def find_converted_volume(view: View, workload: WorkloadRecord, spec: TaskSpec | WorkloadSpec) -> StoredVolume | None:
    """Return the volume of a workload that needs another major version than that of `spec`."""
    volumes = list_stored_volumes(view, workload.namespace)
    return next((stored for stored in volumes if is_other_version(stored.record, workload.name, spec)), None)


def get_major(other: OtherVersion, directory_id: str) -> str:
    default = other.major if directory_id == other.directory_id else other.current_major
    return other.directory_majors.get(directory_id, default)


def has_other_major(volume: VolumeRecord, directory_id: str) -> bool:
    other = volume.other_version
    return other is not None and get_major(other, directory_id) != other.current_major


def read_tagged_major(reference: str) -> str:
    """Return "" unless the image is one whose tags start with the version of PostgreSQL."""
    match = re.search(r"(?:(?:^|/)postg(?:res|is):|[:-]pg)(\d\d)\b", reference)
    return match[1] if match else ""


def may_have_major(reference: str, label: str) -> bool:
    """Return false if an image's tag names another major version than the label of a DatabaseVersion."""
    return read_tagged_major(reference) in ("", label.partition(" ")[0])


def list_current_images(view: View, volume: VolumeRecord, workload: str, major: str) -> list[DatabaseImage]:
    """Return the released images of a service that may belong to the volume's current data, which has `major`."""
    released = (record for record in list_released_services(view, volume.namespace) if record.name == workload)
    excluded = volume.other_version.images if volume.other_version else ()
    return [
        image
        for image in dict.fromkeys(to_database_image(record.spec) for record in released)
        if image not in excluded and may_have_major(image.reference, major)
    ]


def record_switch(view: View, volume: VolumeRecord, left: OtherVersion, new_id: str, now_ms: int) -> OtherVersion:
    """Complete `left`, which describes the volume's current data, for the switch to the directory `new_id`."""
    before = volume.other_version or OtherVersion(workload=left.workload, current_major=left.major)
    majors = {id: get_major(before, id) for id in _list_directory_ids(view, volume)}
    # The label of the current version depends on the version to which it is compared.
    majors = {id: left.major if major == before.current_major else major for id, major in majors.items()}
    majors[volume.id] = left.major
    others = {id: major for id, major in majors.items() if id != new_id and major != left.current_major}
    return replace(left, directory_id=volume.id, directory_majors=others, switched_at_ms=now_ms)


def follow_data(view: View, volume: VolumeRecord, origin_id: str, new_id: str, now_ms: int) -> OtherVersion | None:
    """Return `other_version` for a volume whose new directory has the data of `origin_id`, under an unchanged image."""
    other = volume.other_version
    if other is None or not has_other_major(volume, origin_id):
        return other
    images = list_current_images(view, volume, other.workload, other.current_major)
    workload = view.workloads.get((volume.namespace, other.workload))
    if workload is not None and not is_other_version(volume, other.workload, workload.record.spec):
        images.append(to_database_image(workload.record.spec))
    left = replace(
        other, major=other.current_major, current_major=get_major(other, origin_id), images=tuple(dict.fromkeys(images))
    )
    return record_switch(view, volume, left, new_id, now_ms)


def _list_directory_ids(view: View, volume: VolumeRecord) -> list[str]:
    """Return the directories whose data a restore, an adoption or a revert can give to the volume."""
    ref = volume.namespace, volume.name
    repositories = list_records(view, BackupRepository)
    return [
        *(record.volume_id for record in repositories if (record.namespace, record.volume) == ref),
        *(copy.held.id for copy in find_copies(view, *ref)),
        *(snapshot.source_id for snapshot in volume.undo_snapshots),
    ]
