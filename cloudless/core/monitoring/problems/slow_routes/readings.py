"""Compare the agents' readings during a slow period with those before it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from statistics import fmean, median
from typing import NamedTuple

from cloudless.core.monitoring.problems.slow_routes.responses import Responses
from cloudless.core.monitoring.problems.slow_routes.slow_period import SlowPeriod
from cloudless.core.monitoring.usage_history.series import ABSENT, CPU, MEMORY, MINUTE_MS, NODE, SeriesKey
from cloudless.core.monitoring.usage_history.shortages import CPU_PRESSURE, SHORTAGE_METRICS
from cloudless.core.tasks.resource_usage import UNKNOWN

READING_METRICS = (CPU, MEMORY, *sorted(SHORTAGE_METRICS))
RISE_SHARE_MIN = 0.25
"""A smaller part of a value is a fluctuation."""


class NodeSeries(NamedTuple):
    """The series of each node, with one value per minute from `start_ms` on."""

    start_ms: int
    nodes: Mapping[str, Mapping[SeriesKey, Sequence[float]]]


class Reading(NamedTuple):
    """Each value is UNKNOWN if it was not measured."""

    value: float = UNKNOWN
    before: float = UNKNOWN

    @property
    def is_known(self) -> bool:
        return self.value != UNKNOWN

    @property
    def rise(self) -> float:
        """The whole value if there is nothing to compare it with."""
        return self.value - max(0.0, self.before)

    def has_risen(self, rise_min: float) -> bool:
        return self.before != UNKNOWN and self.rise >= max(rise_min, RISE_SHARE_MIN * self.value)

    def is_steady(self, rise_min: float) -> bool:
        return self.before != UNKNOWN and not self.has_risen(rise_min)


class Readings:
    def __init__(self, series: NodeSeries, period: SlowPeriod) -> None:
        self._series = series
        self.period = period

    def list_owners(self, node_id: str) -> list[str]:
        return sorted({key.owner for key in self._series.nodes.get(node_id, ()) if key.owner})

    def read(self, node_id: str, owner: str, metric: str) -> Reading:
        """A workload that was not on the node before the slowdown used nothing there.

        The shortage series are also ABSENT before a restart of the agent, but then the host's series are too.
        """
        series = self._series.nodes.get(node_id, {})
        values = series.get(SeriesKey(owner, "", metric), ())
        host = series.get(SeriesKey(NODE, "", CPU_PRESSURE), ())
        during = [values[index] for index in self._list_indexes(self.period.minutes, values) if values[index] >= 0]
        before = [
            max(0.0, values[index])
            for index in self._list_indexes(self.period.baseline, values)
            if values[index] >= 0 or (owner and values[index] == ABSENT and host and host[index] != ABSENT)
        ]
        return Reading(fmean(during) if during else UNKNOWN, median(before) if before else UNKNOWN)

    def is_unsupported(self, node_id: str, owner: str, metric: str) -> bool:
        """Return whether the agent measured the workload's CPU usage, but never got this reading with it."""
        series = self._series.nodes.get(node_id, {})
        usages, values = (series.get(SeriesKey(owner, "", name), ()) for name in (CPU, metric))
        indexes = self._list_indexes(self.period.minutes, values) if usages else []
        has_failed = any(usages[index] >= 0 and values[index] == UNKNOWN for index in indexes)
        return has_failed and not self.read(node_id, owner, metric).is_known

    def _list_indexes(self, minutes: Sequence[Responses], values: Sequence[float]) -> list[int]:
        indexes = ((minute.start_ms - self._series.start_ms) // MINUTE_MS for minute in minutes)
        return [index for index in indexes if 0 <= index < len(values)]
