"""A time series of fixed size, with one value per minute for an hour and one value per five minutes for a day.

A value is a measurement, UNKNOWN or ABSENT. The two markers differ when the series of several nodes are added: a sum is
complete without a node on which the workload was ABSENT, but not without a node whose value is UNKNOWN.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from cloudless.core.tasks.resource_usage import UNKNOWN

MINUTE_MS = 60_000
RESPONSE_SERIES_MAX = 144
"""The size limit of an agent's response. It is enough for 8 workloads and 64 routes."""
ABSENT = -2
"""The node did not run the workload or serve the route."""
NODE = ""
"""The owner of the series that describe the whole host."""

CPU = "cpu_millicores"
MEMORY = "memory_bytes"
REQUESTS = "requests_per_minute"
ERRORS = "errors_per_minute"


class SeriesKey(NamedTuple):
    """`owner` is NAMESPACE/WORKLOAD or NODE. `route` is empty for CPU and memory."""

    owner: str
    route: str
    metric: str


@dataclass(frozen=True, slots=True)
class Resolution:
    step_minutes: int
    steps: int

    def list_steps(self, last_minute: int) -> range:
        """Return the numbers of the steps up to `last_minute`. Steps and minutes are counted from the Unix epoch."""
        end = last_minute // self.step_minutes + 1
        return range(end - self.steps, end)


HOUR = Resolution(step_minutes=1, steps=60)
DAY = Resolution(step_minutes=5, steps=288)
_SPARE_STEPS = 2
"""A requested range ends shortly before the newest value, so a series keeps a little more than an hour and a day."""


class Series:
    """The values of one metric on one node. `hour` and `day` both end at `last_minute`."""

    __slots__ = ("day", "hour", "last_minute")

    def __init__(self, last_minute: int, hour: Sequence[float] = (), day: Sequence[float] = ()) -> None:
        self.last_minute = last_minute
        self.hour = _fit(hour, HOUR)
        self.day = _fit(day, DAY)

    def record(self, minute: int, value: float) -> None:
        """Set the newest value. If the clock was set back, the values after `minute` are discarded."""
        self.hour, self.day = self._shift(HOUR, minute), self._shift(DAY, minute)
        self.last_minute = minute
        self.hour[-1] = value
        self.day[-1] = _average(self.hour[-1 - minute % DAY.step_minutes :])

    def read(self, resolution: Resolution, last_minute: int) -> array[float]:
        """Return a copy of the values that ends at `last_minute`."""
        return self._shift(resolution, last_minute)[_SPARE_STEPS:]

    def _shift(self, resolution: Resolution, last_minute: int) -> array[float]:
        values = self.day if resolution == DAY else self.hour
        shift = last_minute // resolution.step_minutes - self.last_minute // resolution.step_minutes
        if shift < 0:
            return array("f", [ABSENT]) * min(-shift, len(values)) + values[:shift]
        # Tasks keep running while the agent is down, so an active series has a gap instead of an end.
        unrecorded = ABSENT if self.hour[-1] == ABSENT else UNKNOWN
        return values[shift:] + array("f", [unrecorded]) * min(shift, len(values))

    def count_absent_steps(self) -> int:
        """Return the number of five-minute steps since the workload or route left this node."""
        return next((age for age, value in enumerate(reversed(self.day)) if value != ABSENT), DAY.steps)


def _fit(values: Sequence[float], resolution: Resolution) -> array[float]:
    size = resolution.steps + _SPARE_STEPS
    return array("f", [*[ABSENT] * size, *values][-size:])


def _average(values: Sequence[float]) -> float:
    """ABSENT minutes count as zero, so that a task that moves within a step is not counted on both nodes."""
    if measured := [value for value in values if value >= 0]:
        return sum(measured) / (len(measured) + values.count(ABSENT))
    return UNKNOWN if UNKNOWN in values else ABSENT


def sum_series(values_by_node: Sequence[Sequence[float]]) -> tuple[list[float], list[int]]:
    """Return the sum for each step, and the indexes of the sums that lack the measurement of a node."""
    sums: list[float] = []
    partial_indexes = []
    for index, values in enumerate(zip(*values_by_node, strict=True)):
        measured = [value for value in values if 0 <= value < float("inf")]
        sums.append(round(sum(measured), 2) if measured else UNKNOWN)
        if measured and UNKNOWN in values:
            partial_indexes.append(index)
    return sums, partial_indexes
