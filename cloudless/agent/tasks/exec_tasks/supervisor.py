"""Store the output of one exec task, stop its processes on request, and determine its result.

The command keeps running if the agent exits, but Docker cannot attach to it again. The next agent therefore loses the
remaining output, and reports an unknown result unless Docker still has the exit code.
"""

from __future__ import annotations

import asyncio
import signal
import time
from contextlib import aclosing, closing, suppress
from pathlib import Path
from typing import Any

from loguru import logger

from cloudless.adapters.docker.container_config import LOG_SIZE_MB
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.exec_session import DockerExecution, signal_session_processes
from cloudless.adapters.process.shim_output import LogFile
from cloudless.agent.tasks.exec_tasks.state import ExecState
from cloudless.core.model import Instance
from cloudless.errors import ExecutorError, NotFound

POLL_S = 0.5
START_TIMEOUT_S = 10.0
"""How long Docker may still act on a start request whose connection has ended."""
DETACHED_EXIT_CODE = 126
"""Docker can report this code when it fails to deliver output, even while the command keeps running."""
_UNKNOWN = "the result is unknown, because the agent or Docker was interrupted during the run"
_OUTPUT_LOST = b"cloudless: the agent has restarted, so any further output of this run is missing\n"


class ExecSupervisor:
    """Supervises the task whose files are in `directory`. Call either `start` or `resume`."""

    def __init__(self, engine: Engine, directory: Path, state: ExecState, log_size_mb: int = 0) -> None:
        self.directory = directory
        self.state = state
        self.ended = asyncio.Event()
        self._engine = engine
        self._log_bytes_max = (log_size_mb or LOG_SIZE_MB) * 512 * 1024
        self._watcher: asyncio.Task[None] | None = None
        self._copier: asyncio.Task[None] | None = None
        self._kill_at_s: float | None = None

    @property
    def instance(self) -> Instance:
        state = self.state
        return Instance(
            task_id=self.directory.name,
            attempt=state.attempt,
            running=not self.ended.is_set(),
            exit_code=state.exit_code,
            started_at_ms=state.started_at_ms,
            finished_at_ms=state.finished_at_ms,
            message=state.message,
        )

    async def start(self, execution: DockerExecution) -> None:
        """Start the command. An error is only logged, because Docker may have started the command regardless."""
        try:
            await execution.start()
            self._copier = asyncio.create_task(self._copy_output(execution), name="exec-task-output")
        except (ExecutorError, NotFound) as error:
            execution.detach()
            await asyncio.to_thread(self._log_notice, f"cloudless: {error.message}\n".encode())
        finally:
            self._watcher = asyncio.create_task(self._watch(), name="exec-task")

    async def resume(self) -> None:
        if self.state.finished_at_ms:
            self.ended.set()
            return
        self._watcher = asyncio.create_task(self._watch(), name="exec-task")
        await asyncio.to_thread(self._log_notice, _OUTPUT_LOST)

    async def stop(self, grace_s: float) -> None:
        """Send SIGTERM, and schedule SIGKILL. A repeated call can only shorten the grace period."""
        earlier_s, kill_at_s = self._kill_at_s, time.monotonic() + grace_s
        self._kill_at_s = min(earlier_s or kill_at_s, kill_at_s)
        if earlier_s is None and not self.ended.is_set():
            await asyncio.to_thread(self._signal, signal.SIGTERM)

    def close(self) -> None:
        """End the supervision, and leave the command running."""
        for task in filter(None, (self._watcher, self._copier)):
            task.cancel()

    async def _watch(self) -> None:
        start_deadline_s = time.monotonic() + START_TIMEOUT_S
        while (exit_code := await self._poll(start_deadline_s)) is None:
            await asyncio.sleep(POLL_S)
        if self._copier is not None:
            await asyncio.wait({self._copier}, timeout=self._engine.limits.call_timeout_s)
        self.state.exit_code, self.state.message = exit_code, _UNKNOWN if exit_code < 0 else ""
        self.state.finished_at_ms = time.time_ns() // 1_000_000
        await self._save()
        self.ended.set()

    async def _poll(self, start_deadline_s: float) -> int | None:
        """Return the exit code, -1 if the exit code is lost, or None if the command may still be running."""
        with suppress(ExecutorError, OSError):
            # Signal 0 only checks for processes. A stopped run has not ended while its children are running.
            if self._kill_at_s is not None:
                number = signal.SIGKILL if time.monotonic() >= self._kill_at_s else 0
                if await asyncio.to_thread(self._signal, number):
                    return None
            if not await asyncio.to_thread(self.state.is_process_running):
                return await self._query_exit_code(start_deadline_s)
        return None

    async def _query_exit_code(self, start_deadline_s: float) -> int | None:
        if (status := await self._inspect()) is None:
            return -1
        if status["Pid"] and not self.state.pid and (status["Running"] or self._is_exit_code_lost(status)):
            identified = await asyncio.to_thread(self.state.identify_process, status["Pid"], status["ContainerID"])
            if identified:
                await self._save()
                return None
        if status["Running"] or (status["ExitCode"] is None and time.monotonic() < start_deadline_s):
            return None
        return -1 if self._is_exit_code_lost(status) else int(status["ExitCode"])

    def _is_exit_code_lost(self, status: dict[str, Any]) -> bool:
        return status["ExitCode"] is None or (status["ExitCode"] == DETACHED_EXIT_CODE and self._copier is None)

    async def _inspect(self) -> dict[str, Any] | None:
        try:
            return dict(await self._engine.get(f"/exec/{self.state.exec_id}/json", about=self.directory.name))
        except EngineApiError as refused:
            if refused.status == 404:
                return None
            raise

    async def _save(self) -> None:
        try:
            await asyncio.to_thread(self.state.save, self.directory)
        except OSError as error:
            logger.warning("cannot store the state of task {task}: {}", error, task=self.directory.name)

    def _signal(self, number: int) -> bool:
        main_pid = self.state.pid if self.state.is_process_running() else 0
        return signal_session_processes(self.state.marker.encode(), (), number, main_pid)

    async def _copy_output(self, execution: DockerExecution) -> None:
        try:
            with (
                closing(await asyncio.to_thread(self._open_log, "stdout")) as stdout,
                closing(await asyncio.to_thread(self._open_log, "stderr")) as stderr,
            ):
                async with aclosing(execution.output()) as chunks:
                    async for chunk in chunks:
                        await asyncio.to_thread((stdout if chunk.stream == "stdout" else stderr).write, chunk.data)
        finally:
            execution.detach()

    def _open_log(self, stream: str) -> LogFile:
        return LogFile(str(self.directory / f"{stream}.log"), self._log_bytes_max)

    def _log_notice(self, line: bytes) -> None:
        with suppress(OSError), (self.directory / "stderr.log").open("ab") as log:
            log.write(line)
