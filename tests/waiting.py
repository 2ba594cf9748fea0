"""Poll for a condition in real time, and the timeouts that tests share.

Tests put no upper bound on real elapsed time, because a busy machine exceeds any tight bound. To check a duration, use
`tests.harness.virtual_time`. To check that code does not wait for something, make that wait last `NEVER_S`. To check
speed, use `scripts/bench`.
"""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Callable
from pathlib import Path

DEADLINE_S = 120.0
"""The timeout for anything that is expected to happen. It only detects a hang, and it is below pytest's timeout."""
NEVER_S = 3600.0
"""A timeout or delay that outlasts the test. If the test finishes, the code under test did not wait for it."""
_POLL_S = 0.005
_LOOK_S = 0.02


async def until(condition: Callable[[], object], deadline_s: float = DEADLINE_S) -> None:
    """Poll until the condition is true. Raises TimeoutError after `deadline_s`."""
    expires_s = time.monotonic() + deadline_s
    while not condition():
        if time.monotonic() > expires_s:
            raise TimeoutError(f"the condition was still false after {deadline_s:g} s")
        await asyncio.sleep(_POLL_S)


def wait_until(condition: Callable[[], object], period_s: float = _POLL_S) -> None:
    """Block until the condition is true. Raises TimeoutError after `DEADLINE_S`."""
    expires_s = time.monotonic() + DEADLINE_S
    while not condition():
        if time.monotonic() > expires_s:
            raise TimeoutError(f"the condition was still false after {DEADLINE_S:g} s")
        time.sleep(period_s)


def stands_still(pid: int) -> bool:
    """Return whether all threads of a process that was told to stop have done so: they may answer until then."""
    threads = (path.read_text(encoding="utf-8") for path in Path(f"/proc/{pid}/task").glob("*/stat"))
    return all(text.rpartition(")")[2].split()[0] == "T" for text in threads)


class Stopwatch:
    """Counts seconds as they would pass if nobody else wanted the processors.

    While three threads want each processor, each gets a third of it, and a second counts as a third. `look` counts the
    time since the last look by the crowd of this moment, so look often. `with` looks by itself, and stops at its end::

        with Stopwatch() as watch:
            await something()
        assert watch.passed_s < 2
    """

    def __init__(self) -> None:
        self.passed_s = 0.0
        self.wall_s = 0.0
        self._looked_s = time.monotonic()
        self._over = threading.Event()
        self._looking = threading.Thread(target=self._look_on, name="stopwatch", daemon=True)

    @property
    def slowness(self) -> float:
        """How many times as long everything took as it would have by itself."""
        return self.wall_s / self.passed_s if self.passed_s else 1.0

    def look(self) -> float:
        """Return the seconds that have passed."""
        if time.monotonic() - self._looked_s >= _LOOK_S:
            self._count()
        return self.passed_s

    def __enter__(self) -> Stopwatch:
        self._looking.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._looking.join()
        self._count()

    def _count(self) -> None:
        now_s = time.monotonic()
        took_s, self._looked_s = now_s - self._looked_s, now_s
        self.wall_s += took_s
        self.passed_s += took_s / crowd()

    def _look_on(self) -> None:
        while not self._over.wait(_LOOK_S):
            self._count()


def crowd() -> float:
    """Return how many threads want each processor just now, at least 1."""
    with open("/proc/loadavg", "rb") as file:
        running = file.read().split()[3].partition(b"/")[0]
    return max(1.0, int(running) / (os.cpu_count() or 1))
