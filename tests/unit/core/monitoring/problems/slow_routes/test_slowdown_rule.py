"""The rule raises one warning for a lasting slowdown, and none for what is normal."""

from random import Random

import pytest

from cloudless.core.model import UsualTimes
from cloudless.core.monitoring.problems.slow_routes import slowdown_rule as rule
from cloudless.core.monitoring.problems.slow_routes.batch_jobs import may_be_batch_job, was_faster
from cloudless.core.monitoring.problems.slow_routes.responses import Responses
from cloudless.core.monitoring.problems.slow_routes.slow_period import select_slow_traffic
from cloudless.core.monitoring.usage_history.series import MINUTE_MS
from cloudless.core.network.requests.path_times import PathTime
from tests.unit.core.monitoring.problems.slow_routes.traffic import (
    FAST,
    IDLE,
    SLOW,
    UNREACHABLE,
    build_minutes,
    count_buckets,
    draw_minute,
)

USUAL = UsualTimes(p95_ms=160)


def list_changes(script):
    """Return the numbers of the minutes after which a slowdown starts and ends, alternately."""
    minutes, changes, usual = build_minutes(script), [], None
    for end in range(1, len(minutes) + 1):
        hour = minutes[max(0, end - 60) : end]
        if len(changes) % 2:
            changes += [end] * rule.has_recovered(hour, usual)
        elif rule.has_slowed_down(hour, rule.ALWAYS_FAST):
            usual = usual if changes else rule.estimate_usual_times(hour, ())
            changes += [end] * bool(usual and rule.has_slowed_down(hour, usual))
    return changes


BASE, INCIDENT = [FAST] * 10, [FAST] * 10 + [SLOW] * 5
SCRIPTS = {
    "a slowdown and its recovery": (INCIDENT + [SLOW] * 3 + [FAST] * 5, [15, 20]),
    "the traffic starts within a minute": ([UNREACHABLE] + [{40: 25}] * 9 + [{2000: 20}] * 5, [15]),
    "clients send less while they wait": ([{20: 3000}] * 10 + [{8000: 22}] * 5, [15]),
    "one slow path of ten": (BASE + [{40: 108, 3000: 12}] * 5, [15]),
    "a slow route becomes much slower": ([{900: 60}] * 10 + [{8000: 60}] * 5, [15]),
    "slower than the last bucket": (BASE + [{30_000: 30}] * 5, [15]),
    "an agent restarts meanwhile": (BASE + [SLOW] * 3 + [UNREACHABLE] + [SLOW] * 2, [16]),
    "it lasts for hours": (INCIDENT + [SLOW] * 180, [15]),
    "three incidents in a row": (BASE + ([SLOW] * 40 + [FAST] * 3) * 3, [15, 52, 58, 95, 101, 138]),
    "single good minutes": (INCIDENT + [FAST, SLOW, SLOW] * 10, [15]),
    "it hovers around the threshold": (INCIDENT + ([{900: 100}] * 4 + [{1100: 100}] * 5) * 5, [15]),
    "it settles below the threshold": (INCIDENT + [{900: 100}] * 12, [15, 25]),
    "the traffic pauses": (INCIDENT + [IDLE] * 20 + [SLOW] * 5, [15]),
    "only a monitor's requests remain": (INCIDENT + [{40: 2}] * 15 + [SLOW], [15]),
    "the traffic ends": (INCIDENT + [IDLE] * 40, [15, 45]),
    "the only proxy is unreachable": (INCIDENT + [UNREACHABLE] * 90, [15]),
    "one of several proxies is unreachable": (INCIDENT + [FAST | UNREACHABLE] * 12, [15, 25]),
    "four slow minutes": (BASE + ([SLOW] * 4 + [FAST]) * 5, []),
    "always slow": ([{8000: 100}] * 70, []),
    "always slower than the last bucket": ([{30_000: 100}] * 70, []),
    "less than three times slower": ([{900: 100}] * 10 + [{2000: 100}] * 10, []),
    "ten times slower, but below a second": (BASE + [{900: 120}] * 10, []),
    "few visitors": ([{40: 15}] * 30 + [{8000: 15}] * 30, []),
    "a few requests for a report": ([{40: 25}] * 30 + [{40: 25, 20_000: 3}] * 30, []),
    "fast only for a monitor before the visitors came": ([{40: 4}] * 20 + [SLOW] * 30, []),
}


@pytest.mark.parametrize(("script", "changes"), SCRIPTS.values(), ids=SCRIPTS)
def test_the_start_and_the_end_of_a_slowdown(script, changes):
    assert list_changes(script) == changes


@pytest.mark.extended
@pytest.mark.parametrize("rate", [25, 60, 200])
@pytest.mark.parametrize(("median_ms", "slow_share"), [(50, 0.01), (50, 0.04), (50, 0.06), (320, 0), (2000, 0)])
def test_noise_raises_no_warning(rate, median_ms, slow_share):
    random = Random(rate)
    assert list_changes([draw_minute(random, rate, median_ms, slow_share) for _ in range(240)]) == []


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize(("median_ms", "slow_share"), [(1500, 0.01), (60, 0.25)])
def test_a_noisy_incident_starts_and_ends_once(seed, median_ms, slow_share):
    random = Random(seed)
    phases = [(60, 0.01)] * 10 + [(median_ms, slow_share)] * 45 + [(60, 0.01)] * 20
    start, end = list_changes([draw_minute(random, 60, *phase) for phase in phases])
    assert 15 <= start <= 18
    assert 57 <= end <= 60


@pytest.mark.parametrize(
    ("day", "is_slowdown"),
    [
        ([{40: 600}] * 200 + [{2000: 600}] * 70, True),  # a long incident, which raised no warning
        ([{40: 20}] * 120 + [{2000: 600}] * 150, False),  # fast only at night
    ],
)
def test_the_day_supplies_the_usual_times(day, is_slowdown):
    steps = [Responses(index * 5 * MINUTE_MS, count_buckets(step)) for index, step in enumerate(day)]
    hour = build_minutes([IDLE] * 55 + [{2000: 120}] * 5, start_ms=len(day) * 5 * MINUTE_MS)
    assert rule.has_slowed_down(hour, rule.estimate_usual_times(hour, steps)) == is_slowdown


@pytest.mark.parametrize(
    ("before", "during", "requests", "mean_ms", "expected"),
    [
        pytest.param({40: 60}, {40: 60, 2000: 28}, 140, 2000, True, id="one client beside the usual traffic"),
        pytest.param({40: 2}, {40: 2, 3000: 80}, 400, 3000, True, id="several workers at night"),
        pytest.param({40: 120}, {40: 120, 3000: 60}, 300, 3000, False, id="many visitors"),
        pytest.param({40: 600}, {40: 100, 2000: 25}, 125, 2000, False, id="the other traffic has collapsed"),
        pytest.param({40: 2}, {3000: 80}, 100, 3000, False, id="several paths"),
    ],
)
def test_a_report_is_additional_traffic_for_one_path(before, during, requests, mean_ms, expected):
    minutes = build_minutes([before] * 10 + [during] * 5)
    assert may_be_batch_job(minutes, USUAL, PathTime("/report", requests, requests * mean_ms)) == expected


def test_a_path_that_used_to_be_fast_is_no_report():
    top = PathTime("/search", 100, 200_000)
    assert was_faster(top, [PathTime("/search", 100, 5000)])
    assert not was_faster(top, [PathTime("/", 100, 5000), PathTime("/search", 10, 19_000)])


@pytest.mark.parametrize(
    ("script", "is_slow"),
    [
        ([{8000: 100}] * 60, True),
        ([{8000: 1}] + [IDLE] * 30, True),
        ([{20: 3000}] * 10 + [{8000: 22}], True),
        ([SLOW] * 10 + [FAST], False),
        ([{40: 20, 8000: 2}], False),
        ([{40: 20, 2000: 2}] * 5, True),
        ([{40: 19, 2000: 3}] * 4 + [{40: 22}], True),
        ([{2000: 22}] * 2 + [{40: 22}] * 3, False),
        ([IDLE] * 60, False),
        ([], False),
    ],
)
def test_slow_traffic_needs_neither_usual_times_nor_many_visitors(script, is_slow):
    assert (select_slow_traffic(build_minutes(script)) is not None) == is_slow
