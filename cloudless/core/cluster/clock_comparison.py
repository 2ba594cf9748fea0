"""Detect a wrong local clock from the timestamps in heartbeats."""

from __future__ import annotations

from cloudless.core.unit_formatting import duration

OFFSET_MAX_S = 30.0
"""A tenth of the backdating of certificates. Beyond the backdating, hosts reject each other's new certificates."""
WINDOW_S = 60.0
CLOCK_FIX = (
    "Synchronize the clocks of all hosts, for example with `timedatectl set-ntp true`. Certificates and schedules "
    "depend on them."
)


class ClockComparison:
    """Reports a skew only if every sample of the last minute shows one.

    Delayed heartbeats therefore cause no report, and neither does a wrong clock on one of several peers.
    """

    def __init__(self) -> None:
        self._offset_s = 0.0
        self._since_s: float | None = None
        self._sampled_at_s = 0.0

    def record(self, own_ms: int, remote_ms: int, now_s: float) -> None:
        """Compare two wall-clock times at the monotonic time `now_s`."""
        offset_s = (own_ms - remote_ms) / 1000
        if abs(offset_s) <= OFFSET_MAX_S:
            self._since_s = None
        elif self._since_s is None or now_s - self._sampled_at_s > WINDOW_S:
            self._since_s, self._offset_s = now_s, offset_s
        self._sampled_at_s = now_s

    def describe_skew(self, now_s: float) -> str:
        """Return a phrase such as "5 min ahead of", or "". It is stable, because node conditions are stored in etcd."""
        if self._since_s is None or now_s - self._sampled_at_s > WINDOW_S:
            return ""
        if self._sampled_at_s - self._since_s < WINDOW_S:
            return ""
        return f"{duration(abs(self._offset_s))} {'ahead of' if self._offset_s > 0 else 'behind'}"
