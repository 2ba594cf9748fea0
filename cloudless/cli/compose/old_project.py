"""What Docker Compose has made of a project on this machine: containers and volumes. Nothing of it is ever deleted."""

from __future__ import annotations

import io
import json
import re
import secrets
import tarfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from cloudless.cli.compose import docker
from cloudless.errors import Unavailable

STOP_S = 3600.0
"""Docker keeps each container's own time to end; this is for an engine that hangs."""
_LABEL = "com.docker.compose"
_ANONYMOUS = re.compile(r"[0-9a-f]{64}")
_EMPTY_ARCHIVE = bytes(2 * tarfile.BLOCKSIZE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    """`anonymous`: the names of its anonymous volumes, by where they are mounted.

    `written`: the volumes and the paths of this machine that it may write to.
    """

    name: str
    service: str
    runs: bool
    restarts_always: bool
    anonymous: tuple[tuple[str, str], ...] = ()
    written: frozenset[str] = frozenset()


def list_containers(project: str) -> list[Container]:
    """Raises Unavailable, as all here do."""
    # An image that Compose has built gives the project's label to all its containers, also to our own tasks.
    filters = (f"--filter=label={_LABEL}.project={project}", f"--filter=label={_LABEL}.config-hash")
    ids = docker.ask("ps", "--all", "--quiet", *filters).split()
    return [_read_container(one) for one in json.loads(docker.ask("container", "inspect", *ids))] if ids else []


def list_volume_names() -> list[str]:
    return docker.ask("volume", "ls", "--quiet").split()


def stop(containers: Sequence[Container]) -> None:
    for container in containers:
        docker.ask("stop", container.name, timeout_s=STOP_S)


def start_again(containers: Sequence[Container]) -> list[str]:
    """Start what has been stopped, and return what went wrong."""
    faults = []
    for container in containers:
        try:
            docker.ask("start", container.name)
        except Unavailable as error:
            faults.append(error.message)
    return faults


def keep_stopped(containers: Sequence[Container]) -> None:
    """With `restart: always` Docker would start them beside the new ones after a reboot."""
    if names := [one.name for one in containers if one.restarts_always]:
        docker.ask("update", "--restart=unless-stopped", *names)


def holds_data(container: Container, path: str) -> bool:
    """Return whether a directory of a container has anything in it."""
    with docker.stream("cp", f"{container.name}:{path}/.", "-") as parts:
        begun = next(parts, b"")
    try:
        with tarfile.open(fileobj=io.BytesIO(begun), mode="r|") as archive:
            return any(one.name.strip("./") for one in archive)
    except tarfile.TarError:
        return True


@contextmanager
def read_volume(name: str) -> Iterator[Iterator[bytes]]:
    """Give a volume, or the directory at an absolute path, as a tar stream.

    The engine reads it, for a container that never starts: that needs no root.
    """
    reader = f"cloudless-reader-{secrets.token_hex(4)}"
    try:
        docker.ask("import", "-", reader, given=_EMPTY_ARCHIVE)
        kind = "bind" if name.startswith("/") else "volume,volume-nocopy"
        source = name.replace('"', '""')  # it is a line of CSV
        mount = f'--mount=type={kind},"source={source}",target=/volume,readonly'
        docker.ask("create", f"--name={reader}", "--network=none", mount, reader, "none")
        with docker.stream("cp", f"{reader}:/volume/.", "-") as parts:
            yield parts
    finally:
        for kind in ("container", "image"):
            with suppress(Unavailable):
                docker.ask(kind, "rm", reader)


def _read_container(found: dict[str, Any]) -> Container:
    volumes = (one for one in found.get("Mounts") or () if one["Type"] == "volume")
    return Container(
        name=found["Name"].removeprefix("/"),
        service=found["Config"]["Labels"].get(f"{_LABEL}.service", ""),
        runs=found["State"]["Running"],
        restarts_always=found["HostConfig"]["RestartPolicy"]["Name"] == "always",
        anonymous=tuple((one["Destination"], one["Name"]) for one in volumes if _ANONYMOUS.fullmatch(one["Name"])),
        written=frozenset(
            one.get("Name") or one.get("Source", "") for one in found.get("Mounts") or () if one.get("RW")
        ),
    )
