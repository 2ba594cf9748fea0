"""Start a task's previous container again, so that a restart keeps its files and needs no disk space.

A container can be reused if its image and its settings are unchanged. Labels are immutable, so the container is renamed
to the new attempt, and its name identifies the attempt from then on. A restart record is written before the rename.
It distinguishes a container that was only renamed from one that ran, and divides the container's log between attempts.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from loguru import logger

from cloudless.adapters.docker.container_config import LABEL_ATTEMPT, LABEL_SETTINGS, LABEL_TASK, container_name
from cloudless.adapters.docker.container_state import Container, is_restarted, read_attempt, read_container
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.images.image_puller import inspect_image
from cloudless.adapters.docker.task_logs import LogRange, has_torn_log
from cloudless.adapters.host.durable_files import write_durably
from cloudless.ports import StartRequest

ATTEMPTS_RECORDED = 3


@dataclass(frozen=True, slots=True)
class RestartRecord:
    """`attempts` lists the latest attempts of a container, each with the time at which its output starts.

    `previous_start_ms` is the start time that Docker reported before the last of these attempts.
    """

    container_id: str
    previous_start_ms: int
    attempts: list[tuple[int, int]]


def hash_settings(document: Mapping[str, Any], networks: Mapping[str, tuple[str, ...]]) -> str:
    """Return a digest of a container's configuration, without the host name and the values that contain the attempt."""
    comparable = {
        **document,
        "Hostname": "",
        "Labels": {**document["Labels"], LABEL_ATTEMPT: ""},
        "HostConfig": {**document["HostConfig"], "LogConfig": {}},
    }
    return hashlib.sha256(json.dumps([comparable, networks], sort_keys=True).encode()).hexdigest()


class ContainerRestarts:
    """Restarts containers, and stores one restart record for each task in `directory`."""

    def __init__(self, engine: Engine, directory: Path) -> None:
        self._engine = engine
        self._directory = directory

    async def restart(self, request: StartRequest, container_id: str, document: Mapping[str, Any]) -> bool:
        """Start an exited container as the requested attempt. Raises ExecutorError or OSError.

        Return False if the attempt needs a new container. The old one then has the name of an earlier attempt.
        """
        name = container_name(request.task_id, request.attempt)
        details = await self._engine.get(f"/containers/{container_id}/json", about=name)
        container = read_container(details, 0)
        if container is None:
            return False
        attempt = container.instance.attempt
        if await self._is_reusable(details, document):
            try:
                if attempt != request.attempt:
                    await asyncio.to_thread(self._add_attempt, container, request.attempt)
                    await self._rename(container_id, name)
                    attempt = request.attempt
                await self._engine.call(lambda client: client.start(container_id), about=name)
                return True
            except EngineApiError as refused:
                logger.warning("cannot restart the container of task {task}: {}", refused, task=request.task_id)
        if attempt == request.attempt:
            previous = min(container.instance.attempt, request.attempt - 1)
            await self._rename(container_id, container_name(request.task_id, previous))
        return False

    async def correct_state(self, container: Container) -> Container:
        """Mark a container as not started if Docker still reports the exit of its previous attempt."""
        instance = container.instance
        if instance.running or not container.restarted:
            return container
        record = await asyncio.to_thread(self._read, instance.task_id, container.id)
        if record is None or record.attempts[-1][0] != instance.attempt:
            return container
        return replace(container, started=instance.started_at_ms != record.previous_start_ms)

    async def divide_log(self, row: Mapping[str, Any]) -> dict[int, LogRange]:
        """Map the attempts of a listed container to their parts of its log."""
        latest = read_attempt(row)
        record = None
        if is_restarted(row):
            record = await asyncio.to_thread(self._read, row["Labels"][LABEL_TASK], row["Id"])
        starts_ms = {attempt: at_ms for attempt, at_ms in record.attempts if attempt <= latest} if record else {}
        starts_ms = starts_ms or {latest: 0}
        ends_ms = [*list(starts_ms.values())[1:], 0]
        return {
            attempt: LogRange(starts_ms[attempt], end_ms) for attempt, end_ms in zip(starts_ms, ends_ms, strict=True)
        }

    async def forget(self, task_id: str) -> None:
        with suppress(OSError):
            await asyncio.to_thread((self._directory / task_id).unlink)

    async def _is_reusable(self, details: Mapping[str, Any], document: Mapping[str, Any]) -> bool:
        config = details["Config"]
        if config["Labels"].get(LABEL_SETTINGS) != document["Labels"].get(LABEL_SETTINGS, ""):
            return False
        if document.get("Hostname", config["Hostname"]) != config["Hostname"]:
            return False
        image = await inspect_image(self._engine, document["Image"]) or {}
        return image.get("Id") == details["Image"] and not await asyncio.to_thread(has_torn_log, details)

    async def _rename(self, container_id: str, name: str) -> None:
        await self._engine.call(lambda client: client.rename(container_id, name), about=name)

    def _add_attempt(self, container: Container, attempt: int) -> None:
        instance = container.instance
        existing = self._read(instance.task_id, container.id)
        earlier = [entry for entry in existing.attempts if entry[0] <= instance.attempt] if existing else []
        attempts = [*(earlier or [(instance.attempt, 0)]), (attempt, time.time_ns() // 1_000_000)]
        record = RestartRecord(container.id, instance.started_at_ms, attempts[-ATTEMPTS_RECORDED:])
        self._directory.mkdir(mode=0o700, exist_ok=True)
        write_durably(self._directory / instance.task_id, json.dumps(asdict(record)))

    def _read(self, task_id: str, container_id: str) -> RestartRecord | None:
        try:
            stored = json.loads((self._directory / task_id).read_bytes())
            attempts = [(int(attempt), int(at_ms)) for attempt, at_ms in stored["attempts"]]
            record = RestartRecord(stored["container_id"], stored["previous_start_ms"], attempts)
        except (OSError, ValueError, TypeError, KeyError):
            return None
        return record if record.container_id == container_id and attempts else None
