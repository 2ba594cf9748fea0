"""Select the minutes that a diagnosis examines, and the earlier minutes with which it compares them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from cloudless.core.model import UsualTimes
from cloudless.core.monitoring.problems.slow_routes.responses import SLOW_MS, Responses, add_responses
from cloudless.core.monitoring.problems.slow_routes.slowdown_rule import (
    RECOVERY_RESPONSES_MIN,
    SLOW_MINUTES,
    is_slower_than_usual,
    list_slow_minutes,
)
from cloudless.core.monitoring.usage_history.route_traffic import RECENT_MINUTES, RECENT_REQUESTS_MIN
from cloudless.core.monitoring.usage_history.series import MINUTE_MS

BASELINE_MINUTES = 10
OUTLIERS_MAX = 2
"""This many slow responses among fast ones do not make a route slow."""


class SlowPeriod(NamedTuple):
    """`since_ms` is 0 and `baseline` is empty if the route is not known to have been faster."""

    since_ms: int
    minutes: Sequence[Responses]
    baseline: Sequence[Responses]

    @property
    def start_ms(self) -> int:
        return self.minutes[0].start_ms

    @property
    def end_ms(self) -> int:
        return self.minutes[-1].start_ms + MINUTE_MS


def select_slowdown(minutes: Sequence[Responses], usual: UsualTimes, since_ms: int = 0) -> SlowPeriod | None:
    """Return None unless the route is slower than usual now. `since_ms` is the start, if it has been recorded."""
    if not (slow := list_slow_minutes(minutes, usual)):
        return None
    since_ms = since_ms or slow[0].start_ms
    earlier = (minute for minute in minutes if minute.start_ms < since_ms and minute.total)
    baseline = [minute for minute in earlier if not is_slower_than_usual(minute, usual)]
    return SlowPeriod(since_ms, slow[-SLOW_MINUTES:], baseline[-BASELINE_MINUTES:])


def select_slow_traffic(minutes: Sequence[Responses]) -> SlowPeriod | None:
    """Return the latest traffic if it is slow, however little it is and whatever is usual."""
    recent = _list_latest(minutes, RECENT_REQUESTS_MIN)
    has_recovered = not add_responses(_list_latest(minutes, RECOVERY_RESPONSES_MIN)).count_above(SLOW_MS)
    if not _is_slow(recent) and not has_recovered:
        recent = minutes[-RECENT_MINUTES:]  # `ingress list` shows these, in which a few outliers per minute add up.
    if not _is_slow(recent):
        return None
    return SlowPeriod(0, [minute for minute in recent if minute.is_slow][-SLOW_MINUTES:], ())


def _list_latest(minutes: Sequence[Responses], responses_min: int) -> Sequence[Responses]:
    latest: list[Responses] = []
    for minute in reversed(minutes):
        if sum(later.total for later in latest) >= responses_min:
            break
        latest.insert(0, minute)
    return latest


def _is_slow(minutes: Sequence[Responses]) -> bool:
    window = add_responses(minutes)
    return window.is_slow and window.count_above(SLOW_MS) > min(OUTLIERS_MAX, window.total / 2)
