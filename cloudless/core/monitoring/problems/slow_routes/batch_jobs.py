"""Distinguish a nightly report from a slowdown. A report is additional traffic for one path that was never fast."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core.model import UsualTimes
from cloudless.core.monitoring.problems.slow_routes.responses import SLOW_SHARE, Responses, add_responses
from cloudless.core.monitoring.problems.slow_routes.slowdown_rule import (
    RESPONSES_MIN,
    SLOW_MINUTES,
    compute_threshold_ms,
    list_slow_minutes,
)
from cloudless.core.monitoring.usage_history.series import MINUTE_MS
from cloudless.core.network.requests.path_times import PathTime

CLIENTS_MAX = 1.2
"""The average number of requests in progress that still indicates a single client."""
REMAINING_TRAFFIC_MIN = 0.5


def may_be_batch_job(minutes: Sequence[Responses], usual: UsualTimes, top: PathTime) -> bool:
    """`top` is the path with the most total time in the last slow minutes."""
    slow = list_slow_minutes(minutes, usual)
    window, threshold_ms = add_responses(slow[-SLOW_MINUTES:]), compute_threshold_ms(usual)
    slow_count = window.count_above(threshold_ms)
    is_only_slow_path = slow_count - top.requests <= SLOW_SHARE * window.total
    if not is_only_slow_path or _compute_mean_ms(top) <= threshold_ms:
        return False
    before = add_responses([minute for minute in minutes if minute.start_ms < slow[0].start_ms][-SLOW_MINUTES:])
    was_quiet = before.is_complete and before.total < RESPONSES_MIN
    is_single_client = top.total_ms <= CLIENTS_MAX * SLOW_MINUTES * MINUTE_MS
    is_additional = window.total - slow_count >= REMAINING_TRAFFIC_MIN * before.total
    return was_quiet or (is_single_client and is_additional)


def was_faster(top: PathTime, earlier: Sequence[PathTime]) -> bool:
    return any(path.path == top.path and 2 * _compute_mean_ms(path) < _compute_mean_ms(top) for path in earlier)


def _compute_mean_ms(path: PathTime) -> float:
    return path.total_ms / max(1, path.requests)
