"""The file with the usage history."""

import pytest

from cloudless.agent.usage_history.history_file import FILE_NAME, load_history, save_history
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.route_traffic import ROUTE_METRICS
from cloudless.core.monitoring.usage_history.series import CPU, REQUESTS, SeriesKey
from cloudless.core.monitoring.usage_history.shortages import IO_PRESSURE
from cloudless.rpc.v1.agent_usage_pb2 import SavedUsageHistory


@pytest.fixture
def history():
    history = UsageHistory()
    route = {SeriesKey("shop/web", "shop.test", metric): 0 for metric in ROUTE_METRICS}
    for minute in range(100):
        history.record(minute, route | {SeriesKey("shop/web", "", metric): minute / 7 for metric in (CPU, IO_PRESSURE)})
    return history


def test_a_saved_history_keeps_its_values_but_no_shortages(history, tmp_path):
    save_history(tmp_path, history)
    loaded = load_history(tmp_path).series
    assert {key.metric for key in loaded} == {CPU, *ROUTE_METRICS}
    for key, series in loaded.items():
        assert (series.last_minute, series.hour, series.day) == (99, history.series[key].hour, history.series[key].day)


def test_a_series_with_plain_values_is_loaded(history, tmp_path):
    key = SeriesKey("shop/web", "", CPU)
    series = history.series[key]
    saved = SavedUsageHistory()
    saved.series.add(**key._asdict(), last_minute=99, hour=series.hour, day=series.day)
    (tmp_path / FILE_NAME).write_bytes(saved.SerializeToString())
    loaded = load_history(tmp_path).series[key]
    assert (loaded.last_minute, loaded.hour, loaded.day) == (99, series.hour, series.day)


def test_a_damaged_series_starts_an_empty_history(tmp_path):
    saved = SavedUsageHistory(series=[{"metric": CPU, "hour": [1]}, {"metric": REQUESTS, "packed": b"damaged"}])
    (tmp_path / FILE_NAME).write_bytes(saved.SerializeToString())
    assert not load_history(tmp_path).series
