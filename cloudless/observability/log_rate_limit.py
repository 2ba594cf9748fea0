"""Limit the rate of log lines from each call site, and summarize the suppressed lines.

In each time window, a call site may write `LINES_MAX` lines, and at most `SAME_MAX` identical lines. Further lines are
suppressed and counted, and one summary line is written when the window ends. Lines that are forwarded from another
program may declare a kind, and only `KIND_MAX` lines of each kind are written. The table of call sites has a size
limit, and idle call sites are evicted.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass

WINDOW_S = 10.0
LINES_MAX = 200
SAME_MAX = 5
KIND_MAX = 1
CALL_SITES_MAX = 2_000


@dataclass(slots=True)
class _Window:
    started_s: float
    passed: int = 0
    suppressed: int = 0
    place: Hashable = ""
    level: str = ""
    text: str = ""


@dataclass(frozen=True, slots=True)
class SuppressedLines:
    """A summary of `count` lines similar to `text` that were suppressed at one call site within `over_s` seconds."""

    place: Hashable
    level: str
    text: str
    count: int
    over_s: float


class LogRateLimiter:
    """A rate limiter for the log lines of one process.

    This class is not thread-safe, because the log writer already holds a lock.
    """

    def __init__(self) -> None:
        self._windows: dict[Hashable, _Window] = {}

    def admit(self, place: Hashable, level: str, text: str, now_s: float, kind: str = "") -> bool:
        """Return whether the rate limit allows a log line. A rejected line is counted as suppressed.

        Lines with the same `kind` are treated as identical. Without a `kind`, their text is compared.
        """
        for key, limit in (((place, kind or text), KIND_MAX if kind else SAME_MAX), (place, LINES_MAX)):
            window = self._window(key, now_s)
            if window.passed >= limit:
                window.suppressed += 1
                window.place = place
                window.level = level
                window.text = text
                return False
            window.passed += 1
        return True

    def take_suppressed(self, now_s: float, *, include_open: bool = False) -> list[SuppressedLines]:
        """Return summaries of the log lines that were suppressed in expired rate limit windows. The expired windows are
        removed.

        If `include_open` is true, windows that have not expired are removed and summarized too.
        """
        expired = [
            (key, window)
            for key, window in self._windows.items()
            if include_open or now_s - window.started_s >= WINDOW_S
        ]
        for key, _ in expired:
            del self._windows[key]
        return [
            SuppressedLines(window.place, window.level, window.text, window.suppressed, now_s - window.started_s)
            for _, window in expired
            if window.suppressed
        ]

    def _window(self, key: Hashable, now_s: float) -> _Window:
        window = self._windows.get(key)
        if window is None or (now_s - window.started_s >= WINDOW_S and not window.suppressed):
            if window is None and len(self._windows) >= CALL_SITES_MAX:
                self._evict_idle(now_s)
            window = self._windows[key] = _Window(now_s)
        return window

    def _evict_idle(self, now_s: float) -> None:
        """Evict the expired rate limit windows. If none have expired, evict the oldest windows.

        The summaries of evicted windows are lost, but their lines still count toward the total.
        """
        idle = [
            key
            for key, window in self._windows.items()
            if now_s - window.started_s >= WINDOW_S and not window.suppressed
        ]
        for key in idle or list(self._windows)[: CALL_SITES_MAX // 2]:
            del self._windows[key]
