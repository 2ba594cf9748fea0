"""Decide when a route is slower than usual, and when it has recovered. Periods are sorted oldest first."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import accumulate

from cloudless.core.model import UsualTimes
from cloudless.core.monitoring.problems.slow_routes.responses import SLOW_MS, SLOW_SHARE, Responses, add_responses
from cloudless.core.monitoring.usage_history.series import DAY, MINUTE_MS

SLOWDOWN_FACTOR = 3
SLOW_MINUTES = 5
RESPONSES_MIN = 100
SLOW_RESPONSES_MIN = 20
"""Without this bound, six requests for a report would be a slowdown."""
PAUSE_MINUTES_MAX = 2
"""This many minutes without a response or a measurement do not interrupt a slowdown."""
SLOW_SHARE_MAX = 0.5
USUAL_QUANTILE = 0.25
"""The faster periods define the usual time, so slow periods change it only if they have most of the traffic."""
RECOVERY_MINUTES = 2
RECOVERY_RESPONSES_MIN = 50
RECOVERY_MARGIN = 0.75
DOUBTFUL_RECOVERY_MINUTES = 10
"""The time for a recovery if a proxy is missing, or if the route is only just below the threshold."""
QUIET_RECOVERY_MINUTES = 30
"""The time for a recovery with little or no traffic."""

ALWAYS_FAST = UsualTimes()
"""No usual times are stricter, so a route that is not slow by this standard needs no further data."""


def compute_threshold_ms(usual: UsualTimes) -> float:
    return max(SLOW_MS, SLOWDOWN_FACTOR * usual.p95_ms)


def is_slower_than_usual(period: Responses, usual: UsualTimes) -> bool:
    return period.estimate_share_above(compute_threshold_ms(usual)) > _compute_share_limit(usual)


def _compute_share_limit(usual: UsualTimes) -> float:
    """If about 5% of the responses are always slow, the 95th percentile jumps although nothing has changed."""
    return min(SLOW_SHARE_MAX, max(SLOW_SHARE, SLOWDOWN_FACTOR * usual.slow_share))


def list_slow_minutes(minutes: Sequence[Responses], usual: UsualTimes) -> list[Responses]:
    """Return the current series of slow minutes."""
    slow: list[Responses] = []
    paused_minutes = 0
    for minute in reversed(minutes):
        paused_minutes = 0 if minute.total else paused_minutes + 1
        if is_slower_than_usual(minute, usual):
            slow.insert(0, minute)
        elif minute.total or paused_minutes > PAUSE_MINUTES_MAX:
            break
    return slow


def has_slowed_down(minutes: Sequence[Responses], usual: UsualTimes) -> bool:
    slow = list_slow_minutes(minutes, usual)[-SLOW_MINUTES:]
    window = add_responses(slow)
    has_traffic = window.total >= RESPONSES_MIN
    has_slow_traffic = window.count_above(compute_threshold_ms(usual)) >= SLOW_RESPONSES_MIN
    return len(slow) == SLOW_MINUTES and has_traffic and has_slow_traffic


def estimate_usual_times(minutes: Sequence[Responses], day: Sequence[Responses]) -> UsualTimes | None:
    """Return None if there was too little normal traffic. Each period is weighted by its number of responses."""
    older = [step for step in day if step.start_ms + DAY.step_minutes * MINUTE_MS <= minutes[0].start_ms]
    periods = [period for period in (*older, *minutes[:-SLOW_MINUTES]) if period.total]
    if not periods:
        return None
    p95_ms = round(_find_quantile(periods, lambda period: period.p95_ms, USUAL_QUANTILE), 1)
    threshold_ms = compute_threshold_ms(UsualTimes(p95_ms=p95_ms))
    slow_share = _find_quantile(periods, lambda period: period.estimate_share_above(threshold_ms), 0.5)
    usual = UsualTimes(p95_ms=p95_ms, slow_share=round(slow_share, 3))
    normal = [period for period in periods if not is_slower_than_usual(period, usual)]
    return usual if len(normal) >= SLOW_MINUTES and add_responses(normal).total >= RESPONSES_MIN else None


def _find_quantile(periods: Sequence[Responses], measure: Callable[[Responses], float], quantile: float) -> float:
    ordered = sorted(periods, key=measure)
    totals = list(accumulate(period.total for period in ordered))
    return next(
        measure(period) for period, total in zip(ordered, totals, strict=True) if total >= quantile * totals[-1]
    )


def has_recovered(minutes: Sequence[Responses], usual: UsualTimes) -> bool:
    """A recovery needs evidence: neither a missing proxy nor a short pause in the traffic ends a slowdown."""
    for count, minute in enumerate(reversed(minutes), start=1):
        if is_slower_than_usual(minute, usual):
            return False
        if _shows_recovery(add_responses(minutes[-count:]), count, usual):
            return True
    return False


def _shows_recovery(window: Responses, minutes: int, usual: UsualTimes) -> bool:
    if window.total < RECOVERY_RESPONSES_MIN:
        return window.is_complete and minutes >= QUIET_RECOVERY_MINUTES
    slow_share = window.estimate_share_above(RECOVERY_MARGIN * compute_threshold_ms(usual))
    is_certain = window.is_complete and slow_share <= _compute_share_limit(usual) / 2
    return minutes >= (RECOVERY_MINUTES if is_certain else DOUBTFUL_RECOVERY_MINUTES)
