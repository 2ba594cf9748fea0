"""Daylight saving changes and the due times around them, computed without cronsim, zoneinfo or the production code."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime

MINUTE_MS = 60_000
STEP_MS = 30 * MINUTE_MS
"""All simulated schedules are due at multiples of this interval."""
HOUR_MS = 60 * MINUTE_MS

CRONS: dict[str, tuple[Collection[int], Collection[int]]] = {
    "30 2 * * *": ((30,), (2,)),
    "30 1 * * *": ((30,), (1,)),
    "0,30 0-4 * * *": ((0, 30), range(5)),
    "*/30 * * * *": ((0, 30), range(24)),
    "*/30 1-2 * * *": ((0, 30), (1, 2)),
    "0 * * * *": ((0,), range(24)),
}
"""The minutes and hours of each expression."""


@dataclass(frozen=True, slots=True)
class ClockChange:
    zone: str
    at: str
    hours_before: int
    hours_after: int

    @property
    def at_ms(self) -> int:
        return int(datetime.fromisoformat(self.at).timestamp()) * 1000

    def list_due_times(self, cron: str, first_ms: int, last_ms: int) -> list[int]:
        """Return the due times from `first_ms` to `last_ms`, inclusive."""
        instants = range(-(-first_ms // STEP_MS) * STEP_MS, last_ms + 1, STEP_MS)
        return [at_ms for at_ms in instants if self._is_due(cron, at_ms)]

    def _is_due(self, cron: str, at_ms: int) -> bool:
        """A wildcard schedule follows the local clock. Any other is due when the clock first reaches or passes it."""
        minutes, hours = CRONS[cron]
        first_ms = local_ms = self._to_local_ms(at_ms)
        if not any(field.startswith("*") for field in cron.split()[:2]):
            first_ms = max(self._to_local_ms(at_ms - steps * STEP_MS) for steps in (1, 2, 3)) + STEP_MS
        reached = range(first_ms, local_ms + 1, STEP_MS)
        return any(ms // MINUTE_MS % 60 in minutes and ms // HOUR_MS % 24 in hours for ms in reached)

    def _to_local_ms(self, at_ms: int) -> int:
        return at_ms + (self.hours_before if at_ms < self.at_ms else self.hours_after) * HOUR_MS


CLOCK_CHANGES = (
    ClockChange("Europe/Berlin", "2025-03-30T01:00Z", 1, 2),
    ClockChange("Europe/Berlin", "2025-10-26T01:00Z", 2, 1),
    ClockChange("America/New_York", "2025-03-09T07:00Z", -5, -4),
    ClockChange("America/New_York", "2025-11-02T06:00Z", -4, -5),
    ClockChange("Australia/Sydney", "2025-10-04T16:00Z", 10, 11),
    ClockChange("Australia/Sydney", "2025-04-05T16:00Z", 11, 10),
)
