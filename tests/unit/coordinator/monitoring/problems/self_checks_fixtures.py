"""The setup that `test_self_checks` shares with other test modules."""

from dataclasses import dataclass

from tests.unit.core.monitoring.problems.shop import NOW_MS


@dataclass
class Clock:
    now_s: int = 0
    offset_s: int = 0

    def monotonic_s(self):
        return self.now_s

    def wall_ms(self):
        return NOW_MS + 1000 * (self.now_s + self.offset_s)
