"""Plan the migration of anonymous Docker volumes to the cluster for `compose up --take-over`.

::

    the path of the anonymous volume                    its data is copied into
    ──────────────────────────────────────────────────  ─────────────────────────────────────
    is an anonymous volume in the Compose file          that volume of the replica
    is a VOLUME of the image, inside a copied volume    the matching directory of that volume
    is a VOLUME of the image, outside of all mounts     the replica's image volume

A named volume at exactly the path is handled by `local_project`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cloudless.client.compose import docker_cli
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.migration.local_docker import docker_project
from cloudless.client.compose.migration.local_docker.docker_project import Container
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.manifest.document import parse_manifest
from cloudless.core.model import WorkloadMode, WorkloadSpec
from cloudless.core.tasks.image_volume_paths import find_enclosing_mount, is_mounted, normalize_paths
from cloudless.core.volumes.image_volumes import build_image_volume_name, build_subdirectory_name
from cloudless.core.volumes.names import build_volume_name, is_claim


@dataclass(frozen=True, slots=True, kw_only=True)
class AnonymousData:
    """An anonymous Docker volume that Docker Compose would keep for its service.

    The data is copied to `directory` ("." for the root) of the cluster volume `volume`. If `volume` is empty, the data
    cannot be copied.
    """

    container: Container
    path: str
    docker_volume: str
    volume: str = ""
    directory: str = "."


def plan_anonymous_data(
    cluster: ClusterFacts, full_conversion: Conversion, containers: Sequence[Container], copied: Mapping[str, str]
) -> list[AnonymousData]:
    """Plan the migration of anonymous Docker volumes to the cluster. Only services that are not deployed yet are
    included.

    A parent path is listed before the paths inside it. `copied` maps the claims that the takeover creates to their
    Docker volumes.
    """
    new_services = full_conversion.manifests.keys() - cluster.deployed.services.keys()
    containers = [old for old in containers if old.anonymous and old.slot is not None and old.service in new_services]
    sources = {volume for container in containers for _, volume in container.anonymous}
    if sources.issubset(copied.values()):
        return []
    planned: list[AnonymousData] = []
    for container in containers:
        for path, source, destination in _list_destinations(full_conversion, container, copied):
            if source in copied.values() or any(source == data.docker_volume for data in planned):
                continue
            is_taken = any(destination == (data.volume, data.directory) for data in planned)
            volume, directory = destination if destination and not is_taken else ("", ".")
            planned.append(
                AnonymousData(container=container, path=path, docker_volume=source, volume=volume, directory=directory)
            )
    return planned


def list_uncopyable_volumes(planned: Sequence[AnonymousData]) -> list[AnonymousData]:
    """Return the non-empty anonymous Docker volumes that cannot be copied to the cluster."""
    return [data for data in planned if not data.volume and docker_project.contains_data(data.container, data.path)]


def _list_destinations(
    full_conversion: Conversion, container: Container, copied_claims: Collection[str]
) -> Iterator[tuple[str, str, tuple[str, str] | None]]:
    """For each anonymous Docker volume that a service still uses, yield the location in the cluster to which its data
    will be copied. Each item contains the path, the Docker volume and the destination.
    """
    manifest = parse_manifest(full_conversion.manifests[container.service])
    spec, slot = manifest.spec, container.slot or 0
    image = docker_cli.find_image(container.image)
    declared = None if image is None else normalize_paths(image["Config"].get("Volumes") or ())
    copied = set(copied_claims)
    for path, source in sorted(container.anonymous):
        cover = find_enclosing_mount(spec, path)
        if is_mounted(spec, path):
            if cover is None or not cover.volume.persistent or cover.volume.claim:
                # The Compose file now mounts something else at this path, and Docker Compose would use that mount too.
                continue
        elif declared is not None and path not in declared:
            continue
        destination = _find_destination(manifest.name, spec, slot, path, copied)
        if destination is not None:
            copied.add(destination[0])
        yield path, source, destination


def _find_destination(
    workload: str, spec: WorkloadSpec, slot: int, path: str, copied: Collection[str]
) -> tuple[str, str] | None:
    """Return the cluster volume and the subdirectory that back the container path `path`. Return None if data cannot be
    copied to that location.
    """
    if spec.mode is not WorkloadMode.REPLICATED or slot >= max(spec.replicas, 1):
        return None
    cover = find_enclosing_mount(spec, path)
    if cover is None:
        return build_image_volume_name(workload, slot), build_subdirectory_name(path)
    volume = build_volume_name(workload, cover.volume, slot)
    if not cover.volume.persistent or (cover.volume.shared and not is_claim(volume)):
        return None
    return (volume, cover.path) if cover.is_exact or volume in copied else None
