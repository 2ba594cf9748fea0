"""Run coroutines in the background, so that they can be canceled together and their failure is not lost."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any


class BackgroundWork:
    """A group of asyncio tasks. Unlike in `asyncio.TaskGroup`, a failure does not cancel the others."""

    def __init__(self) -> None:
        self._running: set[asyncio.Task[None]] = set()
        self._failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._on_done)
        return task

    async def watch(self, duration_s: float) -> None:
        """Wait for `duration_s`, or raise the first exception of a coroutine as soon as there is one."""
        await asyncio.wait({self._failed}, timeout=duration_s)
        if self._failed.done():
            self._failed.result()

    def cancel(self) -> None:
        for task in list(self._running):
            task.cancel()

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if not task.cancelled() and (error := task.exception()) and not self._failed.done():
            # This is a bug. `watch` raises the exception and the agent exits, but its tasks keep running.
            self._failed.set_exception(error)
