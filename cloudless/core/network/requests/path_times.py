"""Add up the response times of paths in bounded memory, to find the paths with the most total time."""

from __future__ import annotations

import heapq
import re
from typing import NamedTuple

PATHS_MAX = 4000
"""When there are more paths, the half with the least time is discarded. Totals are therefore lower bounds."""
_NUMERIC_SEGMENT = re.compile(r"(?<=/)[0-9]+(?=[/.]|$)")


class PathTime(NamedTuple):
    path: str
    requests: int
    total_ms: float


class PathTimes:
    """Paths that differ only in numeric IDs count as one path, such as /orders/:id."""

    def __init__(self) -> None:
        self._totals: dict[str, PathTime] = {}

    def add(self, path: str, requests: int, total_ms: float) -> None:
        path = _NUMERIC_SEGMENT.sub(":id", path)
        if existing := self._totals.get(path):
            requests += existing.requests
            total_ms += existing.total_ms
        self._totals[path] = PathTime(path, requests, total_ms)
        if len(self._totals) > PATHS_MAX:
            self._totals = {total.path: total for total in self.list_largest(PATHS_MAX // 2)}

    def list_largest(self, count: int) -> list[PathTime]:
        return heapq.nsmallest(count, self._totals.values(), key=lambda total: (-total.total_ms, total.path))
