"""Copy the writable layer of a stopped container into the container that replaces it.

Docker Compose restarts the same container, so files outside of volumes survive a restart. This copy is used
where that is impossible (`container_restarts`), for example because the new container belongs to another task.

The files are read from the host if possible (`overlay_layer`), and otherwise through the engine. They are written as a
tar stream, and nothing is staged on disk. The engine has no way to delete a file in a container, so a file of the image
that was deleted reappears.
"""

from __future__ import annotations

import asyncio
import base64
import json
import posixpath
import shutil
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError, EngineUnavailableError
from cloudless.adapters.docker.response_stream import request_stream
from cloudless.adapters.docker.storage.overlay_layer import CHUNK_BYTES, ChangedFiles, OverlayLayer, read_archive
from cloudless.core.text.quantities import format_size

ADDED, DELETED = 1, 2
SINGLE_READS_MAX = 50
"""A directory with more changes is read in one request, including unchanged files, instead of one request per change.
"""
SMALL_COPY_BYTES = 1 << 20
"""A copy up to this size may use the disk reserve."""
IDLE_TIMEOUT_S = 300.0
INIT_PATH = "/sbin/docker-init"
"""Docker mounts its init program here, but does not list that mount."""


async def measure_layer(engine: Engine, container_id: str) -> int:
    """Return the size of a container's files in bytes, or 0 if it is unknown. Raises EngineUnavailableError."""

    def measure(client: Any) -> Iterator[int]:
        with _request(client, "GET", f"{container_id}/json", size="1") as response:
            yield response.json().get("SizeRw") or 0

    with suppress(EngineApiError):
        async with engine.stream(_Connection, lambda connection: measure(connection.client)) as sizes:
            return sum([size async for size in sizes])
    return 0


async def check_space(size_bytes: int, data_dirs: Collection[Path], reserve_bytes: int) -> str:
    """Return why a copy of a container's files does not fit, or "".

    The result is also "" if the sizes are unknown. A copy that fills the disk then fails and is removed.
    """
    for directory in data_dirs:
        with suppress(OSError):  # A containerized agent may not see Docker's directories.
            usage = await asyncio.to_thread(shutil.disk_usage, directory)
            if size_bytes > max(usage.free - reserve_bytes, SMALL_COPY_BYTES):
                return (
                    f"they take {format_size(size_bytes)}, and {directory} has {format_size(usage.free)} free, "
                    f"of which {format_size(reserve_bytes)} must stay free; store files that you need in a volume"
                )
    return ""


async def inherit_files(engine: Engine, source_id: str, target_name: str, files: ChangedFiles | None) -> str:
    """Copy the changed files of a stopped container into a new container. Return an error message, or "" on success.

    Without `files`, the engine lists and reads them. The target must not have started yet. After a failure, it may
    contain some of the files. Raises EngineUnavailableError if the engine is down.
    """
    import tarfile

    source, target = [await engine.get(f"/containers/{name}/json", about=name) for name in (source_id, target_name)]
    if source["Image"] != target["Image"]:
        return "the image has changed"
    try:
        await _copy_changed_files(engine, source, target_name, files)
    except tarfile.TarError as error:
        return f"the files are unreadable: {error}"
    except (EngineApiError, EngineUnavailableError) as error:
        if not await engine.probe():  # an engine that rejects an upload may simply close the connection
            raise
        return error.message
    return ""


async def _copy_changed_files(
    engine: Engine, source: Mapping[str, Any], target_name: str, files: ChangedFiles | None
) -> None:
    def copy(client: Any) -> Iterator[None]:
        archive = read_archive(files) if files is not None else _request_archive(client, source, target_name)
        if archive is not None:
            url = f"/containers/{target_name}/archive"
            request_stream(
                client, "PUT", url, params={"path": "/"}, body=archive, idle_timeout_s=IDLE_TIMEOUT_S
            ).close()
        yield None

    # A stream, unlike a call, has no time limit once it is open.
    async with engine.stream(_Connection, lambda connection: copy(connection.client)) as done:
        async for _ in done:
            pass


def _request_archive(client: Any, source: Mapping[str, Any], target_name: str) -> Iterator[bytes] | None:
    """Return the archive of a container's changed files as the engine reports them, or None if there are none."""
    changes = {change["Path"]: change["Kind"] for change in _list_changes(client, source["Id"])}
    mounts = [mount["Destination"] for mount in source.get("Mounts") or ()]
    resolved = [path if path in changes else resolve_path(client, target_name, path) for path in mounts]
    changed = select_changes(changes, resolved)
    if source["HostConfig"].get("Init"):
        changed = drop_init(changed)
    reads = [read for read in plan_reads(changed, resolved) if read[1] or not _is_image_directory(source, read[0])]
    return _read_changes(client, source["Id"], changed, reads) if reads else None


def drop_init(changes: Mapping[str, int]) -> dict[str, int]:
    """Remove the mount point of Docker's init program, and the parents that are listed only because of it."""
    remaining = dict(changes)
    for init_path in (INIT_PATH, f"/usr{INIT_PATH}", "/usr/bin/docker-init"):  # /sbin is often a symlink.
        if remaining.pop(init_path, None) is None:
            continue
        for parent in _list_ancestors(init_path):
            if not any(path.startswith(f"{parent}/") for path in remaining):
                remaining.pop(parent, None)
    return remaining


def select_changes(changes: Mapping[str, int], mounts: Collection[str]) -> dict[str, int]:
    """Select which of a container's changed files to copy. Deleted files and paths inside mounts are excluded."""
    return {
        path: kind
        for path, kind in changes.items()
        if kind != DELETED and not any(path == mount or path.startswith(f"{mount}/") for mount in mounts)
    }


def plan_reads(changed: Mapping[str, int], mounts: Collection[str]) -> Iterator[tuple[str, bool]]:
    """Yield the container paths to copy, as (path, recursive) pairs. Parents come before their children.

    A tree that contains a mount is never read recursively, because the engine would also send the volume's files.
    """
    children: defaultdict[str, list[str]] = defaultdict(list)
    for path in sorted(changed, reverse=True):
        children[posixpath.dirname(path)].append(path)
    sizes = Counter(ancestor for path in changed for ancestor in _list_ancestors(path))
    around_mounts = {ancestor for mount in mounts for ancestor in _list_ancestors(mount)}
    pending = list(children["/"])
    while pending:
        path = pending.pop()
        is_whole = path not in around_mounts and (changed[path] == ADDED or sizes[path] > SINGLE_READS_MAX)
        yield path, is_whole
        if not is_whole:
            pending.extend(children[path])


def _is_image_directory(container: Mapping[str, Any], path: str) -> bool:
    """Docker lists each parent of a change, and starts a process for each read. Only overlay2 reveals the layers."""
    layers = (container.get("GraphDriver") or {}).get("Data") or {}
    if "UpperDir" not in layers or "LowerDir" not in layers:
        return False
    return OverlayLayer(layers["UpperDir"], layers["LowerDir"].split(":")).is_image_directory(path)


class _Connection:
    """A placeholder response that lets the thread of a stream send several requests."""

    def __init__(self, client: Any) -> None:
        self.client = client

    def __enter__(self) -> None:
        return None

    def __exit__(self, *error: object) -> None:
        return None


def _request(client: Any, method: str, resource: str, **params: str) -> closing[Any]:
    return closing(
        request_stream(client, method, f"/containers/{resource}", params=params, idle_timeout_s=IDLE_TIMEOUT_S)
    )


def _list_changes(client: Any, container: str) -> list[dict[str, Any]]:
    with _request(client, "GET", f"{container}/changes") as response:
        return response.json() or []


def resolve_path(client: Any, container: str, path: str, hidden: Collection[str] = ()) -> str:
    """Resolve the symlinks in a container path. For example, Docker lists the mount point `/var/run/x` as `/run/x`.

    Path components that do not exist, or that are inside one of the `hidden` directories, stay unchanged.
    """
    import docker.errors

    resolved, is_hidden = "/", False
    for name in path.strip("/").split("/"):
        is_hidden = is_hidden or resolved in hidden
        resolved = posixpath.join(resolved, name)
        if not is_hidden:
            with (
                suppress(docker.errors.NotFound),
                _request(client, "HEAD", f"{container}/archive", path=resolved) as response,
            ):
                status = json.loads(base64.b64decode(response.headers["X-Docker-Container-Path-Stat"]))
                resolved = status.get("linkTarget") or resolved
    return resolved


def _read_changes(
    client: Any, container: str, changed: Mapping[str, int], reads: Collection[tuple[str, bool]]
) -> Iterator[bytes]:
    """Stream the changed files of a container as a single tar archive."""
    import tarfile

    if _can_mount(client, container):
        for path, is_whole in reads:
            with _request(client, "GET", f"{container}/archive", path=path) as response:
                yield from _relocate(response, posixpath.dirname(path), changed, is_whole=is_whole)
    else:
        with _request(client, "GET", f"{container}/export") as response:
            yield from _relocate(response, "/", changed, is_whole=True)
    yield bytes(2 * tarfile.BLOCKSIZE)


def _can_mount(client: Any, container: str) -> bool:
    """Return whether Docker can mount a stopped container's file system in order to read individual paths.

    That requires all mount sources to exist, but the secrets of a finished task have already been removed.
    """
    import docker.errors

    try:
        with _request(client, "HEAD", f"{container}/archive", path="/"):
            return True
    except docker.errors.APIError:
        return False


def _relocate(response: Any, parent: str, changed: Collection[str], *, is_whole: bool) -> Iterator[bytes]:
    """Rewrite the paths of tar entries so that they are relative to the container's root directory. Unless `is_whole`
    is set, only the first entry of the archive is read.
    """
    import tarfile

    response.raw.decode_content = True
    with tarfile.open(fileobj=response.raw, mode="r|") as archive:
        for member in archive:
            path = posixpath.join(parent, member.name)
            if path in changed:
                content = archive.extractfile(member) if member.isfile() else None
                member.name = path.lstrip("/")
                if member.islnk():
                    member.linkname = posixpath.join(parent, member.linkname).lstrip("/")
                member.pax_headers = {k: v for k, v in member.pax_headers.items() if k not in ("path", "linkpath")}
                yield member.tobuf(tarfile.PAX_FORMAT)
                while content is not None and (chunk := content.read(CHUNK_BYTES)):
                    yield chunk
                if content is not None and (padding := -member.size % tarfile.BLOCKSIZE):
                    yield bytes(padding)
            if not is_whole:
                return


def _list_ancestors(path: str) -> Iterator[str]:
    while (path := posixpath.dirname(path)) != "/":
        yield path
