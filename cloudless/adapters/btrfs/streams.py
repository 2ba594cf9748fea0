"""Run `btrfs send` and `btrfs receive`. Both functions raise `StreamError` if the program fails.

Each process has a thread for its pipe. The event loop therefore handles only whole chunks, and slow transfers cannot
exhaust the shared thread pool. If the agent is killed, the pipe closes and the process exits.
"""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import subprocess
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Any

from cloudless.adapters.btrfs.support import find_program
from cloudless.errors import InsufficientDiskSpace, ToolMissing

CHUNK_BYTES = 1 << 20
STDERR_BYTES_MAX = 1_000


class StreamError(Exception):
    """Btrfs could not produce or apply a stream."""


async def send(snapshot: Path, parent: Path | None, heartbeat_s: float) -> AsyncGenerator[bytes, None]:
    """Yield the stream of a read-only snapshot. Yield b"" whenever no chunk is ready within `heartbeat_s`."""
    async with aclosing(_Process("send", *(("-p", parent) if parent else ()), snapshot)) as process:
        reading = process.run_in_thread(process.pipe.read, CHUNK_BYTES)
        while True:
            await asyncio.wait((reading,), timeout=heartbeat_s)
            if not reading.done():
                yield b""
            elif chunk := reading.result():
                reading = process.run_in_thread(process.pipe.read, CHUNK_BYTES)
                yield chunk
            else:
                break
        await process.require_success()


async def receive(directory: Path, chunks: AsyncIterator[bytes]) -> None:
    """Create the subvolume of a stream in `directory`, which is the root for all paths that the stream writes to."""
    async with aclosing(_Process("receive", "--chroot", "-e", directory)) as process:
        with suppress(BrokenPipeError):  # the exit code and stderr report the failure
            async for chunk in chunks:
                await process.run_in_thread(process.pipe.write, chunk)
            await process.run_in_thread(process.pipe.close)
        await process.require_success()


class _Process:
    """A running `btrfs send` or `btrfs receive`. `pipe` carries the stream."""

    def __init__(self, command: str, *arguments: str | Path) -> None:
        program = find_program("btrfs")
        if program is None:
            raise ToolMissing("the `btrfs` program is not installed on the node", hint="install btrfs-progs")
        self._command = command
        self._process = subprocess.Popen(
            (program, command, "-q", *arguments),
            stdin=subprocess.PIPE if command == "receive" else subprocess.DEVNULL,
            stdout=subprocess.PIPE if command == "send" else subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            env={"LC_ALL": "C"},
        )
        self.pipe: Any = self._process.stdin or self._process.stdout
        with suppress(OSError):  # the default size is only slower
            fcntl.fcntl(self.pipe, fcntl.F_SETPIPE_SZ, CHUNK_BYTES)
        self._threads = ThreadPoolExecutor(2, f"btrfs-{command}")
        self._stderr = self.run_in_thread(self._read_stderr)

    def run_in_thread(self, function: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:
        return asyncio.wrap_future(self._threads.submit(function, *arguments))

    async def require_success(self) -> None:
        if code := await self.run_in_thread(self._process.wait):
            reason = await self._stderr
            if os.strerror(errno.ENOSPC) in reason:
                raise InsufficientDiskSpace("the volume pool is full", hint="free disk space on the standby's node")
            raise StreamError(f"`btrfs {self._command}` exited with code {code}: {reason}")

    async def aclose(self) -> None:
        self._process.kill()
        reaping = self.run_in_thread(self._reap)
        self._threads.shutdown(wait=False)
        await asyncio.shield(reaping)

    def _reap(self) -> None:
        self._process.wait()
        with suppress(BrokenPipeError):
            self.pipe.close()

    def _read_stderr(self) -> str:
        assert self._process.stderr is not None
        output = b""
        with self._process.stderr as stderr:
            while chunk := stderr.read(STDERR_BYTES_MAX):
                output = (output + chunk)[-STDERR_BYTES_MAX:]
        return output.decode(errors="replace").strip().replace("\n", "; ")
