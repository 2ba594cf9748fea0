"""Read and write a container's files as tar archives through Docker's archive API, like `docker cp`.

The engine does the work, so the image needs neither `tar` nor a shell. The engine resolves every path and symlink
inside the container's file system.
"""

from __future__ import annotations

import base64
import json
import posixpath
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import PurePosixPath
from typing import NamedTuple

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.running_container.http_exchange import open_exchange

_DIRECTORY_MODE = 1 << 31
"""The directory bit of Go's `os.FileMode`."""


class PathStatus(NamedTuple):
    """A path in a container. If a symlink was followed, `path` is its target."""

    path: str
    exists: bool = False
    is_directory: bool = False


async def stat_path(engine: Engine, container: str, path: str, *, follow_symlink: bool) -> PathStatus:
    try:
        async with open_exchange(engine, "HEAD", f"/containers/{container}/archive", path=path) as response:
            headers = response.headers
    except EngineApiError as refused:
        if refused.status == 404:
            return PathStatus(path)
        async with read_archive(engine, container, path):  # Only the response to GET contains the reason.
            raise
    status = json.loads(base64.b64decode(headers["x-docker-container-path-stat"]))
    if follow_symlink and (target := status.get("linkTarget")):
        return await stat_path(engine, container, posixpath.join(posixpath.dirname(path), target), follow_symlink=False)
    return PathStatus(path, exists=True, is_directory=bool(status["mode"] & _DIRECTORY_MODE))


async def is_in_tmpfs(engine: Engine, container: str, path: str) -> bool:
    """Return whether a path is in a tmpfs mount. The archive API would access the hidden files below that mount."""
    document = await engine.call(lambda client: client.inspect_container(container), about=container)
    types = dict.fromkeys(document["HostConfig"].get("Tmpfs") or (), "tmpfs")
    types |= {mount["Destination"]: mount["Type"] for mount in document.get("Mounts") or ()}
    normalized = PurePosixPath(posixpath.normpath(path))
    innermost = max(filter(normalized.is_relative_to, types), key=len, default="")
    return types.get(innermost) == "tmpfs"


@asynccontextmanager
async def read_archive(engine: Engine, container: str, path: str) -> AsyncIterator[AsyncIterator[bytes]]:
    """Open a tar archive of a file or directory. The archive's first entry is `path` itself."""
    async with open_exchange(engine, "GET", f"/containers/{container}/archive", path=path) as response:
        yield response.chunks


async def extract_archive(
    engine: Engine, container: str, directory: str, chunks: AsyncIterator[bytes], *, as_container_user: bool
) -> None:
    """Extract a tar archive into an existing directory. A file never replaces a directory, or the other way around."""
    params = {"path": directory, "noOverwriteDirNonDir": "true", "copyUIDGID": str(as_container_user).lower()}
    async with open_exchange(engine, "PUT", f"/containers/{container}/archive", chunks, **params):
        pass
