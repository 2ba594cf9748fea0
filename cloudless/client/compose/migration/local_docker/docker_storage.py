"""Write to the volumes and host paths of the local Docker.

Docker copies the files through a container that is never started, so neither root access nor an image is required. A
*location* is the name of a Docker volume or an absolute path. The functions raise Unavailable if Docker fails.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from cloudless.client.compose import docker_cli
from cloudless.client.compose.migration.local_docker import docker_project, tar_entries
from cloudless.client.compose.migration.local_docker.docker_project import COMPOSE_LABEL, EMPTY_ARCHIVE, STOP_TIMEOUT_S
from cloudless.client.compose.migration.local_docker.tar_entries import TarEntry
from cloudless.errors import Unavailable

PLACEHOLDER_IMAGE = "cloudless-placeholder"


@dataclass(frozen=True, slots=True, kw_only=True)
class Engine:
    """The Docker engine. `user` and `group` are the IDs that the current user's files have in a container."""

    id: str
    is_local: bool
    data_directory: str
    user: int
    group: int


def inspect_engine() -> Engine:
    details = json.loads(docker_cli.run("info", "--format={{json .}}"))
    endpoint = docker_cli.run("context", "inspect", "--format={{.Endpoints.docker.Host}}")
    is_rootless = "name=rootless" in (details.get("SecurityOptions") or ())
    return Engine(
        id=details.get("ID", ""),
        is_local=endpoint.startswith("unix://"),
        data_directory=details.get("DockerRootDir", ""),
        user=0 if is_rootless else os.getuid(),
        group=0 if is_rootless else os.getgid(),
    )


@contextmanager
def read_entries(location: str) -> Iterator[Iterator[TarEntry]]:
    with docker_project.read_volumes(docker_project.map_source(location)) as chunks:
        yield tar_entries.read_stream(chunks)


def measure(location: str) -> int:
    """Return the size of the data in bytes. Only Docker may be able to read it, so it is read completely."""
    with docker_project.read_volumes(docker_project.map_source(location)) as chunks:
        return sum(map(len, chunks))


def write_entries(location: str, entries: Iterable[TarEntry]) -> None:
    """Add or replace files, with their owners and modes. The entry "." describes the location itself."""
    with (
        docker_project.mount_volumes({".": location}, is_writable=True) as container,
        docker_cli.feed("cp", "-", f"{container}:/") as output,
    ):
        tar_entries.write_stream(entries, output, "volume")


def recreate_volume(name: str, labels: Mapping[str, str]) -> None:
    """Create an empty volume. An existing volume with this name is deleted with its data."""
    if name in docker_project.list_volume_names():
        docker_cli.run("volume", "rm", name, timeout_s=STOP_TIMEOUT_S)
    docker_cli.run("volume", "create", *(f"--label={key}={value}" for key, value in labels.items()), name)


def copy_to_volume(location: str, name: str) -> None:
    """Copy a location to a new volume. An incomplete copy is deleted, because it may have filled the disk."""
    recreate_volume(name, {})
    try:
        with read_entries(location) as entries:
            write_entries(name, entries)
    except BaseException:
        with suppress(Unavailable):
            docker_cli.run("volume", "rm", name, timeout_s=STOP_TIMEOUT_S)
        raise


def remove_container(name: str) -> None:
    """Remove a stopped container, but not its volumes."""
    docker_cli.run("container", "rm", name)


def create_placeholder(name: str, project: str, service: str, slot: int, volumes: Mapping[str, str]) -> None:
    """Create a container that `docker compose up` replaces, and whose anonymous volumes the replacement inherits.

    `volumes` maps the paths in the container to Docker volumes.
    """
    if docker_cli.find_image(PLACEHOLDER_IMAGE) is None:
        docker_cli.run("import", "-", PLACEHOLDER_IMAGE, stdin=EMPTY_ARCHIVE)
    labels = {"project": project, "service": service, "container-number": slot + 1, "oneoff": False, "config-hash": 0}
    options = [f"--label={COMPOSE_LABEL}.{key}={value}" for key, value in labels.items()]
    options += (docker_project.build_mount(volume, path, is_writable=True) for path, volume in volumes.items())
    docker_cli.run("create", f"--name={name}", "--network=none", *options, PLACEHOLDER_IMAGE, "none")


def flush() -> None:
    """Write the copied files to disk. Docker does not, and the user may not be allowed to open them."""
    os.sync()
