"""A question to the engine that many have at once, each of whom needs an answer from after it asked.

One is under way at a time, and all who ask meanwhile share the next. So nobody waits for more than two, and no answer
replaces a newer one. A caller that gives up leaves the question to run on for the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable


class SharedQuestion:
    """`put` puts the question and keeps its answer; it has to end by itself."""

    def __init__(self, put: Callable[[], Awaitable[None]]) -> None:
        self._put = put
        self._under_way = asyncio.Lock()
        self._next: asyncio.Task[None] | None = None

    async def ask(self) -> None:
        """Return when a `put` that began after this call has ended."""
        if self._next is None:
            self._next = asyncio.create_task(self._put_in_turn())
        await asyncio.shield(self._next)

    async def _put_in_turn(self) -> None:
        async with self._under_way:
            self._next = None
            await self._put()
