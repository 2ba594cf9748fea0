"""A workload has one row, however many containers it has."""

from cloudless.core.monitoring.disk_usage.measurements import UNKNOWN_SIZE, Measurement, Usage, merge_measurements


def test_known_sizes_are_added_and_an_unknown_size_stays_visible():
    measurements = [Measurement(Usage.CONTAINER, "shop/web", size) for size in (1, UNKNOWN_SIZE, 2, UNKNOWN_SIZE)]
    assert [merged.size_bytes for merged in merge_measurements(measurements)] == [3, UNKNOWN_SIZE]
