"""Wait until something holds that others change."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress


class Changes:
    """Whoever changes what others wait for calls `notify`."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def notify(self) -> None:
        self._event.set()
        self._event.clear()

    async def until(self, holds: Callable[[], bool], timeout_s: float | None = None) -> bool:
        """Return whether it came to hold in time."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not holds():
                    await self._event.wait()
        return holds()
