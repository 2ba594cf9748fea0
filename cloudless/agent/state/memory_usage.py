"""Round and debounce the host's memory use for the scheduler, because every change is written to etcd."""

from __future__ import annotations

from cloudless.adapters.host.memory_stats import HostMemory

STEP_PERCENT = 5
CHANGE_AFTER_S = 10.0


class MemoryUsage:
    """`percent` follows the measurements once they have differed by a full step for `CHANGE_AFTER_S`."""

    def __init__(self) -> None:
        self.percent = 0
        self._matched_at_s = 0.0

    def update(self, memory: HostMemory, now_s: float) -> bool:
        """Record a measurement, and return whether `percent` has changed."""
        measured = max(STEP_PERCENT, 100 - 100 * memory.available_bytes / max(1, memory.total_bytes))
        if abs(measured - self.percent) < STEP_PERCENT:
            self._matched_at_s = now_s
        if self.percent and now_s - self._matched_at_s < CHANGE_AFTER_S:
            return False
        self.percent = round(measured / STEP_PERCENT) * STEP_PERCENT
        self._matched_at_s = now_s
        return True
