"""The exec tasks of a node. `ExecTaskExecutor` delegates their operations to this module."""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import AsyncGenerator
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.docker.container_config import build_exec, container_name, format_user
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.exec_session import DockerExecution
from cloudless.adapters.process.task_logs import LogReader
from cloudless.agent.tasks.exec_tasks.state import STATE_FILE, ExecState
from cloudless.agent.tasks.exec_tasks.supervisor import POLL_S, ExecSupervisor
from cloudless.core.model import Instance
from cloudless.errors import ExecutorUnavailable, NotFound, TemporaryError
from cloudless.ports import ExecRequest, LogChunk, LogQuery, StartRequest, TerminalSize, build_no_output_error


class ExecTasks:
    """The methods behave like the methods of `ports.Executor`, except that all attempts of a task share one command."""

    def __init__(self, engine: Engine, root: Path) -> None:
        self._engine = engine
        self._root = root
        self._supervisors: dict[str, ExecSupervisor] = {}

    def __contains__(self, task_id: str) -> bool:
        return task_id in self._supervisors

    async def start(self, request: StartRequest) -> Instance:
        if request.task_id not in self:
            execution, directory = await self._create(request), self._root / request.task_id
            now_ms = time.time_ns() // 1_000_000
            state = ExecState(
                attempt=request.attempt, exec_id=execution.id, marker=execution.marker, started_at_ms=now_ms
            )
            await asyncio.to_thread(state.save, directory)
            supervisor = ExecSupervisor(self._engine, directory, state, request.spec.log_size_mb)
            self._supervisors[request.task_id] = supervisor
            await supervisor.start(execution)
        instance = self._supervisors[request.task_id].instance
        if instance.attempt == request.attempt:
            return instance
        message = "a command in the container of another task cannot be restarted; start a new run instead"
        return replace(instance, attempt=request.attempt, exit_code=-1, message=message)

    async def stop(self, task_id: str, grace_s: float) -> None:
        await self._supervisors[task_id].stop(grace_s)

    async def wait(self, task_id: str, attempt: int) -> Instance:
        supervisor = self._supervisors[task_id]
        await supervisor.ended.wait()
        return replace(supervisor.instance, attempt=attempt)

    async def adopt(self) -> list[Instance]:
        try:
            states = await asyncio.to_thread(self._load_states)
        except OSError as error:
            raise TemporaryError(f"cannot read the tasks in {self._root}: {error}") from error
        for directory, state in states.items():
            if directory.name not in self:
                supervisor = self._supervisors[directory.name] = ExecSupervisor(self._engine, directory, state)
                await supervisor.resume()
        return [supervisor.instance for supervisor in self._supervisors.values()]

    async def remove(self, task_id: str) -> None:
        supervisor = self._supervisors[task_id]
        if not supervisor.ended.is_set():
            raise TemporaryError(f"task {task_id} is still running")
        supervisor.close()
        with suppress(FileNotFoundError):
            await asyncio.to_thread(shutil.rmtree, supervisor.directory)
        self._supervisors.pop(task_id, None)

    async def read_logs(self, task_id: str, query: LogQuery) -> AsyncGenerator[LogChunk, None]:
        supervisor = self._supervisors[task_id]
        if (attempt := query.select_attempt([supervisor.state.attempt], 0)) is None:
            raise build_no_output_error(task_id, query)
        with closing(await asyncio.to_thread(LogReader, supervisor.directory, attempt, query)) as reader:
            while True:
                is_last_read = supervisor.ended.is_set() or not query.follow
                while chunks := await asyncio.to_thread(reader.read):
                    for chunk in chunks:
                        yield chunk
                if is_last_read:
                    return
                await asyncio.sleep(POLL_S)

    def close(self) -> None:
        for supervisor in self._supervisors.values():
            supervisor.close()

    async def _create(self, request: StartRequest) -> DockerExecution:
        assert request.owner is not None
        spec = request.spec
        command = ExecRequest(
            attempt=request,
            command=(*spec.command, *spec.args),
            terminal=TerminalSize() if spec.container.tty else None,
            user=format_user(spec.security_context),
        )
        execution = DockerExecution(self._engine, container_name(*request.owner), command, build_exec(command))
        try:
            await execution.create([f"{name}={value}" for name, value in spec.env.items()], spec.working_dir)
        except NotFound as error:
            raise ExecutorUnavailable(f"waiting for the container of task {request.owner[0]} to run") from error
        return execution

    def _load_states(self) -> dict[Path, ExecState]:
        return {path: ExecState.load(path) for path in self._root.iterdir() if (path / STATE_FILE).exists()}
