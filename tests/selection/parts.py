"""Divide the system tests into parts that take about the same time."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from tests.selection.suites import Suite, estimate_elapsed_s


def split_into_parts(suites: Iterable[Suite], recorded: Mapping[str, float], count: int) -> list[list[Suite]]:
    """Assign each suite to exactly one part. The longest remaining suite goes to the shortest part."""
    parts: list[list[Suite]] = [[] for _ in range(count)]
    elapsed_s = [0.0] * count
    estimates = [(estimate_elapsed_s(str(suite), recorded), suite) for suite in suites]
    for suite_s, suite in sorted(estimates, reverse=True):
        shortest = elapsed_s.index(min(elapsed_s))
        parts[shortest].append(suite)
        elapsed_s[shortest] += suite_s
    return parts
