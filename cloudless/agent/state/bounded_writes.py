"""Keep a hung disk from blocking the agent, which must still renew its lease and stop its tasks."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

T = TypeVar("T")
CACHE_WAIT_S = 2.0
"""A session may wait this long for each of its caches without losing the lease of a volume fence."""


class CacheWriter:
    """Calls `write`, which saves the latest state in memory and handles its errors. Calls never overlap."""

    def __init__(self, write: Callable[[], Awaitable[None]]) -> None:
        self._write = write
        self._is_outdated = False
        self._writing: asyncio.Task[None] | None = None
        self._deadline_s = 0.0

    def is_writing(self) -> bool:
        return self._writing is not None and not self._writing.done()

    def request(self) -> asyncio.Task[None]:
        """Save the state in the background."""
        self._is_outdated = True
        if self._writing is None or self._writing.done():
            self._deadline_s = asyncio.get_running_loop().time() + CACHE_WAIT_S
            self._writing = asyncio.create_task(self._write_until_current())
        return self._writing

    async def flush(self) -> None:
        """Wait until the state is saved. On a slow disk, return earlier and continue in the background."""
        writing = self.request()
        await asyncio.wait({writing}, timeout=max(0.0, self._deadline_s - asyncio.get_running_loop().time()))

    async def _write_until_current(self) -> None:
        while self._is_outdated:
            self._is_outdated = False
            await self._write()


class WriteTimeout:
    """Fails writes that hang. Later writes fail until those have returned, so that none can overtake them."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._overdue: set[object] = set()
        self._is_hung = asyncio.Event()

    async def run(self, start: Callable[[], asyncio.Future[T]]) -> T:
        """Raises OSError."""
        if not self._overdue:
            writing, hung = start(), asyncio.create_task(self._is_hung.wait())
            waits: set[asyncio.Future[Any]] = {writing, hung}
            try:
                await asyncio.wait(waits, timeout=self._timeout_s, return_when=asyncio.FIRST_COMPLETED)
            finally:
                hung.cancel()
            if writing.done():
                return writing.result()
            self._overdue.add(writing)
            self._is_hung.set()
            writing.add_done_callback(self._forget)
        raise OSError(errno.EIO, "the disk is not responding")

    def _forget(self, writing: asyncio.Future[T]) -> None:
        if not writing.cancelled():
            writing.exception()  # The caller has already received an error.
        self._overdue.discard(writing)
        if not self._overdue:
            self._is_hung.clear()
