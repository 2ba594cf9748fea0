"""Log why the agent cannot connect to any coordinator.

The first warning is logged after a few seconds, and later warnings are logged at exponentially increasing intervals.
"""

from __future__ import annotations

from loguru import logger

from cloudless.core.backoff import compute_backoff
from cloudless.ports import Clock

FIRST_AFTER_S = 10.0
"""The delay before the first warning. A leader election or a coordinator restart normally finishes within this time."""
INTERVAL_MAX_S = 3600.0
REASON_LENGTH_MAX = 200
ADDRESSES_MAX = 5
_CLOCK_ERROR_PHRASES = ("not yet valid", "not valid yet", "has expired", "certificate expired")


class OutageLog:
    """Logs rate-limited warnings while the agent has no coordinator.

    Call `record_failure` after each failed connection attempt, and `reset` when a session is established.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._since_s: float | None = None
        self._next_s = 0.0
        self._warnings = 0
        self._reasons: dict[str, str] = {}

    def record_failure(self, address: str, reason: str) -> None:
        now_s = self._clock.monotonic_s()
        if self._since_s is None:
            self._since_s, self._next_s, self._warnings = now_s, now_s + FIRST_AFTER_S, 0
        self._reasons.pop(address, None)
        self._reasons[address] = " ".join(reason.split())[:REASON_LENGTH_MAX] or "no response"
        if now_s >= self._next_s:
            self._warnings += 1
            self._next_s = now_s + compute_backoff(self._warnings + 1, FIRST_AFTER_S, INTERVAL_MAX_S)
            logger.warning(
                "this agent has been unable to connect to a coordinator for {:.0f} s: {}",
                now_s - self._since_s,
                self._format_reasons(),
            )

    def reset(self) -> None:
        self._since_s = None
        self._reasons.clear()

    def _format_reasons(self) -> str:
        newest = list(self._reasons.items())[-ADDRESSES_MAX:]
        is_clock_error = any(phrase in reason for _, reason in newest for phrase in _CLOCK_ERROR_PHRASES)
        hint = "; check that the system clock on this host is correct" if is_clock_error else ""
        return "; ".join(f"{address}: {reason}" for address, reason in newest) + hint
