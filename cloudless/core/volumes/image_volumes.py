"""Image volumes, which persist the data in a container image's `VOLUME` paths.

Only the agent can read the image, so the agent creates the directory when a task first needs it. The leader then
records the directory as the volume `WORKLOAD.image-volumes.SLOT` and adds it to the task's `volume_ids`. The volume is
not part of the task's specification, so upgrading cloudless does not change templates or restart tasks.
"""

from __future__ import annotations

import hashlib
import re

from cloudless.core import feature_gates
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PROJECT_LABEL
from cloudless.core.model import ExecutorKind, TaskDesired, Volume, WorkloadMode, WorkloadRecord
from cloudless.core.versions import has_reached
from cloudless.core.volumes.names import IMAGE_VOLUME, build_volume_name

NAME_LENGTH_MAX = 200
_RESERVED = re.compile(rb"[^A-Za-z0-9_.~-]")

IMAGE_MOUNT = Volume(name=IMAGE_VOLUME, mount_path="", persistent=True)
"""Represents the image volume in a list of a task's volumes."""


def keeps_image_volumes(record: WorkloadRecord, feature_level: str) -> bool:
    """Return whether a workload keeps the data in the directories that its image declares with `VOLUME` when the
    workload is updated.
    """
    spec = record.spec
    return (
        (is_replicated_service(record) or has_reached(feature_level, feature_gates.SAFE_DEFAULTS))
        and ONE_OFF_ANNOTATION not in record.annotations
        and not spec.container.sidecar_of.exec
        and spec.executor is ExecutorKind.DOCKER
        and all(volume.name != IMAGE_VOLUME for volume in spec.volumes)
    )


def is_replicated_service(record: WorkloadRecord) -> bool:
    """Return whether a workload is a Compose service that is not global, whose containers keep their own files."""
    return PROJECT_LABEL in record.labels and record.spec.mode is WorkloadMode.REPLICATED


def build_image_volume_name(workload: str, slot: int) -> str:
    """Return the name of the volume that stores the image's `VOLUME` paths for one replica."""
    return build_volume_name(workload, IMAGE_MOUNT, slot)


def build_subdirectory_name(path: str) -> str:
    """Return the name of the subdirectory in which an image volume stores the data of one `VOLUME` path.

    The name is the percent-encoded path, or its hash if the encoded path is too long.
    """
    name = _RESERVED.sub(lambda match: b"%%%02X" % ord(match[0]), path.encode()).decode()
    return name if len(name) <= NAME_LENGTH_MAX else hashlib.sha256(name.encode()).hexdigest()


def parse_subdirectory_name(name: str) -> str:
    """Return the `VOLUME` path that a subdirectory stores, or "" if its name is not an encoded path."""
    encoded = re.sub(rb"%([0-9A-F]{2})", lambda match: bytes([int(match[1], 16)]), name.encode(errors="replace"))
    path = encoded.decode(errors="replace")
    return path if path.startswith("/") and build_subdirectory_name(path) == name else ""


def find_image_volume_id(task: TaskDesired) -> str:
    """Return the ID of a task's image volume, or "" if the task has none."""
    volume_id = task.volume_ids.get(IMAGE_VOLUME, "")
    return volume_id if volume_id and all(volume.name != IMAGE_VOLUME for volume in task.spec.volumes) else ""
