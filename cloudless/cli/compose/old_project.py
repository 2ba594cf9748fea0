"""What Docker Compose has made of a project on this machine: containers and volumes. Nothing of it is ever deleted."""

from __future__ import annotations

import io
import json
import posixpath
import re
import secrets
import tarfile
from collections.abc import Iterator, Mapping, Sequence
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
    `slot`: the number of the replica, counted from 0, or None for a container of `docker compose run`.
    """

    name: str
    service: str
    runs: bool
    restarts_always: bool
    image: str = ""
    slot: int | None = 0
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
def read_volumes(sources: Mapping[str, str]) -> Iterator[Iterator[bytes]]:
    """Yield one tar stream. `sources` maps its directories ("." for the top) to Docker volumes or absolute paths.

    The engine reads them through a container that never starts, so the user does not have to be root.
    """
    reader = f"cloudless-reader-{secrets.token_hex(4)}"
    try:
        docker.ask("import", "-", reader, given=_EMPTY_ARCHIVE)
        mounts = (_build_mount(source, directory) for directory, source in sources.items())
        docker.ask("create", f"--name={reader}", "--network=none", *mounts, reader, "none")
        with docker.stream("cp", f"{reader}:/volume/.", "-") as parts:
            yield parts
    finally:
        for kind in ("container", "image"):
            with suppress(Unavailable):
                docker.ask(kind, "rm", reader)


def _build_mount(source: str, directory: str) -> str:
    kind = "bind" if source.startswith("/") else "volume,volume-nocopy"
    target = posixpath.normpath(f"/volume/{directory}")
    source, target = (text.replace('"', '""') for text in (source, target))  # the option is a line of CSV
    return f'--mount=type={kind},"source={source}","target={target}",readonly'


def _read_slot(labels: Mapping[str, str]) -> int | None:
    number = labels.get(f"{_LABEL}.container-number", "")
    if labels.get(f"{_LABEL}.oneoff", "").lower() == "true":
        return None
    return max(int(number) - 1, 0) if number.isdecimal() else 0


def _read_container(found: dict[str, Any]) -> Container:
    volumes = (one for one in found.get("Mounts") or () if one["Type"] == "volume")
    return Container(
        name=found["Name"].removeprefix("/"),
        service=found["Config"]["Labels"].get(f"{_LABEL}.service", ""),
        runs=found["State"]["Running"],
        restarts_always=found["HostConfig"]["RestartPolicy"]["Name"] == "always",
        image=found.get("Image", ""),
        slot=_read_slot(found["Config"]["Labels"]),
        anonymous=tuple((one["Destination"], one["Name"]) for one in volumes if _ANONYMOUS.fullmatch(one["Name"])),
        written=frozenset(
            one.get("Name") or one.get("Source", "") for one in found.get("Mounts") or () if one.get("RW")
        ),
    )
