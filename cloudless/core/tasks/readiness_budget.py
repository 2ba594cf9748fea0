"""Decide when a failing readiness probe has used up its start period and its retries.

A starting task is checked more often than Docker would check it, so the budget is a time instead of a count. It never
ends before Docker would report the container as unhealthy.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from cloudless.core.model import Probe, Route
from cloudless.core.model.service import resolve_hold_timeout_s

WRONG_PORT_S = 60.0
"""How long a task may listen only on other ports or addresses than a required port."""
CLOSED_PORT_S = 300.0
"""How long a task may listen on no port at all, or report that it is still starting."""
PAGE_ERROR_S = 60.0
"""How long a required page may return an application error."""
STARTING_PAGE_HOLD_S = 30.0
"""How long an awaited page that is still starting keeps visitors away, unless its route holds requests for longer."""
PAGE_ERROR_HOLD_S = 5.0
"""The same limit for a page that returns an application error."""
_STARTING_STATUSES = (0, 502, 503, 504)
"""A web server in the container returns 502 or 504 while the application behind it starts. 0 is no response."""


@dataclass(slots=True)
class ReadinessBudget:
    """The failures of one readiness probe in one attempt.

    The `record_*_failure` methods return `TaskObserved.readiness_failure`, which is "" while budget remains.
    `elapsed_s` is the time since the previous check, or 0 if the task could not run or be checked in that time.
    """

    probe: Probe
    has_passed: bool = False
    _failures: int = 0
    _starting_s: float = 0.0
    _closed_s: float = 0.0
    _elsewhere_s: float = 0.0
    _page_error_s: float = 0.0

    def record_success(self, *, has_passed: bool) -> None:
        self.has_passed = self.has_passed or has_passed
        self._failures, self._closed_s, self._elsewhere_s = 0, 0.0, 0.0

    def record_check_failure(self, message: str, elapsed_s: float, duration_s: float) -> str:
        """Record a failed check that took `duration_s`."""
        self._failures += 1
        probe = self.probe
        self._starting_s += elapsed_s
        # Docker's interval starts at the end of the previous check.
        allowed_s = probe.start_period_s + probe.failure_threshold * (probe.period_s + duration_s)
        is_exhausted = self._failures >= probe.failure_threshold and (self.has_passed or self._starting_s >= allowed_s)
        return f"the health check keeps failing: {message}" if is_exhausted else ""

    def record_page_failure(self, message: str, elapsed_s: float, status: int) -> str:
        self._starting_s += elapsed_s
        self._page_error_s = 0.0 if status in _STARTING_STATUSES else self._page_error_s + elapsed_s
        is_exhausted = self._starting_s >= CLOSED_PORT_S or self._page_error_s >= PAGE_ERROR_S
        return message if is_exhausted and self._starting_s >= self.probe.start_period_s else ""

    def record_port_failure(self, message: str, elapsed_s: float, *, listens_elsewhere: bool) -> str:
        self._starting_s += elapsed_s
        self._failures = 0  # ports are checked only after the health check has succeeded
        self._closed_s += elapsed_s
        self._elsewhere_s = self._elsewhere_s + elapsed_s if listens_elsewhere else 0.0
        is_exhausted = self._closed_s >= CLOSED_PORT_S or self._elsewhere_s >= WRONG_PORT_S
        return message if is_exhausted and self._starting_s >= self.probe.start_period_s else ""


@dataclass(slots=True)
class PageWait:
    """The failures of the awaited home pages in one attempt. Unlike a required page, they delay readiness briefly."""

    _failing_s: float = 0.0
    _error_s: float = 0.0
    _checked_s: float | None = None

    def record_failure(self, status: int, started_s: float, now_s: float) -> None:
        """Record a failed request that ran from `started_s` to `now_s`."""
        elapsed_s = now_s - (started_s if self._checked_s is None else self._checked_s)
        self._checked_s = now_s
        self._failing_s += elapsed_s
        self._error_s = 0.0 if status in _STARTING_STATUSES else self._error_s + elapsed_s

    def delays_readiness(self, routes: Iterable[Route]) -> bool:
        hold_s = max(STARTING_PAGE_HOLD_S, *(resolve_hold_timeout_s(route.hold_timeout_s) for route in routes))
        return self._failing_s < hold_s and self._error_s < PAGE_ERROR_HOLD_S

    def is_overdue(self, start_period_s: float) -> bool:
        is_exhausted = self._failing_s >= CLOSED_PORT_S or self._error_s >= PAGE_ERROR_S
        return is_exhausted and self._failing_s >= start_period_s
