"""The two formats of the file with the usage history."""

import pytest

from cloudless.agent.usage_history.history_file import FILE_NAME, load_history, save_history
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.route_traffic import ROUTE_METRICS
from cloudless.core.monitoring.usage_history.series import CPU, ERRORS, REQUESTS, SeriesKey
from cloudless.core.monitoring.usage_history.shortages import IO_PRESSURE
from cloudless.rpc.v1.agent_usage_pb2 import SavedUsageHistory


@pytest.fixture
def history():
    history = UsageHistory()
    route = {SeriesKey("shop/web", "shop.test", metric): 0 for metric in ROUTE_METRICS}
    for minute in range(100):
        history.record(minute, route | {SeriesKey("shop/web", "", metric): minute / 7 for metric in (CPU, IO_PRESSURE)})
    return history


@pytest.mark.parametrize(("is_packed", "metrics"), [(False, {CPU, REQUESTS, ERRORS}), (True, {CPU, *ROUTE_METRICS})])
def test_a_saved_history_keeps_its_values_but_no_shortages(history, tmp_path, is_packed, metrics):
    save_history(tmp_path, history, is_packed=is_packed)
    loaded = load_history(tmp_path).series
    assert {key.metric for key in loaded} == metrics
    for key, series in loaded.items():
        assert (series.last_minute, series.hour, series.day) == (99, history.series[key].hour, history.series[key].day)


def test_the_buckets_of_an_idle_route_need_less_space_than_the_earlier_format(history, tmp_path):
    save_history(tmp_path, history, is_packed=False)
    earlier = (tmp_path / FILE_NAME).read_bytes()
    assert {(len(saved.hour), saved.packed) for saved in SavedUsageHistory.FromString(earlier).series} == {(62, b"")}
    save_history(tmp_path, history, is_packed=True)
    assert (tmp_path / FILE_NAME).stat().st_size < len(earlier)


def test_a_damaged_series_starts_an_empty_history(tmp_path):
    saved = SavedUsageHistory(series=[{"metric": CPU, "hour": [1]}, {"metric": REQUESTS, "packed": b"damaged"}])
    (tmp_path / FILE_NAME).write_bytes(saved.SerializeToString())
    assert not load_history(tmp_path).series
