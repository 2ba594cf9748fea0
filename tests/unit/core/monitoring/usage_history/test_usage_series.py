"""The time series and their memory budget."""

import random
import tracemalloc
import zlib

import pytest

from cloudless.core.monitoring.usage_history.history import HISTORY_BYTES_MAX, UsageHistory
from cloudless.core.monitoring.usage_history.route_traffic import ROUTE_METRICS
from cloudless.core.monitoring.usage_history.series import ABSENT, CPU, DAY, HOUR, Series, SeriesKey, sum_series
from cloudless.core.tasks.resource_usage import UNKNOWN


def build_series(*values):
    series = Series(0)
    for minute, value in enumerate(values):
        series.record(minute, value)
    return series


def build_values(*owners):
    return {SeriesKey(owner, "", CPU): 1 for owner in owners}


def test_a_series_keeps_an_hour_of_minutes_and_a_day_of_averages():
    series = build_series(*range(2000))
    assert list(series.read(HOUR, 1999)) == list(range(1940, 2000))
    assert list(series.read(DAY, 1999)) == list(range(562, 2000, 5))


def test_minutes_without_a_sample_are_unknown_and_do_not_lower_the_average():
    series = build_series(10)
    series.record(3, 20)
    assert list(series.read(HOUR, 4)[-6:]) == [ABSENT, 10, UNKNOWN, UNKNOWN, 20, UNKNOWN]
    assert list(series.read(DAY, 5)[-2:]) == [15, UNKNOWN]


def test_the_time_before_the_first_sample_does_not_lower_the_average():
    history = UsageHistory()
    history.record(4, build_values("a"))
    assert history.series["a", "", CPU].day[-1] == 1


def test_a_task_that_moves_is_counted_once():
    nodes = build_series(100, 100, ABSENT, ABSENT, ABSENT), build_series(ABSENT, ABSENT, 100, 100, 100)
    assert sum_series([series.read(DAY, 4)[-1:] for series in nodes]) == ([100], [])


def test_a_sum_distinguishes_zero_gaps_and_incomplete_values():
    assert sum_series([[0, 1, 1, UNKNOWN, ABSENT], [ABSENT, 2, UNKNOWN, ABSENT, ABSENT]]) == ([0, 3, 1, -1, -1], [2])


def test_recording_continues_after_the_clock_jumps():
    series = build_series(1, 2, 3)
    series.record(1, 7)
    assert list(series.hour[-2:]) == [1, 7]
    for minute in (10**9, 5):
        series.record(minute, 8)
        assert (series.read(HOUR, minute)[-1], len(series.hour), len(series.day)) == (8, 62, 290)


def test_a_full_history_evicts_only_inactive_series_oldest_first():
    history = UsageHistory(bytes_max=1100)
    for minute, owners in ((0, "abc"), (1, "bc"), (10, "cd")):
        history.record(minute, build_values(*owners))
    assert history.series.keys() == build_values(*"bcd").keys()
    history.record(11, build_values(*"ebcd"))
    assert (history.series.keys(), history.omitted) == (build_values(*"bcd").keys(), {("e", "", CPU)})
    history.record(12, {})
    history.record(1460, {})
    assert not history.series


def test_a_full_history_drops_response_times_before_the_basic_metrics():
    history = UsageHistory(bytes_max=1100)
    route = {SeriesKey("a", "a.test", metric): 1 for metric in ROUTE_METRICS}
    history.record(0, route)
    history.record(1, route | build_values("b"))
    assert [key.metric for key in history.series] == [*ROUTE_METRICS[:2], CPU]


def build_routes(count):
    routes = [(f"production/service-{number}", f"service-{number}.example.com") for number in range(count)]
    return {SeriesKey(*route, metric): 0 for route in routes for metric in ROUTE_METRICS}


@pytest.mark.extended
@pytest.mark.parametrize("is_busy", [False, True])
def test_1500_routes_fit_the_documented_budget(is_busy):
    history, generator = UsageHistory(), random.Random(1)
    noise = [generator.random() for _ in range(290)] if is_busy else []
    tracemalloc.start()
    try:
        values = build_routes(1500)
        history.series = {key: Series(0, noise, noise) for key in values}
        history.record(1, {key: number * is_busy for number, key in enumerate(values)})
        del values
        omitted_metrics = {key.metric for key in history.omitted}
        history.omitted.clear()
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert omitted_metrics == (set(ROUTE_METRICS[2:]) if is_busy else set())
    assert used_bytes < HISTORY_BYTES_MAX * 1.1


@pytest.mark.parametrize("packed", [b"x", zlib.compress(bytes(8)), zlib.compress(bytes(9999)), Series(0).packed[:-1]])
def test_damaged_packed_values_are_rejected(packed):
    with pytest.raises(ValueError, match="a series"):
        Series.from_packed(0, packed)


def test_a_range_that_ends_before_the_newest_value_has_no_gap_at_its_start():
    series = Series(0)
    for minute in range(1501):
        series.record(minute, 7)
    assert list(series.read(HOUR, 1498)) == [7] * 60
    assert list(series.read(DAY, 1498)) == [7] * 288


def test_a_saved_series_without_spare_steps_keeps_its_values():
    assert list(Series(100, hour=range(60)).read(HOUR, 100)) == list(range(60))
