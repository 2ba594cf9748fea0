"""Make the places where a container mounts something within a read-only volume: the engine cannot write there."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import Any

from cloudless.adapters.host.beneath import Make, open_beneath
from cloudless.ports import StartRequest


async def make_mount_points(request: StartRequest, document: Mapping[str, Any]) -> None:
    """Make what the container of `document` needs in claims and folders. Raises Permanent, OSError."""
    if nested := list(_find_nested(request, document["HostConfig"])):
        await asyncio.to_thread(_make, nested)


def _find_nested(request: StartRequest, config: Mapping[str, Any]) -> Iterator[tuple[Path, str, str]]:
    """Yield the directory, the path within it, and what is mounted there ("": surely a directory)."""
    paths = request.volumes | request.sources
    own = {one.mount_path: paths[one.name] for one in request.spec.volumes if one.name in paths}
    closed = {one.mount_path for one in request.spec.volumes if one.read_only and one.name in paths}
    mounted = dict.fromkeys(config.get("Tmpfs", ()), "")
    for mount in config["Mounts"]:
        mounted[mount["Target"]] = str(own.get(mount["Target"], mount["Source"])) if mount["Type"] == "bind" else ""
    for target, source in mounted.items() if closed else ():
        around = next((str(path) for path in PurePosixPath(target).parents if str(path) in mounted), "")
        if around in closed:
            yield own[around], os.path.relpath(target, around), source


def _make(nested: list[tuple[Path, str, str]]) -> None:
    for top, path, source in nested:
        kind: Make = "file" if os.path.exists(source) and not os.path.isdir(source) else "directory"
        with open_beneath(top, path, kind):
            pass
