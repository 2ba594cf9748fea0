"""Poll for a condition in real time, and the timeouts that tests share.

Tests put no upper bound on real elapsed time, because a busy machine exceeds any tight bound. To check a duration, use
`tests.harness.virtual_time`. To check that code does not wait for something, make that wait last `NEVER_S`. To check
speed, use `scripts/bench`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from pathlib import Path

DEADLINE_S = 120.0
"""The timeout for anything that is expected to happen. It only detects a hang, and it is below pytest's timeout."""
NEVER_S = 3600.0
"""A timeout or delay that outlasts the test. If the test finishes, the code under test did not wait for it."""
_POLL_S = 0.005


async def until(condition: Callable[[], object], deadline_s: float = DEADLINE_S) -> None:
    """Poll until the condition is true. Raises TimeoutError after `deadline_s`."""
    expires_s = time.monotonic() + deadline_s
    while not condition():
        if time.monotonic() > expires_s:
            raise TimeoutError(f"the condition was still false after {deadline_s:g} s")
        await asyncio.sleep(_slow_down(_POLL_S, expires_s - deadline_s))


def wait_until(condition: Callable[[], object], period_s: float = _POLL_S, deadline_s: float = DEADLINE_S) -> None:
    """Block until the condition is true. Raises TimeoutError after `deadline_s`."""
    expires_s = time.monotonic() + deadline_s
    while not condition():
        if time.monotonic() > expires_s:
            raise TimeoutError(f"the condition was still false after {deadline_s:g} s")
        time.sleep(_slow_down(period_s, expires_s - deadline_s))


def _slow_down(period_s: float, started_s: float) -> float:
    """Poll less often during a long wait, to save CPU time."""
    return max(period_s, min(0.1, (time.monotonic() - started_s) / 50))


def has_exited(pid: int) -> bool:
    """Return whether a process has exited, even if it is still a zombie or is reaped during the check."""
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0] in (b"Z", b"X")
    except (FileNotFoundError, ProcessLookupError):
        return True


def stands_still(pid: int) -> bool:
    """Return whether all threads of a process have been suspended. Until then, the process may still respond."""
    threads = (path.read_text(encoding="utf-8") for path in Path(f"/proc/{pid}/task").glob("*/stat"))
    return all(text.rpartition(")")[2].split()[0] == "T" for text in threads)
