"""Run an additional command inside a running container through Docker's exec API.

The Docker library would block a thread for as long as a command runs, and hundreds of commands may run concurrently.
This module therefore makes the long-running call, whose connection carries the command's input and output, on an
asyncio stream. All other calls go through `Engine`.

Docker has no API to terminate such a command. The agent finds the command and its descendants by a marker in their
environment, and kills them from outside the container. This requires an agent that runs as root on the engine's host.
Only the container's cgroup is searched, so that hundreds of probes do not each read the environment of every process on
the host.
"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import signal
import struct
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from loguru import logger

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError, EngineUnavailableError
from cloudless.adapters.docker.running_container.read_ahead import ReadAhead
from cloudless.adapters.host import procfs
from cloudless.core.backoff import compute_backoff
from cloudless.errors import NotFound
from cloudless.ports import ExecRequest, LogChunk, TerminalSize

MARKER_VARIABLE = "CLOUDLESS_EXEC"
CHUNK_BYTES = 32 * 1024
HEAD_BYTES_MAX = 64 * 1024
EXIT_POLLS_MAX = 100
EXIT_POLL_S = 0.02
START_POLL_S = 0.04
START_POLL_MAX_S = 0.5
KILL_ROUNDS_MAX = 100
KILL_RETRY_S = 0.02
END_OF_INPUT = b"\x04"
COMMAND_ERROR_CODES = (126, 127)
_HEADER = struct.Struct(">BxxxL")
_STREAMS = {1: "stdout", 2: "stderr"}
_PROC = Path("/proc")


class DockerExecution:
    """A command that runs inside a container. Implements `ports.Execution`.

    Enter the context and call `open` first. Leaving the context kills any processes that are still running.
    """

    def __init__(self, engine: Engine, container: str, request: ExecRequest, command: list[str]) -> None:
        self._engine = engine
        self._container = container
        self._request = request
        self._command = command
        self.marker = f"{MARKER_VARIABLE}={secrets.token_hex(16)}"
        self.id = ""
        self._pid = 0
        self._output: ReadAhead | None = None
        self._group: tuple[Path, ...] = ()
        self._reader: asyncio.StreamReader | None = None
        self._writer: asyncio.StreamWriter | None = None
        self._start_requested = False
        self._exit_code: int | None = None
        self._start_error = b""

    async def __aenter__(self) -> DockerExecution:
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        try:
            await self._close()
        except EngineUnavailableError:
            if not isinstance(error, asyncio.CancelledError):  # raising here would swallow the cancellation
                raise

    async def open(self) -> None:
        """Start the command in the container and wait until it is running.

        Raises NotFound, EngineUnavailableError or EngineApiError.
        """
        await self.create()
        await self.start()

    async def create(self, variables: Sequence[str] = (), working_dir: str = "") -> None:
        """Do the first step of `open`, which sets `id` and does not run anything."""
        try:
            self.id, self._group = await self._call(lambda client: self._create(client, variables, working_dir))
        except EngineApiError as refused:
            if refused.status in (404, 409):
                raise NotFound(f"the container of task {self._request.attempt.task_id} is not running") from refused
            raise

    async def start(self) -> None:
        """Do the second step of `open`."""
        terminal = self._request.terminal
        try:
            async with asyncio.timeout(self._engine.limits.call_timeout_s):
                await self._start()
                self._output = ReadAhead(self._read_output(), self._is_process_visible)
                await self._wait_until_started()
        except (TimeoutError, OSError, EOFError, asyncio.LimitOverrunError) as error:
            self._engine.request_probe()
            raise EngineUnavailableError(f"the Docker engine at {self._engine.host} is not responding") from error
        if terminal is not None:
            await self.resize(terminal)

    def detach(self) -> None:
        """Close the connection, and leave the command running."""
        if self._output is not None:
            self._output.close()
        if self._writer is not None:
            self._writer.close()

    def output(self) -> AsyncGenerator[LogChunk, None]:
        """Yield the command's output. If the engine goes down, the output ends and `wait` reports the error."""
        assert self._output is not None
        return self._output.read()

    def _is_process_visible(self) -> bool:
        """Docker's API cannot report the exit in time, because it blocks until it has closed the command's output."""
        return (_PROC / str(self._pid)).exists()

    async def _read_output(self) -> AsyncGenerator[LogChunk, None]:
        assert self._reader is not None
        if self._start_error:
            yield LogChunk("stderr", self._start_error + b"\n")
            return
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            if self._request.terminal is not None:
                while data := await self._reader.read(CHUNK_BYTES):
                    yield LogChunk("stdout", data)
                return
            while True:
                number, remaining = _HEADER.unpack(await self._reader.readexactly(_HEADER.size))
                while remaining:
                    data = await self._reader.read(min(remaining, CHUNK_BYTES))
                    if not data:
                        return
                    remaining -= len(data)
                    yield LogChunk(_STREAMS.get(number, "stdout"), data)

    async def write(self, data: bytes) -> None:
        assert self._writer is not None
        with suppress(ConnectionError, RuntimeError):
            if data:
                self._writer.write(data)
                await self._writer.drain()
            elif self._request.terminal is not None:
                self._writer.write(END_OF_INPUT)
            elif self._writer.can_write_eof():
                self._writer.write_eof()

    async def resize(self, size: TerminalSize) -> None:
        # The engine rejects the request if the command has already exited.
        with suppress(EngineApiError, EngineUnavailableError):
            await self._call(lambda client: client.exec_resize(self.id, height=size.rows, width=size.columns))

    async def wait(self) -> int:
        """Poll Docker until the command has exited, and return its exit code. Raises EngineUnavailableError if the
        engine is down.
        """
        for _ in range(EXIT_POLLS_MAX):
            if self._exit_code is not None:
                return self._exit_code
            status: dict[str, Any] = await self._call(lambda client: client.exec_inspect(self.id))
            if not status["Running"] and status["ExitCode"] is not None:
                self._exit_code = int(status["ExitCode"])
                return self._exit_code
            await asyncio.sleep(EXIT_POLL_S)
        raise EngineUnavailableError(
            f"the Docker engine at {self._engine.host} did not report the exit code of the command"
        )

    async def _close(self) -> None:
        """Close the exec session. If the command may still be running, kill it and its child processes.

        Raises EngineUnavailableError if the engine does not respond. In that case it is unknown whether the command or
        the engine was slow.
        """
        self.detach()
        if not self.id:
            return
        for _ in range(KILL_ROUNDS_MAX):
            killed = await asyncio.to_thread(signal_session_processes, self.marker.encode(), self._group)
            if not killed and not await self._may_be_running():
                break
            await asyncio.sleep(KILL_RETRY_S)
        if self._exit_code is None and not await self._engine.probe():
            raise EngineUnavailableError(self._engine.connection_error)
        if self._exit_code is None and os.geteuid() != 0:
            logger.warning(
                "cannot kill the exec command in container {} because the agent is not running as root; the command "
                "may still be running",
                self._container,
            )

    async def _may_be_running(self) -> bool:
        """Return whether the exec command is running or could still be started by Docker.

        The engine acknowledges a start request before it creates the process.
        """
        if not self._start_requested or self._exit_code is not None:
            return False
        try:
            status = await self._call(lambda client: client.exec_inspect(self.id))
        except (EngineApiError, EngineUnavailableError):  # the container was removed, or its state is unknown
            return False
        return bool(status["Running"]) or status["ExitCode"] is None

    async def _call(self, work: Callable[[Any], Any]) -> Any:
        return await self._engine.call(work, about=self._container)

    def _create(self, client: Any, variables: Sequence[str], working_dir: str) -> tuple[str, tuple[Path, ...]]:
        """Create an exec instance in the Docker engine. Return the instance ID and the container's `cgroup.procs`
        files. Runs in a thread.
        """
        created = client.exec_create(
            self._container,
            self._command,
            stdin=self._request.stdin or self._request.terminal is not None,
            tty=self._request.terminal is not None,
            environment=[*variables, self.marker],
            workdir=working_dir or None,
            user=self._request.user,
        )
        pid = int(client.inspect_container(self._container)["State"]["Pid"] or 0)
        return created["Id"], _find_cgroup_files(pid)

    async def _start(self) -> None:
        """Start the exec instance over a dedicated connection to the Docker engine. The connection is then used for the
        command's input and output.
        """
        self._reader, self._writer = await asyncio.open_unix_connection(
            self._engine.host.removeprefix("unix://"), limit=HEAD_BYTES_MAX
        )
        terminal = self._request.terminal
        start: dict[str, Any] = {"Detach": False, "Tty": terminal is not None}
        if terminal is not None:
            start["ConsoleSize"] = [terminal.rows, terminal.columns]
        body = json.dumps(start).encode()
        self._start_requested = True
        self._writer.write(
            b"POST /exec/%s/start HTTP/1.1\r\nHost: docker\r\nContent-Type: application/json\r\n"
            b"Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: %d\r\n\r\n" % (self.id.encode(), len(body)) + body
        )
        head = await self._reader.readuntil(b"\r\n\r\n")
        status = int(head.split(b" ", 2)[1])
        if status in (101, 200):
            return
        self._start_requested = False
        response = (await self._reader.read(CHUNK_BYTES)).decode(errors="replace")
        message = _read_message(response)
        if status in (404, 409):
            raise NotFound(f"the container of task {self._request.attempt.task_id} is not running")
        # If the command does not exist, some engines reject the request here, while others report exit code 127.
        seen = await self._call(lambda client: client.exec_inspect(self.id))
        if seen["ExitCode"] not in COMMAND_ERROR_CODES:
            raise EngineApiError(status, message)
        self._exit_code = int(seen["ExitCode"])
        self._start_error = message.encode()

    async def _wait_until_started(self) -> None:
        """Wait until Docker has started the process of the exec command.

        A busy engine acknowledges the start seconds earlier, and that delay must not count toward a probe's timeout.
        """
        polls = 0
        while self._exit_code is None:
            polls += 1
            await asyncio.sleep(compute_backoff(polls, START_POLL_S, START_POLL_MAX_S))
            status = await self._call(lambda client: client.exec_inspect(self.id))
            if status["Pid"] or status["ExitCode"] is not None:
                self._pid = status["Pid"]
                return


def _read_message(response: str) -> str:
    with suppress(ValueError, KeyError, TypeError):
        return str(json.loads(response[response.index("{") : response.rindex("}") + 1])["message"])
    return response[:512].strip()


def _find_cgroup_files(pid: int) -> tuple[Path, ...]:
    """Return the paths of the `cgroup.procs` files for a process's cgroups. Return () if the cgroups cannot be
    determined.
    """
    files = []
    with suppress(OSError, ValueError):
        for line in (_PROC / str(pid) / "cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            file = Path(f"/sys/fs/cgroup/{controllers.removeprefix('name=')}{path}/cgroup.procs")
            if path != "/" and file.exists():
                files.append(file)
    return tuple(files)


def _list_processes(group: tuple[Path, ...]) -> list[int]:
    """Return the PIDs in a cgroup, or all PIDs on the host if the cgroup is unknown."""
    for file in group:
        with suppress(OSError):
            return [int(word) for word in file.read_text().split()]
    # A cgroup that was removed has no processes.
    return [] if group else [int(path.name) for path in _PROC.iterdir() if path.name.isdigit()]


def signal_session_processes(
    marker: bytes, group: tuple[Path, ...], number: int = signal.SIGKILL, main_pid: int = 0
) -> bool:
    """Send a signal to the processes of an exec session, including their descendants. The processes are identified by
    their cgroup and by `marker` in their environment. `main_pid` is included even if it has cleared its environment.

    Return whether any process received the signal.
    """
    children: dict[int, list[int]] = {}
    pending: list[int] = []
    for pid in _list_processes(group):
        with suppress(OSError):
            fields = (_PROC / str(pid) / "stat").read_bytes().rpartition(b")")[2].split()
            if fields[0] in (b"Z", b"X"):
                continue
            children.setdefault(int(fields[1]), []).append(pid)
            if pid == main_pid or marker in procfs.read_environment(pid).split(b"\0"):
                pending.append(pid)
    targets = set(pending)
    while pending:
        descendants = [pid for pid in children.get(pending.pop(), ()) if pid not in targets]
        targets.update(descendants)
        pending.extend(descendants)
    killed = False
    for pid in sorted(targets):
        with suppress(OSError):
            os.kill(pid, number)
            killed = True
    return killed
