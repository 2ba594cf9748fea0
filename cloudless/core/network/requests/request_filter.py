"""Select logged requests. Coordinators validate a filter, and agents apply it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from cloudless.core.network.requests.logged_request import LoggedRequest

PAGE_SIZE = 100
PAGE_SIZE_MAX = 2000
ID_PREFIX_MIN = 8
_STATUS_PATTERN = re.compile(r"[1-5](?:[0-9]{2}|xx)")
_ID_PREFIX = re.compile(rf"[0-9a-f-]{{{ID_PREFIX_MIN},36}}")


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestFilter:
    """The conditions that a request must meet. An empty or zero value sets no condition, except in `scopes`.

    Each key of `scopes` is NAMESPACE/WORKLOAD, NAMESPACE, or "" for all namespaces. Its value is the time from which
    the requests of that scope are visible. `until_ms` is exclusive. `unlogged_routes` has the owner and the name of
    each route that has turned its log off.
    """

    scopes: Mapping[str, int]
    unlogged_routes: frozenset[tuple[str, str]] = frozenset()
    route: str = ""
    since_ms: int = 0
    until_ms: int = 0
    statuses: tuple[str, ...] = ()
    slower_than_ms: float = 0.0
    id: str = ""

    def matches(self, request: LoggedRequest) -> bool:
        return (
            self.route in ("", request.route)
            and (not self.statuses or self._matches_status(request.status))
            and (not self.slower_than_ms or request.duration_ms > self.slower_than_ms)
            and request.id.startswith(self.id)
            and self._overlaps(request.time_ms, request.time_ms)
            and self._is_visible(request)
            and (request.owner, request.route) not in self.unlogged_routes
        )

    def covers(self, namespace: str, first_ms: int, last_ms: int) -> bool:
        """Return whether a request of the namespace can match if it ended in this time range."""
        starts_ms = (start_ms for scope, start_ms in self.scopes.items() if get_namespace(scope) in ("", namespace))
        return self._overlaps(first_ms, last_ms) and any(start_ms <= last_ms for start_ms in starts_ms)

    def _matches_status(self, status: int) -> bool:
        return str(status) in self.statuses or f"{status // 100}xx" in self.statuses

    def _overlaps(self, first_ms: int, last_ms: int) -> bool:
        return last_ms >= self.since_ms and (not self.until_ms or first_ms < self.until_ms)

    def _is_visible(self, request: LoggedRequest) -> bool:
        for scope in (request.owner, get_namespace(request.owner), ""):
            if scope in self.scopes:
                return request.time_ms >= self.scopes[scope]
        return False


def get_namespace(owner: str) -> str:
    return owner.partition("/")[0]


def is_status_pattern(text: str) -> bool:
    """Return whether the text is a status code such as 404, or a class such as 5xx."""
    return bool(_STATUS_PATTERN.fullmatch(text.lower()))


def is_id_prefix(text: str) -> bool:
    return bool(_ID_PREFIX.fullmatch(text.lower()))
