"""Translate between the paths in a service's container and the places where their data is stored."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum
from typing import NamedTuple

from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.core.model import Volume, WorkloadSpec
from cloudless.core.tasks.image_volume_paths import find_enclosing_mount, is_mounted
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.volumes.database_detection import POSTGRESQL
from cloudless.core.volumes.database_server_identity import may_start_server
from cloudless.core.volumes.database_versions import read_tagged_major
from cloudless.core.volumes.image_volumes import build_image_volume_name, build_subdirectory_name
from cloudless.core.volumes.names import build_volume_name


class StorageKind(Enum):
    VOLUME = "volume"
    HOST_PATH = "directory"
    DOCKER_VOLUME = "Docker volume"


class Storage(NamedTuple):
    kind: StorageKind
    name: str

    def __str__(self) -> str:
        return f"{self.kind.value} {describe_volume_name(self.name) if self.kind is StorageKind.VOLUME else self.name}"


class Location(NamedTuple):
    """`path` is relative to the top of the storage."""

    storage: Storage
    path: str


@dataclass(frozen=True, slots=True)
class ServiceLayout:
    """One version of a service, represented by its first replica. `image` is None if the image is unknown."""

    workload: str
    spec: WorkloadSpec
    image: ImageLayout | None = None

    def list_storages(self) -> list[Storage]:
        """Return the writable storages that outlive a task. The last one, the image volume, may not exist."""
        mounts = (mount for mount in self.spec.volumes if mount.persistent or mount.host_path or mount.on_drive)
        return [*(self._to_storage(mount) for mount in mounts if not mount.read_only), self.image_volume]

    def locate(self, path: str) -> Location | None:
        """Return where the data at a container path is stored, or None if it is discarded with the task."""
        mounts = tuple(replace(mount, persistent=mount.persistent or mount.on_drive) for mount in self.spec.volumes)
        if cover := find_enclosing_mount(replace(self.spec, volumes=mounts), path):
            return Location(self._to_storage(cover.volume), cover.path)
        directory = path
        while directory != "/" and not is_mounted(self.spec, directory):
            if directory in self._declared_paths:
                return Location(self.image_volume, _rebase(path, directory, build_subdirectory_name(directory)))
            directory = posixpath.dirname(directory)
        return None

    def find_path(self, location: Location) -> str | None:
        """Return the container path at which the service can write to a location, or None."""
        for mount_path, sub_path in self._list_mount_points():
            path = _to_absolute(_rebase(location.path, sub_path, mount_path))
            if self.locate(path) == location:
                return path
        return None

    def find_pg_data(self) -> str | None:
        """Return the data directory, or None if it is unknown or the service does not run PostgreSQL."""
        if self.image is None or not self.pg_major or not self.may_start(POSTGRESQL):
            return None
        words = " ".join((*self.spec.command, *self.spec.args)).split()
        has_option = any(word.startswith("-D") or "data_directory" in word for word in words)
        is_secret = any(secret.env == "PGDATA" for secret in self.spec.secrets)
        directory = self.spec.env.get("PGDATA", self.image.pg_data)
        if has_option or is_secret or not directory.startswith("/"):
            return None
        return _to_absolute(directory)

    def locate_pg_data(self) -> Location | None:
        directory = self.find_pg_data()
        return self.locate(directory) if directory else None

    def may_start(self, server: str) -> bool:
        return may_start_server(self.spec.command, self.spec.args, [server])

    @property
    def pg_major(self) -> str:
        """The tag counts only for an image that has been read, and has a data directory but no version."""
        if self.image is None:
            return ""
        has_directory = self.image.pg_data or "PGDATA" in self.spec.env
        return self.image.pg_major or (read_tagged_major(self.spec.image) if has_directory else "")

    @property
    def image_volume(self) -> Storage:
        return Storage(StorageKind.VOLUME, build_image_volume_name(self.workload, 0))

    @property
    def _declared_paths(self) -> tuple[str, ...]:
        return self.image.volume_paths if self.image else ()

    def _list_mount_points(self) -> Iterator[tuple[str, str]]:
        yield from ((mount.mount_path, mount.sub_path) for mount in self.spec.volumes)
        yield from ((path, build_subdirectory_name(path)) for path in self._declared_paths)

    def _to_storage(self, mount: Volume) -> Storage:
        if mount.host_path:
            return Storage(StorageKind.HOST_PATH, mount.host_path)
        if mount.on_drive:
            return Storage(StorageKind.DOCKER_VOLUME, mount.custom_volume_name or mount.name)
        return Storage(StorageKind.VOLUME, build_volume_name(self.workload, mount, 0))


def _rebase(path: str, old_parent: str, new_parent: str) -> str:
    relative = posixpath.relpath(_to_absolute(path), _to_absolute(old_parent))
    return posixpath.normpath(posixpath.join(new_parent, relative))


def _to_absolute(path: str) -> str:
    return posixpath.normpath("/" + path.lstrip("/"))
