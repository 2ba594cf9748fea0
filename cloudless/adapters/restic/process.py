"""Run one restic command under the supervisor. Output is processed line by line, so memory use is bounded."""

from __future__ import annotations

import asyncio
import functools
import sys
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.restic import supervisor
from cloudless.adapters.restic.binary_lookup import find_restic
from cloudless.adapters.restic.environment import build_environment, open_memory_file, open_options
from cloudless.adapters.restic.failures import UNREACHABLE, find_cause, find_s3_rejection, parse_error_line
from cloudless.adapters.restic.process_usage import read_cpu_s, read_cpu_wait_s, read_io_bytes
from cloudless.adapters.restic.stall_detector import StallDetector
from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.errors import BackupError

LINE_BYTES_MAX = 32 << 20
CHUNK_BYTES = 1 << 18
MESSAGES_MAX = 100
"""The number of messages that are kept from each end of stderr. The cause of a failure often comes first."""
MESSAGE_LENGTH_MAX = 2000
_POLL_S = 0.5
_STOP_WAIT_S = supervisor.STOP_GRACE_S + 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Command:
    """A restic command. `work_dir` receives its temporary files, and `on_output` each line of its stdout.

    `on_error` receives each message of its stderr. Both callbacks can stop restic by raising a BackupError.
    """

    arguments: Sequence[str]
    stall_timeout_s: float
    cwd: Path | None = None
    work_dir: Path | None = None
    on_output: Callable[[str], None] | None = None
    on_error: Callable[[str], None] | None = None
    ignores_error: Callable[[str], bool] = lambda line: False
    """Receives each raw line of stderr, and returns whether to discard it."""
    is_waiting: Callable[[], bool] | None = None
    """Returns whether restic is waiting for its input, which is not a stall."""
    on_data: Callable[[bytes], Awaitable[None]] | None = None
    """Receives stdout as chunks instead of lines. restic pauses until the call returns, which is not a stall."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The exit code of a command, and the first and last lines of its stderr."""

    exit_code: int
    messages: tuple[str, ...]


async def run_restic(access: RepositoryAccess, command: Command) -> Outcome:
    """Run a command until it exits. Raises BackupError if it cannot start or stalls. Cancellation stops restic."""
    environment = build_environment(access)
    if command.work_dir is not None:
        environment["TMPDIR"] = str(command.work_dir.absolute())
    binary = await asyncio.to_thread(_get_binary)
    try:
        with open_memory_file("") as ssh_log_path, open_options(access, ssh_log_path) as options:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-I", "-S", supervisor.__file__, access.marker_path),
                *(str(binary), *options, *command.arguments),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.PIPE,
                env=environment,
                cwd=command.cwd or "/",
                limit=4 * CHUNK_BYTES if command.on_data else LINE_BYTES_MAX,
                start_new_session=True,
            )
            return await _RunningCommand(process, command, access, Path(ssh_log_path)).wait()
    except (OSError, ValueError) as error:
        raise BackupError(f"cannot run restic on {access.location}: {error}") from error


_find_binary_once = functools.cache(find_restic)


def _get_binary() -> Path:
    if not _find_binary_once().exists():
        _find_binary_once.cache_clear()
    return _find_binary_once()


class _RunningCommand:
    def __init__(
        self, process: asyncio.subprocess.Process, command: Command, access: RepositoryAccess, ssh_log: Path
    ) -> None:
        self._ssh_log = ssh_log
        self._process = process
        self._command = command
        self._access = access
        self._restic_pid = ""
        self._is_paused = False
        self._rejection: BackupError | None = None
        self._first_messages: list[str] = []
        self._messages: deque[str] = deque(maxlen=MESSAGES_MAX)
        self._stalls = StallDetector(command.stall_timeout_s, time.monotonic())

    async def wait(self) -> Outcome:
        finished = asyncio.gather(self._process.wait(), self._read_output(), self._read_errors())
        try:
            while not (await asyncio.wait({finished}, timeout=_POLL_S))[0]:
                self._require_progress()
            exit_code = finished.result()[0]
            if self._rejection is not None:
                raise self._rejection
            return Outcome(exit_code if exit_code >= 0 else 128 - exit_code, self._list_messages())
        finally:
            await self._stop()

    def _list_messages(self) -> tuple[str, ...]:
        """ssh has its own log, because restic can exit before it has forwarded the error message of ssh."""
        with self._ssh_log.open(errors="replace") as log:
            lines = filter(None, map(parse_error_line, log.read(MESSAGE_LENGTH_MAX).splitlines()))
        return (*(f"ssh: {line.removeprefix('ssh: ')}" for line in lines), *self._first_messages, *self._messages)

    def _require_progress(self) -> None:
        if self._is_paused or (self._command.is_waiting is not None and self._command.is_waiting()):
            self._stalls.record_wait(time.monotonic())
        with suppress(OSError):
            self._stalls.record_cpu_wait(read_cpu_wait_s(str(self._process.pid)), time.monotonic())
        with suppress(OSError):
            self._stalls.record_io(read_io_bytes(self._restic_pid), time.monotonic())
            self._stalls.record_cpu(read_cpu_s(self._restic_pid), time.monotonic())
        if self._stalls.is_stalled(time.monotonic()):
            cause, detail = find_cause(self._list_messages())
            detail = detail or f"no data was transferred for {self._command.stall_timeout_s:g} seconds"
            rejection = find_s3_rejection(self._access, self._list_messages())
            raise rejection or (cause or UNREACHABLE).build_error(self._access.location, detail)

    async def _read_output(self) -> None:
        lines = _read_lines(self._process.stdout)
        self._restic_pid = await anext(lines, "")
        if self._command.on_data is not None:
            return await self._read_data(self._command.on_data)
        async for line in lines:
            self._stalls.record_output(line, time.monotonic())
            self._forward(self._command.on_output, line)

    async def _read_data(self, on_data: Callable[[bytes], Awaitable[None]]) -> None:
        assert self._process.stdout is not None
        while chunk := await self._process.stdout.read(CHUNK_BYTES):
            self._is_paused = True
            await on_data(chunk)
            self._is_paused = False

    async def _read_errors(self) -> None:
        async for line in _read_lines(self._process.stderr):
            if not self._command.ignores_error(line) and (message := parse_error_line(line)):
                self._forward(self._command.on_error, message)
                message = message[:MESSAGE_LENGTH_MAX]
                (self._first_messages if len(self._first_messages) < MESSAGES_MAX else self._messages).append(message)
                self._stalls.record_error(message, time.monotonic())
            await asyncio.sleep(0)  # restic can report an error for each of a million files

    def _forward(self, callback: Callable[[str], None] | None, line: str) -> None:
        """After a rejection, the output is still read while restic removes its lock."""
        try:
            if callback is not None:
                callback(line)
        except BackupError as error:
            self._rejection = self._rejection or error
            assert self._process.stdin is not None
            self._process.stdin.close()

    async def _stop(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        try:
            await asyncio.wait_for(self._process.wait(), _STOP_WAIT_S)
        except TimeoutError:
            with suppress(ProcessLookupError):
                self._process.kill()


async def _read_lines(stream: asyncio.StreamReader | None) -> AsyncIterator[str]:
    assert stream is not None
    async for line in stream:
        yield line.decode(errors="replace").rstrip("\n")
