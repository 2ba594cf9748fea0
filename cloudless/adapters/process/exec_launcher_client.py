"""Send exec commands from the agent to the exec launcher. The launcher is a helper process that runs these commands
inside process tasks.

No thread blocks while a command runs, so hundreds of commands can run concurrently. The exit status arrives as a
message, and the output streams are read asynchronously.
"""

from __future__ import annotations

import asyncio
import marshal
import os
import secrets
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from loguru import logger

from cloudless.adapters.host import procfs
from cloudless.adapters.host.descriptors import create_memfd
from cloudless.adapters.process.attempt_directory import Attempt
from cloudless.adapters.process.task_command import build_environment, build_exec_argv, find_working_dir
from cloudless.errors import ExecutorError, NotFound, TemporaryError
from cloudless.ports import ExecRequest

MARKER_VARIABLE = "CLOUDLESS_EXEC"
"""The environment variable that identifies an exec command and all of its descendants."""
SEND_TIMEOUT_S = 5.0
END_TIMEOUT_S = 5.0
"""If a command has not exited by then, for example in an uninterruptible sleep, the launcher cleans it up later."""
ERROR_PREFIX = b"fault:"
"""Duplicated from the launcher, so that the agent does not have to load the launcher's imports."""
EXITED = b"exited:"
"""The reason code that follows `ERROR_PREFIX` if the task or the agent has exited."""
_SOURCE = Path(__file__).with_name("exec_launcher.py")


class Launch:
    """A running exec command. The future `ended` resolves to its exit code, or to 128 + N after signal N."""

    def __init__(self, name: str, memory: int) -> None:
        self.name = name
        self.memory = memory
        self.ended: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    async def wait(self) -> int:
        """Wait until all processes of the command have exited, and return the exit code.

        Raises NotFound or TemporaryError if the command never started.
        """
        status = await asyncio.shield(self.ended)
        if error := self._read_error():
            raise error
        return status

    def _read_error(self) -> ExecutorError | NotFound | None:
        report = os.pread(self.memory, 512, 0)
        if not report.startswith(ERROR_PREFIX):
            return None
        message = report.removeprefix(ERROR_PREFIX).removeprefix(EXITED).decode(errors="replace")
        if report.startswith(ERROR_PREFIX + EXITED):
            return NotFound(message)
        return TemporaryError(f"cannot start the exec command inside the running task: {message}")


class ExecLauncherClient:
    """Start and stop the exec commands of one agent. `owner` distinguishes them from the commands of other agents."""

    def __init__(self, owner: str) -> None:
        self._owner = owner
        self._launches: dict[str, Launch] = {}
        self._socket: socket.socket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._opening = asyncio.Lock()
        self._closed = False

    def new_marker(self) -> str:
        """Generate a unique ID that marks the processes of an exec command.

        The ID is the value of `MARKER_VARIABLE`.
        """
        return f"{self._owner}-{secrets.token_hex(8)}"

    async def start(self, spec: dict[str, Any], streams: list[int]) -> Launch:
        """Send a request to the exec launcher process to start a command inside a running task. Raises TemporaryError.

        `streams` contains either one file descriptor for a terminal, or three for stdin, stdout and stderr.
        """
        agent = await self._open()
        name = secrets.token_hex(8)
        memfd = create_memfd("order")
        try:
            os.write(memfd, marshal.dumps(spec))
            launch = self._launches[name] = Launch(name, memfd)
            await self._send(agent, lambda: socket.send_fds(agent, [name.encode()], [memfd, *streams]))
        except BaseException:
            self._launches.pop(name, None)
            os.close(memfd)
            raise
        return launch

    async def stop(self, launch: Launch) -> None:
        """Kill the command and its descendants, and wait until they have exited."""
        try:
            agent = self._socket
            if not launch.ended.done() and agent is not None:
                await self._send(agent, lambda: agent.send(launch.name.encode()))
                async with asyncio.timeout(END_TIMEOUT_S):
                    await asyncio.shield(launch.ended)
        except (TimeoutError, TemporaryError):
            logger.warning("cannot stop exec command {}", launch.name)
        finally:
            self._launches.pop(launch.name, None)
            os.close(launch.memory)

    def close(self) -> None:
        """Close the connection to the launcher, which then kills all commands."""
        self._closed = True
        self._disconnect("the agent is shutting down")

    # --- the launcher ---------------------------------------------------------------------------

    async def _open(self) -> socket.socket:
        async with self._opening:
            if self._socket is None:
                self._check_open()
                loop = asyncio.get_running_loop()
                ours = await loop.run_in_executor(None, self._spawn)
                try:
                    self._check_open()
                except TemporaryError:
                    ours.close()
                    raise
                self._socket = ours
                loop.add_reader(ours, self._read)
            return self._socket

    def _check_open(self) -> None:
        if self._closed:
            raise TemporaryError("the agent is shutting down")

    def _spawn(self) -> socket.socket:
        """Start the exec launcher process. Any processes that a previous launcher left behind are killed first."""
        procfs.kill_by_environment(f"{MARKER_VARIABLE}={self._owner}-")
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", str(_SOURCE), str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                cwd="/",
                env={},
                close_fds=True,
                pass_fds=(theirs.fileno(),),
                start_new_session=True,
            )
        ours.setblocking(False)
        return ours

    def _read(self) -> None:
        while self._socket is not None:
            try:
                message = self._socket.recv(64)
            except BlockingIOError:
                return
            except OSError:
                message = b""
            if not message:
                self._disconnect("the helper process that launched the command was killed")
                return
            name, _, status = message.decode().partition(" ")
            launch = self._launches.get(name)
            if launch is not None and not launch.ended.done():
                launch.ended.set_result(int(status))

    def _disconnect(self, reason: str) -> None:
        if self._socket is not None:
            with suppress(RuntimeError):  # the loop is closed
                asyncio.get_running_loop().remove_reader(self._socket)
            self._socket.close()
            self._socket = None
        if self._process is not None:
            # The launcher now exits on its own. If it is still running, a later poll reaps it.
            self._process.poll()
        for launch in list(self._launches.values()):
            if not launch.ended.done():
                launch.ended.set_exception(TemporaryError(reason))
                launch.ended.exception()

    async def _send(self, agent: socket.socket, send: Callable[[], Any]) -> None:
        """Send a message to the exec launcher process, retrying while its socket is full. Raises TemporaryError if the
        launcher does not accept the message in time.
        """
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(SEND_TIMEOUT_S):
                while True:
                    try:
                        send()
                        return
                    except BlockingIOError:
                        writable: asyncio.Future[None] = loop.create_future()
                        loop.add_writer(agent, _resolve_future, writable)
                        try:
                            await writable
                        finally:
                            loop.remove_writer(agent)
        except (TimeoutError, OSError) as error:
            raise TemporaryError(f"cannot start exec commands at the moment: {error or 'no response'}") from error


def _resolve_future(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def build_exec_spec(attempt: Attempt, request: ExecRequest, marker: str) -> dict[str, Any]:
    """Build the request that the exec launcher needs to run a command inside a task.

    Raises NotFound if the attempt is not running, and PermanentError if the command is invalid.
    """
    state = attempt.read_state()
    if state is None or not state.is_shim_running() or procfs.start_ticks(state.pid) != state.start_ticks:
        raise NotFound(f"attempt {attempt.number} of task {attempt.task_id} is not running")
    environment = build_environment(request.attempt, attempt.path.parent)
    if request.terminal is not None:
        environment.setdefault("TERM", "xterm")
    return {
        "argv": build_exec_argv(request),
        "env": {**environment, MARKER_VARIABLE: marker},
        "mark": f"{MARKER_VARIABLE}={marker}",
        "cwd": str(find_working_dir(request.attempt, attempt.path.parent)),
        "pid": state.pid,
        "start_ticks": state.start_ticks,
        "terminal": request.terminal is not None,
    }
