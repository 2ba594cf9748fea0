"""Response times as counts per bucket. Unlike percentiles, the counts of several nodes and minutes can be added."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

BUCKET_BOUNDS_MS = (10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000)
BUCKET_METRICS = (*(f"responses_to_{bound}ms" for bound in BUCKET_BOUNDS_MS), "responses_slower")
"""The series of a route that count its responses per minute. Each response is in exactly one of them."""


def find_bucket(response_ms: float) -> int:
    """Return an index of `BUCKET_METRICS`."""
    return bisect_left(BUCKET_BOUNDS_MS, response_ms)


def estimate_percentile_ms(counts: Sequence[float], share: float) -> float | None:
    """Interpolate within a bucket. Return None without responses, and the last bound for anything slower."""
    remaining = share * sum(counts)
    if remaining <= 0:
        return None
    for lower_ms, upper_ms, count in zip((0, *BUCKET_BOUNDS_MS), BUCKET_BOUNDS_MS, counts, strict=False):
        if remaining <= count:
            return lower_ms + (upper_ms - lower_ms) * remaining / count
        remaining -= count
    return BUCKET_BOUNDS_MS[-1]
