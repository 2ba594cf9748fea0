"""The time series and their memory budget."""

import tracemalloc

from cloudless.core.monitoring.usage_history.history import SERIES_MAX, UsageHistory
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
    history = UsageHistory(series_max=3)
    for minute, owners in ((0, "abc"), (1, "bc"), (10, "cd")):
        history.record(minute, build_values(*owners))
    assert history.series.keys() == build_values(*"bcd").keys()
    history.record(11, build_values(*"ebcd"))
    assert (history.series.keys(), history.omitted_owners) == (build_values(*"bcd").keys(), {"e"})
    history.record(12, {})
    history.record(1460, {})
    assert not history.series


def test_a_full_history_fits_its_documented_budget():
    history = UsageHistory()
    tracemalloc.start()
    try:
        history.record(0, build_values(*(f"production/service-{number}" for number in range(SERIES_MAX + 10))))
        used_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert len(history.series) == SERIES_MAX
    assert used_bytes < 6 << 20


def test_a_range_that_ends_before_the_newest_value_has_no_gap_at_its_start():
    series = Series(0)
    for minute in range(1501):
        series.record(minute, 7)
    assert list(series.read(HOUR, 1498)) == [7] * 60
    assert list(series.read(DAY, 1498)) == [7] * 288


def test_a_saved_series_without_spare_steps_keeps_its_values():
    assert list(Series(100, hour=range(60)).read(HOUR, 100)) == list(range(60))
