"""Forecast when the store will run out of space, based on samples of its usage.

The growth rate is the Theil-Sen estimate, which is the median slope over all pairs of samples. Unlike least squares, it
is barely affected by the sawtooth pattern of compaction. The older and the newer half of the samples must both grow,
and the slower rate is used, so that one large write does not count as a trend. There is no forecast until the samples
span `SPAN_MIN_S`, which is a few compaction periods.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

SPAN_MIN_S = 1_800.0
SAMPLES_MIN = 10
GROWTH_MIN_BYTES_PER_H = 64 << 10
"""Growth below this rate is treated as noise."""


@dataclass(frozen=True, slots=True)
class SpaceSample:
    at_s: float
    in_use_bytes: int


def forecast_hours(samples: Sequence[SpaceSample], limit_bytes: int) -> float | None:
    """Estimate the number of hours until the etcd database grows to `limit_bytes`.

    Return 0 if the limit has been reached, and None if usage is not growing or there is not enough data.
    """
    if not samples or not limit_bytes:
        return None
    free_bytes = limit_bytes - samples[-1].in_use_bytes
    if free_bytes <= 0:
        return 0.0
    if len(samples) < SAMPLES_MIN or samples[-1].at_s - samples[0].at_s < SPAN_MIN_S:
        return None
    middle = len(samples) // 2
    growth_per_h = 3600 * min(_slope(samples[:middle]), _slope(samples[middle:]))
    return free_bytes / growth_per_h if growth_per_h >= GROWTH_MIN_BYTES_PER_H else None


def _slope(samples: Sequence[SpaceSample]) -> float:
    """Return the median growth rate of the etcd database, in bytes per second."""
    slopes = [
        (later.in_use_bytes - earlier.in_use_bytes) / (later.at_s - earlier.at_s)
        for index, earlier in enumerate(samples)
        for later in samples[index + 1 :]
        if later.at_s > earlier.at_s
    ]
    return median(slopes) if slopes else 0.0
