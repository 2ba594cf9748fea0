"""All time series of one node, within a fixed memory budget."""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.monitoring.usage_history.series import ABSENT, DAY, Series, SeriesKey
from cloudless.core.tasks.resource_usage import UNKNOWN

SERIES_MAX = 3000
"""A series takes less than 2 kB, which limits the history to 6 MB. Each workload and each route has two series."""


class UsageHistory:
    """When the history is full, a new series replaces the series that has been inactive for the longest time.

    If all series are active, the new series is not recorded, and its owner is listed in `omitted_owners`.
    """

    def __init__(self, series_max: int = SERIES_MAX) -> None:
        self.series: dict[SeriesKey, Series] = {}
        self.omitted_owners: set[str] = set()
        self._series_max = series_max

    def record(self, minute: int, values: Mapping[SeriesKey, float]) -> None:
        """Record the values of all workloads and routes that are on the node in this minute."""
        is_first_sample = not self.series
        for key, series in self.series.items():
            series.record(minute, values.get(key, ABSENT))
        new_keys = [key for key in values if key not in self.series]
        self._evict_inactive(values, self._series_max - len(new_keys))
        free = max(0, self._series_max - len(self.series))
        for key in new_keys[:free]:
            self.series[key] = Series(minute)
            if is_first_sample:  # the earlier minutes of this step must not count as zero
                self.series[key].record(minute - minute % DAY.step_minutes, UNKNOWN)
            self.series[key].record(minute, values[key])
        self.omitted_owners = {key.owner for key in new_keys[free:]}

    def _evict_inactive(self, active: Mapping[SeriesKey, float], size_max: int) -> None:
        ages = [(series.count_absent_steps(), key) for key, series in self.series.items() if key not in active]
        for age, key in sorted(ages, reverse=True):
            if age >= DAY.steps or len(self.series) > size_max:
                del self.series[key]
