"""The states of a route, and the conditions under which a reported outage changes or ends."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum, auto

from cloudless.core.model.network.service_fault import (
    NO_READY_TASK,
    ServiceFault,
)
from cloudless.core.network.route_health.evidence import (
    Evidence,
    is_suspicious,
    select_pages,
)
from cloudless.core.network.route_health.traffic import (
    SUCCESSES,
    is_failure,
)

_REJECTED = (401, 403, 405, 413, 429)
"""These requests are rejected before the page runs, so they do not show that it works again."""
RECOVERY_S = 15.0
UNUSED_PAGES_S = 600.0
"""If nobody requests the failed pages for this long, the successes of other pages clear the fault."""
UNUSED_ROUTE_S = 86_400.0
"""A fault that probes cannot confirm expires after this time, because the node may no longer receive any traffic."""
UPDATE_PERIOD_S = 60.0
"""The minimum time between changes to the details of a fault."""


class RouteState(Enum):
    """A route usually passes through these states in order. Its fault is reported in the last two."""

    HEALTHY = auto()
    SUSPECTED = auto()
    """Probes fail, but no rule has confirmed an outage. An outage that only visits reveal skips this state."""
    FAILING = auto()
    RECOVERING = auto()
    """There is evidence of a fix. The outage ends `RECOVERY_S` after its last failure."""


@dataclass(slots=True)
class Outage:
    """A reported fault and the evidence that clears it, which is `successes_min` successful requests for `pages`.

    Probes count as such requests if `is_probed` is true. `task_ids` are the route's tasks at the last failure.
    """

    fault: ServiceFault
    pages: tuple[str, ...] = ()
    task_ids: tuple[str, ...] = ()
    successes_min: int = 1
    is_probed: bool = False


class OutageTracker:
    """Follows one outage from its first report to its end."""

    def __init__(self, outage: Outage, now_s: float) -> None:
        self.outage = outage
        self._updated_at_s = now_s
        self._failed_at_s = now_s
        self._successes = 0

    def update_details(self, outage: Outage, now_s: float) -> None:
        fault = replace(outage.fault, since_ms=self.outage.fault.since_ms)
        if fault != self.outage.fault and now_s - self._updated_at_s >= UPDATE_PERIOD_S:
            self.outage = replace(outage, fault=fault)
            self._updated_at_s = now_s

    def delay_recovery(self, now_s: float) -> None:
        self._failed_at_s = now_s

    def record_failure(self, now_s: float) -> None:
        self._failed_at_s = now_s
        self._successes = 0

    def record_passed_probes(self) -> None:
        if self.outage.is_probed:
            self._successes += 1

    def record_visits(self, evidence: Evidence) -> None:
        relevant = select_pages(evidence.responses, self.outage.pages)
        if is_suspicious(relevant):
            self.record_failure(evidence.now_s)
            self.outage.task_ids = evidence.tasks.ids
            return
        for (_, status), count in relevant.items():
            if not is_failure(status) and status not in _REJECTED:
                self._successes += count
        if evidence.now_s - self._failed_at_s >= UNUSED_PAGES_S:
            visits = evidence.responses.items()
            self._successes += sum(count for (page, status), count in visits if page and status in SUCCESSES)

    def get_state(self, evidence: Evidence) -> RouteState:
        if not evidence.tasks.ids:
            return RouteState.FAILING
        if self.outage.fault.reason == NO_READY_TASK:
            return RouteState.HEALTHY
        since_failure_s = evidence.now_s - self._failed_at_s
        is_replaced = not self.outage.is_probed and set(self.outage.task_ids).isdisjoint(evidence.tasks.ids)
        is_fixed = is_replaced or self._successes >= self.outage.successes_min or since_failure_s >= UNUSED_ROUTE_S
        if not is_fixed:
            return RouteState.FAILING
        return RouteState.RECOVERING if since_failure_s < RECOVERY_S else RouteState.HEALTHY
