"""Access the containers and volumes of a local Docker Compose project.

These containers and volumes are never deleted. The functions raise Unavailable if a Docker command fails.
"""

from __future__ import annotations

import io
import json
import os
import posixpath
import re
import secrets
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from cloudless.client.compose import docker_cli
from cloudless.client.operations.artifacts.docker_socket import DockerRequestError, find_docker_socket
from cloudless.errors import Unavailable

STOP_TIMEOUT_S = 3600.0
"""Timeout for an unresponsive Docker engine. Docker itself enforces each container's stop timeout."""
COMPOSE_LABEL = "com.docker.compose"
_HELPER_PREFIX = "cloudless-reader-"
_HELPER = re.compile(rf"{_HELPER_PREFIX}(\d{{1,9}})-[0-9a-f]{{8}}")
_ANONYMOUS = re.compile(r"[0-9a-f]{64}")
EMPTY_ARCHIVE = bytes(2 * tarfile.BLOCKSIZE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    """A container that Docker Compose created on this machine.

    `anonymous`: the mount path and name of each anonymous volume.
    `volumes`: the names of all volumes that the container mounts.
    `writable_mounts`: the volumes and host paths that the container can write to.
    `slot`: the zero-based replica number, or None for a container created by `docker compose run`.
    """

    name: str
    service: str
    is_running: bool
    restarts_always: bool
    image: str = ""
    hostname: str = ""
    slot: int | None = 0
    anonymous: tuple[tuple[str, str], ...] = ()
    volumes: frozenset[str] = frozenset()
    writable_mounts: frozenset[str] = frozenset()


def list_containers(project: str) -> list[Container]:
    """Return the running and stopped containers of a Docker Compose project. Raises Unavailable."""
    # An image built by Docker Compose passes the project label to all of its containers, including cloudless tasks.
    ids = _list_container_ids([f"{COMPOSE_LABEL}.project={project}", f"{COMPOSE_LABEL}.config-hash"])
    return _inspect_containers(ids)


def list_all_containers() -> list[Container]:
    """Return the containers of the Docker engine, except for the temporary ones of `mount_volumes`."""
    try:
        containers = _inspect_containers(_list_container_ids([]))
    except Unavailable:  # A container may have been removed since it was listed.
        containers = _inspect_containers(_list_container_ids([]))
    return [container for container in containers if not _HELPER.fullmatch(container.name)]


def _inspect_containers(ids: Sequence[str]) -> list[Container]:
    return list(map(_read_container, json.loads(docker_cli.run("container", "inspect", *ids)))) if ids else []


def _list_container_ids(labels: list[str]) -> list[str]:
    with suppress(DockerRequestError):
        if (docker := find_docker_socket()) is not None:
            return docker.list_container_ids(labels)
    return docker_cli.run("ps", "--all", "--quiet", *(f"--filter=label={label}" for label in labels)).split()


def list_volume_names() -> list[str]:
    with suppress(DockerRequestError):
        if (docker := find_docker_socket()) is not None:
            return docker.list_volume_names()
    return docker_cli.run("volume", "ls", "--quiet").split()


def stop(containers: Sequence[Container]) -> None:
    for container in containers:
        docker_cli.run("stop", container.name, timeout_s=STOP_TIMEOUT_S)


def start(containers: Sequence[Container]) -> list[str]:
    """Start stopped Docker containers, and return an error message for each container that fails to start."""
    errors = []
    for container in containers:
        try:
            docker_cli.run("start", container.name)
        except Unavailable as error:
            errors.append(error.message)
    return errors


def keep_stopped(containers: Sequence[Container]) -> None:
    """Prevent stopped Docker containers from starting again after a reboot. This changes `restart: always` to
    `unless-stopped`.

    Otherwise Docker would start them alongside the new services.
    """
    if names := [container.name for container in containers if container.restarts_always]:
        docker_cli.run("update", "--restart=unless-stopped", *names)


def contains_data(container: Container, path: str) -> bool:
    """Return whether a directory in a container contains any files."""
    with docker_cli.stream("cp", f"{container.name}:{path}/.", "-") as chunks:
        first_chunk = next(chunks, b"")
    try:
        with tarfile.open(fileobj=io.BytesIO(first_chunk), mode="r|") as archive:
            return any(member.name.strip("./") for member in archive)
    except tarfile.TarError:
        return True


@contextmanager
def read_volumes(sources: Mapping[str, str]) -> Iterator[Iterator[bytes]]:
    """Stream the contents of Docker volumes or host paths as a single tar archive.

    `sources` maps each directory of the archive ("." for the root) to a Docker volume or an absolute path. Docker reads
    the data through a container that is never started, so the user does not have to be root.
    """
    with mount_volumes(sources) as container, docker_cli.stream("cp", f"{container}:/volume/.", "-") as chunks:
        yield chunks


def map_source(source: str) -> dict[str, str]:
    """Return the argument of `read_volumes` for one source. A single file keeps its name."""
    return {posixpath.basename(source) if source.startswith("/") and os.path.isfile(source) else ".": source}


@contextmanager
def mount_volumes(sources: Mapping[str, str], *, is_writable: bool = False) -> Iterator[str]:
    """Create a temporary container that mounts the sources below /volume, and return its name."""
    helper = f"{_HELPER_PREFIX}{os.getpid()}-{secrets.token_hex(4)}"
    try:
        docker_cli.run("import", "-", helper, stdin=EMPTY_ARCHIVE)
        targets = {posixpath.normpath(f"/volume/{directory}"): source for directory, source in sources.items()}
        mounts = (build_mount(source, target, is_writable=is_writable) for target, source in targets.items())
        docker_cli.run("create", f"--name={helper}", "--network=none", *mounts, helper, "none")
        yield helper
    finally:
        _remove_helper(helper)


def remove_helpers() -> None:
    """Remove the temporary containers of killed commands, which would prevent the removal of their volumes."""
    for name in docker_cli.run("ps", "--all", "--format={{.Names}}", f"--filter=name={_HELPER_PREFIX}").split():
        if (match := _HELPER.fullmatch(name)) and not _is_alive(int(match[1])):
            _remove_helper(name)


def build_mount(source: str, target: str, *, is_writable: bool) -> str:
    kind = "bind" if source.startswith("/") else "volume,volume-nocopy"
    source, target = (text.replace('"', '""') for text in (source, target))  # Docker parses this option as CSV.
    return f'--mount=type={kind},"source={source}","target={target}"{"" if is_writable else ",readonly"}'


def _remove_helper(name: str) -> None:
    for kind in ("container", "image"):
        with suppress(Unavailable):
            docker_cli.run(kind, "rm", name)


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True


def _read_slot(labels: Mapping[str, str]) -> int | None:
    number = labels.get(f"{COMPOSE_LABEL}.container-number", "")
    if labels.get(f"{COMPOSE_LABEL}.oneoff", "").lower() == "true":
        return None
    return max(int(number) - 1, 0) if number.isdecimal() else 0


def _read_container(details: dict[str, Any]) -> Container:
    volumes = [mount for mount in details.get("Mounts") or () if mount["Type"] == "volume"]
    labels = details["Config"].get("Labels") or {}
    return Container(
        name=details["Name"].removeprefix("/"),
        service=labels.get(f"{COMPOSE_LABEL}.service", ""),
        is_running=details["State"]["Running"],
        restarts_always=details["HostConfig"]["RestartPolicy"]["Name"] == "always",
        image=details.get("Image", ""),
        hostname=details["Config"].get("Hostname", ""),
        slot=_read_slot(labels),
        anonymous=tuple(
            (mount["Destination"], mount["Name"]) for mount in volumes if _ANONYMOUS.fullmatch(mount["Name"])
        ),
        volumes=frozenset(mount["Name"] for mount in volumes),
        writable_mounts=frozenset(
            mount.get("Name") or mount.get("Source", "") for mount in details.get("Mounts") or () if mount.get("RW")
        ),
    )
