"""Find the data for which Docker Compose gives a container an anonymous volume."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from cloudless.core.compose.names import to_hashed_name
from cloudless.core.model import Volume, WorkloadSpec
from cloudless.core.tasks.image_volume_paths import find_enclosing_mount, is_mounted
from cloudless.core.volumes.image_volumes import (
    build_image_volume_name,
    build_subdirectory_name,
    parse_subdirectory_name,
)
from cloudless.core.volumes.names import build_volume_name


class AnonymousSource(NamedTuple):
    """The data at `path` in a container is the `directory` of the cluster volume `volume`."""

    path: str
    volume: str
    directory: str


def list_own_volumes(workload: str, spec: WorkloadSpec, slot: int) -> list[str]:
    """Return the names of the cluster volumes that can have the anonymous data of a replica."""
    mounts = (mount for mount in spec.volumes if _is_anonymous(workload, mount))
    return [*(build_volume_name(workload, mount, slot) for mount in mounts), build_image_volume_name(workload, slot)]


def list_anonymous_sources(
    workload: str, spec: WorkloadSpec, slot: int, declared: Iterable[str], directories: Mapping[str, Collection[str]]
) -> Iterator[AnonymousSource]:
    """`declared` has the known `VOLUME` paths of the image, and `directories` lists those of each cluster volume."""
    image_volume = build_image_volume_name(workload, slot)
    stored = filter(None, map(parse_subdirectory_name, directories.get(image_volume, ())))
    own = (mount for mount in spec.volumes if _is_anonymous(workload, mount))
    sources = [AnonymousSource(mount.mount_path, build_volume_name(workload, mount, slot), ".") for mount in own]
    for path in sorted(path for path in {*declared, *stored} if not is_mounted(spec, path)):
        candidates = [AnonymousSource(path, image_volume, build_subdirectory_name(path))]
        if (cover := find_enclosing_mount(spec, path)) is not None and cover.volume.persistent:
            candidates.insert(0, AnonymousSource(path, build_volume_name(workload, cover.volume, slot), cover.path))
        sources += [source for source in candidates if source.directory in directories.get(source.volume, ())][:1]
    return (source for source in sources if source.volume in directories)


def _is_anonymous(workload: str, mount: Volume) -> bool:
    """An anonymous volume is a claim if another service borrows it with `volumes_from`."""
    return mount.persistent and mount.claim in ("", to_hashed_name(f"{workload}{mount.mount_path}"))
