"""Detect an event loop that is blocked, for example by a deadlock or an infinite loop.

A blocked loop cannot detect this itself, so a separate thread checks that the loop is still ticking. Time during which
the whole process was suspended does not count, because the thread did not run either. The stack traces are written
directly to stderr to avoid the locks of the logger.
"""

from __future__ import annotations

import asyncio
import faulthandler
import sys
import threading
import time
from collections.abc import Callable

from cloudless.core.backoff import compute_backoff

POLL_PERIOD_S = 5.0
STALLED_POLLS_MAX = 12
DOUBLINGS_MAX = 6
"""Maximum number of times that consecutive restarts double the timeout, which limits it to about an hour."""


class LoopWatchdog:
    """Calls `on_stall` from a separate thread when the event loop has been blocked for a minute."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        on_stall: Callable[[str], None],
        *,
        restarts_in_a_row: int = 0,
        poll_period_s: float = POLL_PERIOD_S,
    ) -> None:
        self._loop = loop
        self._on_stall = on_stall
        self._poll_period_s = poll_period_s
        self._stalled_polls_max = compute_backoff(min(restarts_in_a_row, DOUBLINGS_MAX) + 1, STALLED_POLLS_MAX)
        self._ticks = 0

    def start(self) -> None:
        """Start a background thread that detects when the event loop is blocked. This method must be called from the
        event loop.
        """
        self._tick()
        threading.Thread(target=self._watch, name="stuck-loop", daemon=True).start()

    def _tick(self) -> None:
        self._ticks += 1
        self._loop.call_later(self._poll_period_s / 2, self._tick)

    def _watch(self) -> None:
        last_ticks = stalled_polls = 0
        while not self._loop.is_closed():
            time.sleep(self._poll_period_s)
            stalled_polls = stalled_polls + 1 if self._ticks == last_ticks else 0
            last_ticks = self._ticks
            if stalled_polls >= self._stalled_polls_max and self._loop.is_running():
                faulthandler.dump_traceback(sys.__stderr__ or sys.stderr)
                return self._on_stall(f"the event loop was blocked for {stalled_polls * self._poll_period_s:.0f} s")
        return None
