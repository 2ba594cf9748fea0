"""Extend the Docker executor with exec tasks."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from dataclasses import replace
from pathlib import Path
from typing import Any

from cloudless.adapters.docker import DockerExecutor, Engine
from cloudless.agent.tasks.exec_tasks.registry import ExecTasks
from cloudless.core.model import Instance
from cloudless.ports import LogChunk, LogQuery, StartRequest


class ExecTaskExecutor(DockerExecutor):
    """Runs both containers and exec tasks. The exec tasks are stored in `exec_tasks_dir`."""

    def __init__(self, engine: Engine, agent_id: str, *, exec_tasks_dir: Path, **options: Any) -> None:
        super().__init__(engine, agent_id, **options)
        self._exec_tasks_dir = exec_tasks_dir
        self._exec_tasks = ExecTasks(engine, exec_tasks_dir)

    async def prepare(self, request: StartRequest) -> None:
        if request.spec.container.sidecar_of.exec:
            request = replace(request, spec=replace(request.spec, image=""))
        await super().prepare(request)

    async def start(self, request: StartRequest) -> Instance:
        if not request.spec.container.sidecar_of.exec:
            return await super().start(request)
        async with self._lock(request.task_id):
            return await self._exec_tasks.start(request)

    async def stop(self, task_id: str, attempt: int, *, grace_s: float) -> None:
        tasks = self._find_exec_tasks(task_id)
        await (tasks.stop(task_id, grace_s) if tasks else super().stop(task_id, attempt, grace_s=grace_s))

    async def wait(self, task_id: str, attempt: int) -> Instance:
        tasks = self._find_exec_tasks(task_id)
        return await (tasks.wait(task_id, attempt) if tasks else super().wait(task_id, attempt))

    async def adopt(self) -> tuple[Instance, ...]:
        containers = await super().adopt()
        if not await asyncio.to_thread(self._exec_tasks_dir.exists):
            return containers
        return (*containers, *await self._exec_tasks.adopt())

    async def remove(self, task_id: str) -> None:
        tasks = self._find_exec_tasks(task_id)
        await (tasks.remove(task_id) if tasks else super().remove(task_id))

    def read_logs(self, task_id: str, query: LogQuery) -> AsyncGenerator[LogChunk, None]:
        tasks = self._find_exec_tasks(task_id)
        return tasks.read_logs(task_id, query) if tasks else super().read_logs(task_id, query)

    def close(self) -> None:
        super().close()
        self._exec_tasks.close()

    def _find_exec_tasks(self, task_id: str) -> ExecTasks | None:
        """Return the registry of exec tasks if it contains the task."""
        return self._exec_tasks if task_id in self._exec_tasks else None
