"""Read the last output of an exec command before Docker discards it.

Two seconds after the command has exited, Docker drops the output that it could not deliver, without reporting an error.
A slow consumer therefore applies backpressure only while the command is running. After the exit, the remaining output
is read into memory. That output is no larger than the buffers of Docker and the kernel.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress

from cloudless.ports import LogChunk

RUNNING_BYTES_MAX = 128 << 10
EXITED_BYTES_MAX = 8 << 20
"""A limit is still needed, because a background process can keep writing."""
EXIT_POLL_S = 0.1


class ReadAhead:
    """Reads `source` in the background, from its construction until `close`."""

    def __init__(self, source: AsyncGenerator[LogChunk, None], is_running: Callable[[], bool]) -> None:
        self._source = source
        self._is_running = is_running
        self._chunks: asyncio.Queue[LogChunk | None] = asyncio.Queue()
        self._size_bytes = 0
        self._consumed = asyncio.Event()
        self._filler = asyncio.create_task(self._fill(), name="exec-output")

    async def read(self) -> AsyncGenerator[LogChunk, None]:
        while (chunk := await self._chunks.get()) is not None:
            self._size_bytes -= len(chunk.data)
            self._consumed.set()
            yield chunk
        if not self._filler.cancelled():
            self._filler.result()

    def close(self) -> None:
        self._filler.cancel()

    async def _fill(self) -> None:
        try:
            async with aclosing(self._source) as source:
                async for chunk in source:
                    self._size_bytes += len(chunk.data)
                    self._chunks.put_nowait(chunk)
                    await self._wait_for_space()
        finally:
            self._chunks.put_nowait(None)

    async def _wait_for_space(self) -> None:
        while self._size_bytes >= EXITED_BYTES_MAX or (self._size_bytes >= RUNNING_BYTES_MAX and self._is_running()):
            self._consumed.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(EXIT_POLL_S):
                    await self._consumed.wait()
