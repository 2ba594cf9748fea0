"""Find and create the local persistent volumes that store the `VOLUME` paths of container images (image volumes).

::

    <data>/volumes/<id>/<percent-encoded path>/    the data of one declared path

An image volume is an ordinary persistent volume of the `VolumeStore`. Tasks mount only its subdirectories.
"""

from __future__ import annotations

import asyncio
import hashlib
from pathlib import Path

from cloudless.adapters.host.durable_files import sync_directory
from cloudless.agent.state.pool_layout import SUBVOLUMES
from cloudless.agent.state.volumes import STAGING_PREFIX, VolumeStore, volume_path
from cloudless.agent.tasks.image_volumes.docker_volume_ledger import Entry
from cloudless.core.model import HeldVolume, TaskDesired
from cloudless.core.volumes.image_volumes import build_image_volume_name, find_image_volume_id
from cloudless.core.volumes.names import IMAGE_VOLUME, parse_name


class ImageVolumeStore:
    """Finds and creates image volumes. `opened` collects the IDs of the volumes that starting tasks have opened."""

    def __init__(self, data_dir: Path, volumes: VolumeStore) -> None:
        self._data_dir = data_dir
        self._volumes = volumes
        self.opened: set[str] = set()

    def path_of(self, volume_id: str) -> Path:
        """Return the directory of a volume."""
        return volume_path(self._data_dir, volume_id)

    def staging_of(self, volume_id: str) -> Path:
        """Return a temporary path from which files can be renamed into a volume."""
        name = f"{STAGING_PREFIX}{volume_id}.staging"
        if self._volumes.is_pooled(volume_id):
            return self._data_dir.absolute() / SUBVOLUMES / volume_id / name
        return self.path_of(name)

    def find(self, task: TaskDesired) -> str:
        """Return the ID of the persistent volume that stores the task's `VOLUME` paths, or "" if the volume does not
        exist yet.

        The leader assigns an ID once it has recorded the volume. Until then the slot's newest local volume is used.
        """
        if volume_id := find_image_volume_id(task):
            return volume_id
        name = build_image_volume_name(task.workload, task.slot)
        local = [volume for volume in self._list() if (volume.namespace, volume.name) == (task.namespace, name)]
        if not local or not task.keeps_image_volumes:
            return ""
        return max(local, key=lambda volume: (volume.created_at_ms, volume.id)).id

    async def open(self, task: TaskDesired) -> str:
        """Return the ID of the persistent volume that stores the task's `VOLUME` paths, creating the volume if
        necessary. Raises ExecutorError, OSError.
        """
        if task.agent_id:
            self._volumes.require_own_disk(task.agent_id)
        volume_id = self.find(task) or _derive_id(task.namespace, task.id, task.created_at_ms)
        name = build_image_volume_name(task.workload, task.slot)
        return await self._open(
            HeldVolume(id=volume_id, namespace=task.namespace, name=name, created_at_ms=task.created_at_ms),
            protected=bool(task.protected_volume_ids),  # all volumes of a task fail over together
        )

    async def open_for(self, entry: Entry) -> str:
        """Create a persistent volume for the data that a removed task left in an anonymous Docker volume. The cluster
        lists the volume as a copy.
        """
        volume_id = _derive_id(entry.namespace, entry.task_id, entry.task_created_at_ms)
        name = build_image_volume_name(entry.workload, entry.slot)
        created_at_ms = entry.task_created_at_ms
        return await self._open(
            HeldVolume(id=volume_id, namespace=entry.namespace, name=name, created_at_ms=created_at_ms)
        )

    def list_ids(self) -> list[str]:
        """Return the IDs of all persistent volumes on this node that store the `VOLUME` paths of container images."""
        return [volume.id for volume in self._list()]

    def _list(self) -> list[HeldVolume]:
        named = ((volume, parse_name(volume.name)) for volume in self._volumes.volumes if self._volumes.has(volume.id))
        return [volume for volume, name in named if name is not None and name.volume == IMAGE_VOLUME]

    async def _open(self, volume: HeldVolume, *, protected: bool = False) -> str:
        await self._volumes.open_volume(volume, protected=protected)
        await asyncio.to_thread(_create_directory, self.path_of(volume.id))
        await self._volumes.record_created()
        self.opened.add(volume.id)
        return volume.id


def _derive_id(namespace: str, task_id: str, created_at_ms: int) -> str:
    """Derive a volume ID from the task's identity, so that a retry after a crash finds the same volume."""
    seed = f"{IMAGE_VOLUME}\0{namespace}\0{task_id}\0{created_at_ms}".encode()
    return hashlib.blake2b(seed, digest_size=10).hexdigest()


def _create_directory(path: Path) -> None:
    if not path.is_dir():
        path = path.resolve()
        path.mkdir(mode=0o700, exist_ok=True)
        sync_directory(path.parent)
