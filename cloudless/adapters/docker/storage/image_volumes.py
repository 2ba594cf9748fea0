"""Query and remove the anonymous volumes that Docker creates for the `VOLUME` declarations of an image."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from cloudless.adapters.docker.container_config import LABEL_AGENT, LABEL_ATTEMPT, LABEL_TASK
from cloudless.adapters.docker.container_state import read_attempt
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.host_paths import MOUNTS, find_own_container_id
from cloudless.adapters.docker.images.image_puller import read_image_config
from cloudless.adapters.docker.storage.volume_initializer import create_volumes
from cloudless.core.model import Volume
from cloudless.core.tasks.image_volume_paths import normalize_paths
from cloudless.ports import StartRequest

_ANONYMOUS_NAME = re.compile(r"[0-9a-f]{64}")
_STOPPED = ("exited", "dead")


@dataclass(frozen=True, slots=True)
class AnonymousVolume:
    """An anonymous volume that the latest attempt of a task has mounted at `path`."""

    name: str
    path: str
    task_id: str
    attempt: int


class AnonymousVolumes:
    """The anonymous volumes of one agent's containers. Every method raises ExecutorError.

    `as_loaded` replaces the image in a request with the name that the image has in the engine.
    """

    def __init__(self, engine: Engine, agent_id: str, as_loaded: Callable[[StartRequest], StartRequest]) -> None:
        self._engine = engine
        self._agent_id = agent_id
        self._as_loaded = as_loaded

    async def list_declared_paths(self, request: StartRequest) -> list[str]:
        """Return the `VOLUME` paths of the task's image, with parent paths before their children."""
        config = await read_image_config(self._engine, self._as_loaded(request).spec.image)
        return normalize_paths(config.get("Volumes") or ())

    async def list_mounted(self, workload: str = "") -> list[AnonymousVolume]:
        """List the anonymous volumes that are mounted in task containers. Only the latest started attempt of each task
        is included. `workload` optionally filters by workload name.
        """
        labels = [f"{LABEL_AGENT}={self._agent_id}", *([f"cloudless.workload={workload}"] if workload else [])]
        rows = [row for row in await self._list({"label": labels}) if _is_started_attempt(row)]
        latest = {row["Labels"][LABEL_TASK]: row for row in sorted(rows, key=read_attempt)}
        return [
            AnonymousVolume(mount["Name"], mount["Destination"], task_id, read_attempt(row))
            for task_id, row in latest.items()
            for mount in row.get("Mounts") or ()
            if mount.get("Type") == "volume" and _ANONYMOUS_NAME.fullmatch(mount.get("Name") or "")
        ]

    async def is_in_use(self, name: str) -> bool:
        """Return whether an anonymous volume is in use by a container. Containers that are running or may still start
        count as users.
        """
        return any(row["State"] not in _STOPPED for row in await self._list({"volume": [name]}))

    async def find_directory(self, name: str) -> Path | None:
        """Return the directory of a volume on the engine's host, or None if the volume does not exist."""
        try:
            volume = await self._engine.call(lambda client: client.inspect_volume(name), about=name)
        except EngineApiError as refused:
            if refused.status == 404:
                return None
            raise
        return Path(volume["Mountpoint"])

    async def shares_filesystem(self) -> bool:
        """Return whether the agent and the Docker engine share a file system. This is the case if the agent does not
        run in a container.
        """
        mounts = await asyncio.to_thread(partial(MOUNTS.read_text, encoding="utf-8", errors="replace"))
        return not find_own_container_id(mounts)

    async def remove(self, name: str) -> bool:
        """Remove a volume with its data. Return False if a container still refers to it."""
        try:
            await self._engine.call(lambda client: client.remove_volume(name), about=name)
        except EngineApiError as refused:
            if refused.status == 409:
                return False
            if refused.status != 404:
                raise
        return True

    async def fill(self, request: StartRequest, volume: Volume, directory: Path) -> None:
        """Initialize a new volume with files from the task's image. The files are copied from the path at which the
        volume is mounted.

        Raises ExecutorError or OSError.
        """
        loaded = self._as_loaded(request)
        single = replace(loaded, spec=replace(loaded.spec, volumes=(volume,)), volumes={volume.name: directory})
        await create_volumes(self._engine, single, self._agent_id)

    async def _list(self, filters: dict[str, list[str]]) -> list[dict[str, Any]]:
        rows: list[dict[str, Any]] = await self._engine.call(
            lambda client: client.containers(all=True, filters=filters)
        )
        return rows


def _is_started_attempt(row: dict[str, Any]) -> bool:
    labels = row["Labels"]
    return row["State"] != "created" and LABEL_TASK in labels and labels.get(LABEL_ATTEMPT, "").isdigit()
