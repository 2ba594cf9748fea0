"""When the next transaction of a group commit leaves.

A transaction costs every etcd member and coordinator several times what one more change in it does. So changes that
come while one is under way wait for its answer, and leave together. Under steady load they go on waiting after the
answer, for as long as more keep coming: gRPC hands a server one new call for each turn of the event loop, so calls
would queue in gRPC while each transaction carried one or two.

A lone change leaves at once, and none waits here for longer than `WAIT_MAX_S`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sized

from cloudless.ports import Clock

ENOUGH = 32
"""So many changes leave without a wait."""
WAIT_MAX_S = 0.02
STEADY_AFTER = 8
"""Transactions without a break between them that are a steady load."""
QUIET_S = 0.003
"""If no change comes for so long, the writers are few, and all of them wait."""


class Gathering:
    """Watches the `queue` of one committer."""

    def __init__(self, queue: Sized, clock: Clock) -> None:
        self._queue = queue
        self._clock = clock
        self._under_way = 0
        self._back_to_back = 0
        self._changed = asyncio.Event()

    def note_arrival(self) -> None:
        if len(self._queue) >= ENOUGH:
            self._changed.set()

    def note_sent(self) -> None:
        self._under_way += 1

    def note_finished(self) -> None:
        self._under_way -= 1
        self._back_to_back = self._back_to_back + 1 if self._queue or self._under_way else 0
        if not self._under_way:
            self._changed.set()

    async def wait(self, first_came_s: float) -> None:
        """Return when it is time to send what waits."""
        ends_s = first_came_s + WAIT_MAX_S
        if self._under_way:
            await self._rest(ends_s)
        seen = 0
        while self._back_to_back >= STEADY_AFTER and seen < len(self._queue):
            seen = len(self._queue)
            await self._rest(min(ends_s, self._clock.monotonic_s() + QUIET_S))

    async def _rest(self, until_s: float) -> None:
        """Return at that time, or as soon as enough changes wait or the last transaction is finished."""
        left_s = until_s - self._clock.monotonic_s()
        if left_s > 0 and len(self._queue) < ENOUGH:
            self._changed.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left_s):
                    await self._changed.wait()
