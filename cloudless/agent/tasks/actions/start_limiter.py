"""Limit the number of tasks that start concurrently. A few tasks that hang during startup do not block all other tasks.

A start that takes longer than `SLOW_START_S` releases its permit and continues. At most `SLOW_START_FACTOR` times the
concurrency limit may do so, which keeps a slow host from receiving ever more work.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

SLOW_START_S = 5.0
SLOW_START_FACTOR = 2


class StartLimiter:
    """A semaphore with `concurrency_max` permits that slow starts release early."""

    def __init__(self, concurrency_max: int) -> None:
        self._free = asyncio.Semaphore(concurrency_max)
        self._early_releases_left = SLOW_START_FACTOR * concurrency_max

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[None]:
        """Hold a permit to start a task for the duration of the `async with` block. The permit may be released early
        after `SLOW_START_S`.
        """
        released_early = False

        def step_aside() -> None:
            nonlocal released_early
            if self._early_releases_left:
                self._early_releases_left = self._early_releases_left - 1
                released_early = True
                self._free.release()

        await self._free.acquire()
        timer = asyncio.get_running_loop().call_later(SLOW_START_S, step_aside)
        try:
            yield
        finally:
            timer.cancel()
            if released_early:
                self._early_releases_left += 1
            else:
                self._free.release()
