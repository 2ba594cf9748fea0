"""Find and remove an agent's containers, and track the starts that are in progress or were abandoned."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from loguru import logger

from cloudless.adapters.docker.container_config import (
    LABEL_AGENT,
    LABEL_ATTEMPT,
    LABEL_TASK,
)
from cloudless.adapters.docker.container_restarts import ContainerRestarts
from cloudless.adapters.docker.container_state import (
    Container,
    is_restarted,
    read_container,
    row_name,
    row_names,
)
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.storage.overlay_layer import OverlayLayers
from cloudless.errors import TemporaryError

ACTIVE_STATES = ("running", "paused", "restarting")
ABANDONED_MAX = 1000


class ContainerInventory:
    def __init__(self, engine: Engine, agent_id: str, restarts: ContainerRestarts | None) -> None:
        self.engine = engine
        self.agent_id = agent_id
        self.restarts = restarts
        self.layers = OverlayLayers()
        self.starting: dict[str, asyncio.Event] = {}
        self._abandoned: dict[str, None] = {}

    async def inspect(self, name: str) -> dict[str, Any] | None:
        try:
            document: dict[str, Any] = await self.engine.get(f"/containers/{name}/json", about=name)
        except EngineApiError as refused:
            if refused.status == 404:
                return None
            raise
        return document

    async def find(self, name: str) -> Container | None:
        """Look up a container by name or ID. Return None if the container does not exist or does not belong to this
        agent.

        Raises EngineUnavailableError or EngineApiError.
        """
        container = read_container(await self.inspect(name) or {}, time.time_ns() // 1_000_000)
        if container is None or container.owner != self.agent_id:
            return None
        self.layers.record(container)
        return await self._correct_state(container)

    async def find_owned(self, name: str) -> Container | None:
        """Look up a container by name and check that it belongs to this agent. Return None if the container does not
        exist.

        Raises TemporaryError if the container exists but does not belong to this agent.
        """
        document = await self.inspect(name)
        if document is None:
            return None
        container = read_container(document, time.time_ns() // 1_000_000)
        if container is None or container.owner != self.agent_id:
            raise TemporaryError(
                f"container {name} exists but does not belong to this agent",
                hint=f"remove the container with `docker rm -f {name}`",
            )
        self.layers.record(container)
        return await self._correct_state(container)

    async def _correct_state(self, container: Container) -> Container:
        return await self.restarts.correct_state(container) if self.restarts is not None else container

    async def list_rows(self, task_id: str = "", label: str = "", states: Sequence[str] = ()) -> list[dict[str, Any]]:
        task_labels = [f"{LABEL_TASK}={task_id}"] if task_id else []
        labels = [f"{LABEL_AGENT}={self.agent_id}", *task_labels, *([label] if label else [])]
        filters = {"label": labels, "status": list(states)} if states else {"label": labels}
        rows = await self.engine.get("/containers/json", params={"all": 1, "filters": filters})
        return [row for row in rows if LABEL_TASK in row["Labels"] and row["Labels"].get(LABEL_ATTEMPT, "").isdigit()]

    async def list_live_rows(self, label: str) -> list[dict[str, Any]]:
        """List at least the containers that run or may still start. Docker looks up the image of each listed row."""
        return await self.list_rows(label=label, states=() if self._abandoned else ACTIVE_STATES)

    async def kill(self, row: dict[str, Any]) -> None:
        """Kill a container and keep its files. Docker responds after the exit. Raises EngineUnavailableError."""
        with suppress(EngineApiError):  # The container has exited in the meantime.
            await self.engine.call(lambda client: client.kill(row["Id"]), about=row_name(row))
            await self.inspect(row["Id"])  # Unlike a listing, this waits until Docker has recorded the exit.

    async def remove(self, name: str, container_id: str = "", *, keep_volumes: bool = False) -> None:
        """Remove a container, even if it is running. Raises EngineUnavailableError or EngineApiError.

        Set `keep_volumes` for a container that has run, so that it keeps its anonymous volumes. The agent decides when
        their data is no longer needed.
        """
        target, volumes = container_id or name, not keep_volumes
        try:
            await self.engine.call(lambda client: client.remove_container(target, v=volumes, force=True), about=name)
        except EngineApiError as refused:
            # The container no longer exists or is already being removed.
            if refused.status not in (404, 409):
                raise

    @contextmanager
    def mark_starting(self, name: str) -> Iterator[asyncio.Event]:
        """Track a container's start as in progress during the `with` block, so that a stop request can interrupt the
        start. The yielded event is set when a stop is requested.
        """
        self.starting[name] = stopped = asyncio.Event()
        try:
            yield stopped
        finally:
            self.starting.pop(name, None)

    def mark_abandoned(self, name: str) -> None:
        """Mark a container for removal because the request to start it was canceled. Docker may still complete the
        start request.
        """
        self._abandoned[name] = None
        while len(self._abandoned) > ABANDONED_MAX:
            del self._abandoned[next(iter(self._abandoned))]

    def clear_abandoned(self, name: str) -> None:
        self._abandoned.pop(name, None)

    def is_abandoned(self, row: dict[str, Any]) -> bool:
        return any(name in self._abandoned for name in row_names(row))

    async def sweep_abandoned(self, rows: list[dict[str, Any]]) -> None:
        abandoned = [row for row in rows if self.is_abandoned(row) and not self.starting.keys() & row_names(row)]
        await asyncio.gather(*(self._remove_abandoned(row) for row in abandoned))

    async def _remove_abandoned(self, row: dict[str, Any]) -> None:
        if is_restarted(row):  # The next attempt needs the container.
            if row["State"] in ACTIVE_STATES:
                with suppress(TemporaryError):
                    await self.kill(row)
            return
        logger.warning(
            "removing container {} because Docker created it after the start request was canceled", row["Id"][:12]
        )
        with suppress(TemporaryError):  # the next resync retries
            await self.remove(row_name(row), row["Id"])
