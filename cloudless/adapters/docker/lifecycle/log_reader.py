"""Read a task's logs across its attempts, which may share a container."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace
from typing import Any

from cloudless.adapters.docker.container_config import (
    LABEL_TASK,
    container_name,
)
from cloudless.adapters.docker.container_state import (
    read_attempt,
)
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.lifecycle.inventory import ContainerInventory
from cloudless.adapters.docker.task_logs import LogRange, read_log
from cloudless.ports import LogChunk, LogQuery, build_no_output_error


class TaskLogReader:
    def __init__(self, containers: ContainerInventory) -> None:
        self._containers = containers
        self._engine = containers.engine
        self._restarts = containers.restarts

    async def read_logs(self, task_id: str, query: LogQuery) -> AsyncGenerator[LogChunk, None]:
        """Yield the logs of the task's most recent container. Output from stdout and stderr is interleaved in its
        original order.

        In follow mode, continue with later attempts. Raises NotFound.
        """
        number = 0
        if query.previous:
            query = replace(query, follow=False)
        while (selected := await self._select_log(task_id, number, query)) is not None:
            row, number, part = selected
            async with aclosing(self._read(row, number, part, query)) as chunks:
                async for chunk in chunks:
                    yield chunk
            query = replace(query, tail_lines=-1)
            if not query.follow:
                return
        if number == 0:
            raise build_no_output_error(task_id, query)

    async def _select_log(
        self, task_id: str, after: int, query: LogQuery
    ) -> tuple[dict[str, Any], int, LogRange] | None:
        """Return the container, the number and the log range of the next attempt to read."""
        container_name(task_id, 1)
        logs = {}
        for row in await self._containers.list_rows(task_id):
            parts = await self._restarts.divide_log(row) if self._restarts else {read_attempt(row): LogRange()}
            for attempt, part in parts.items():
                logs[attempt] = (row, attempt, part)
        return logs.get(query.select_attempt(logs, after) or 0)

    async def _read(
        self, row: dict[str, Any], attempt: int, part: LogRange, query: LogQuery
    ) -> AsyncGenerator[LogChunk, None]:
        try:
            async with aclosing(read_log(self._engine, row, attempt, part, query)) as chunks:
                async for chunk in chunks:
                    yield chunk
        except EngineApiError as refused:
            if refused.status not in (404, 409):  # the container has been removed or is being removed
                raise
            if query.attempt and not query.follow:
                raise build_no_output_error(row["Labels"][LABEL_TASK], query) from refused
