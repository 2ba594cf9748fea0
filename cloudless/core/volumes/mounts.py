"""Find the mounts of a volume in a task."""

from __future__ import annotations

from cloudless.core.model import TaskSpec, Volume
from cloudless.core.volumes.names import parse_name


def list_mounts(spec: TaskSpec, volume_name: str) -> list[Volume]:
    name = parse_name(volume_name)
    return [
        mount
        for mount in spec.volumes
        if mount.persistent and (mount.claim == volume_name if name is None else mount.name == name.volume)
    ]
