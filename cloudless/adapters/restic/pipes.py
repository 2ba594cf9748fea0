"""Feed another process through a pipe, with backpressure and without blocking the event loop."""

from __future__ import annotations

import asyncio
import fcntl
import os
import termios
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

PIPE_BYTES = 1 << 20
_POLL_S = 0.05
_Result = TypeVar("_Result")

Write = Callable[[bytes], Awaitable[None]]


class PipeWriter:
    """Owns a writable descriptor of a pipe. Leaving the context closes it, after which all writes are discarded."""

    def __init__(self, descriptor: int) -> None:
        self._file = os.fdopen(descriptor, "wb", buffering=0)
        self._writable = asyncio.Event()
        os.set_blocking(descriptor, False)
        with suppress(OSError):  # a smaller pipe is only slower
            fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, PIPE_BYTES)

    def __enter__(self) -> PipeWriter:
        return self

    def __exit__(self, *_: object) -> None:
        if not self._file.closed:
            self._wake_writer()
            self._file.close()

    def is_idle(self) -> bool:
        """Return whether the pipe is open and empty, so that its reader has to wait for this process."""
        return not self._file.closed and not any(fcntl.ioctl(self._file, termios.FIONREAD, bytes(4)))

    async def write(self, data: bytes) -> None:
        remaining = memoryview(data)
        while remaining and not self._file.closed:
            if written := self._file.write(remaining):
                remaining = remaining[written:]
            else:
                self._writable.clear()
                asyncio.get_running_loop().add_writer(self._file.fileno(), self._wake_writer)
                await self._writable.wait()

    async def drain(self) -> None:
        """Wait until all data has been read. A named pipe loses its data if it is closed before the reader opens it."""
        while not (self._file.closed or self.is_idle()):
            await asyncio.sleep(_POLL_S)

    def _wake_writer(self) -> None:
        asyncio.get_running_loop().remove_writer(self._file.fileno())
        self._writable.set()


async def run_together(consumer: Awaitable[_Result], producer: Awaitable[object]) -> _Result:
    """Return the consumer's result when both have succeeded. The first error cancels the other side and is raised."""
    consuming, producing = asyncio.ensure_future(consumer), asyncio.ensure_future(producer)
    both = asyncio.gather(consuming, producing)
    try:
        return (await both)[0]
    finally:
        for task in (consuming, producing):
            if not task.cancelling():  # a second cancellation would interrupt the cleanup
                task.cancel()
        await asyncio.wait((consuming, producing))
