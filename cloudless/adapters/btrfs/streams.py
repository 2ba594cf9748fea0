"""Run `btrfs send` and `btrfs receive`. The functions raise `StreamError` if the program fails.

Each process has its own threads, so that slow transfers cannot exhaust the shared thread pool. If the agent is killed,
the pipe closes and the process exits.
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
from typing import IO, Any

from cloudless.adapters.btrfs.support import find_program
from cloudless.adapters.host.malloc_tuning import reuse_large_buffers
from cloudless.errors import InsufficientDiskSpace, ToolMissing

CHUNK_BYTES = 1 << 20
PIPE_BYTES = 1 << 20
STDERR_BYTES_MAX = 1_000
_REMOUNT_NODEV = 'mount -n -o remount,bind,nodev "$(findmnt -fno TARGET -T "$0")" && exec "$@"'
"""Without `nodev`, a stream could create a device node and write to it. The option is set in a private namespace."""

Input = bytes | Callable[[IO[bytes]], None]
"""A part of a stream, or a blocking function that writes a part to the pipe."""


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


async def send_to(
    snapshot: Path, parent: Path | None, copy_batch: Callable[[IO[bytes]], int]
) -> AsyncGenerator[int, None]:
    """Pass the stream's pipe to `copy_batch` in a thread until it returns 0. Yield the sizes that it returns."""
    async with aclosing(_Process("send", *(("-p", parent) if parent else ()), snapshot)) as process:
        while size_bytes := await process.run_in_thread(copy_batch, process.pipe):
            yield size_bytes
        await process.require_success()


async def receive(directory: Path, chunks: AsyncIterator[Input]) -> None:
    """Create the subvolume of a stream in `directory`, which is the root for all paths that the stream writes to."""
    is_nodev = (await asyncio.to_thread(os.statvfs, directory)).f_flag & os.ST_NODEV
    wrapper = () if is_nodev else ("unshare", "--mount", "sh", "-c", _REMOUNT_NODEV, str(directory))
    async with aclosing(_Process("receive", "--chroot", "-e", directory, wrapper=wrapper)) as process:
        with suppress(BrokenPipeError):  # the exit code and stderr report the failure
            async for chunk in chunks:
                os.set_blocking(process.pipe.fileno(), callable(chunk))
                if callable(chunk):
                    await process.run_in_thread(chunk, process.pipe)
                else:
                    await _write(process.pipe.fileno(), memoryview(chunk))
            process.pipe.close()
        await process.require_success()


async def _write(fd: int, data: memoryview) -> None:
    while data:
        try:
            data = data[os.write(fd, data) :]
        except BlockingIOError:
            loop, writable = asyncio.get_running_loop(), asyncio.Event()
            loop.add_writer(fd, writable.set)
            try:
                await writable.wait()
            finally:
                loop.remove_writer(fd)


class _Process:
    """A running `btrfs send` or `btrfs receive`. `pipe` carries the stream."""

    def __init__(self, command: str, *arguments: str | Path, wrapper: tuple[str, ...] = ()) -> None:
        program = find_program("btrfs")
        if program is None:
            raise ToolMissing("the `btrfs` program is not installed on the node", hint="install btrfs-progs")
        reuse_large_buffers()
        self._command = command
        self._process = subprocess.Popen(
            (*wrapper, program, command, "-q", *arguments),
            stdin=subprocess.PIPE if command == "receive" else subprocess.DEVNULL,
            stdout=subprocess.PIPE if command == "send" else subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            env={"LC_ALL": "C", "PATH": os.environ.get("PATH", os.defpath)},
        )
        pipe = self._process.stdin or self._process.stdout
        assert pipe is not None
        self.pipe = pipe
        with suppress(OSError):  # the default size is only slower
            fcntl.fcntl(self.pipe, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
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
