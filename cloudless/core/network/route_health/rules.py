"""The rules of the route detector. In each table, the first rule that applies decides.

- `PROBE_TRIGGERS`: do the latest responses call for a probe?
- `IMPACT_RULES`: does a failed probe affect visitors? An application may reject only the probe, or have no home page.
- `OUTAGE_RULES`: is there an outage, and which?
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from typing import NamedTuple

from cloudless.core.model.network.service_fault import (
    APPLICATION_ERROR,
    FAULT_TASKS_MAX,
    LOCAL_REDIRECT,
    MISSING_CONTENT,
    NO_READY_TASK,
    REDIRECT_LOOP,
    REFUSED,
    TIMEOUT,
    UNREACHABLE,
)
from cloudless.core.network.route_health.evidence import (
    CLIENT_ERRORS,
    LOG_DELAY_S,
    Evidence,
    ProbeResult,
    is_suspicious,
    select_pages,
)
from cloudless.core.network.route_health.outage import Outage, RouteState
from cloudless.core.network.route_health.page_defects import PAGE_DEFECTS
from cloudless.core.network.route_health.traffic import (
    ABANDONED,
    REPEATS_MIN,
    SUCCESSES,
    SUSTAINED_S,
    WINDOW_S,
    is_failure,
)

TOO_MANY_REQUESTS = 429
ROUTINE_PROBE_PAUSE_S = 45.0
NO_TASK_S = 60.0
INTERMITTENT_SUCCESSES_MIN = 10


def needs_probe(evidence: Evidence) -> bool:
    return any(trigger(evidence) for trigger in PROBE_TRIGGERS)


def _is_routine_probe_due(evidence: Evidence) -> bool:
    is_visited = any(status in SUCCESSES for _, status in select_pages(evidence.responses, evidence.home))
    return is_visited and evidence.now_s - evidence.probes.finished_at_s >= ROUTINE_PROBE_PAUSE_S


def _is_home_page_rejected(evidence: Evidence) -> bool:
    is_rejected = any(status in CLIENT_ERRORS for _, status in select_pages(evidence.responses, evidence.home))
    return is_rejected and evidence.probes.expects_home_page


def _is_home_page_failing(evidence: Evidence) -> bool:
    return is_suspicious(select_pages(evidence.responses, evidence.home))


def _are_requests_failing(evidence: Evidence) -> bool:
    """Static assets count only if no page was requested."""
    pages = {(page, status): count for (page, status), count in evidence.responses.items() if page}
    return is_suspicious(pages or evidence.responses)


def _has_redirect_burst(evidence: Evidence) -> bool:
    return evidence.redirects.is_burst


PROBE_TRIGGERS: tuple[Callable[[Evidence], bool], ...] = (
    _is_routine_probe_due,
    _is_home_page_rejected,
    _is_home_page_failing,
    _are_requests_failing,
    _has_redirect_burst,
)


@dataclass(frozen=True, slots=True)
class FailedProbe:
    """`since_s` is the time of the task's first failed probe. `is_reported` means that probes track an outage."""

    result: ProbeResult
    since_s: float
    evidence: Evidence
    has_working_replica: bool
    is_reported: bool


class ImpactRule(NamedTuple):
    name: str
    applies: Callable[[FailedProbe], bool]
    affects_visitors: Callable[[FailedProbe], bool]


def affects_visitors(probe: FailedProbe) -> bool:
    """A failure to which no rule applies affects visitors."""
    for rule in IMPACT_RULES:
        if rule.applies(probe):
            return rule.affects_visitors(probe)
    return True


def _is_throttled(probe: FailedProbe) -> bool:
    is_rate_limit = probe.result.reason == MISSING_CONTENT and probe.result.status == TOO_MANY_REQUESTS
    return is_rate_limit and probe.evidence.traffic.is_mostly_rejected(probe.since_s)


def _is_page_served_to_visitors(probe: FailedProbe) -> bool:
    pages = [probe.result.redirected_to] if probe.result.redirected_to else probe.evidence.home
    return probe.evidence.traffic.has_succeeded(pages, probe.since_s)


def _always(_: FailedProbe) -> bool:
    return True


def _never(_: FailedProbe) -> bool:
    return False


IMPACT_RULES: tuple[ImpactRule, ...] = (
    ImpactRule("another replica passes", lambda probe: probe.has_working_replica, _always),
    ImpactRule("no connection", lambda probe: probe.result.reason in (REFUSED, UNREACHABLE), _always),
    ImpactRule("broken page", lambda probe: probe.result.reason in PAGE_DEFECTS, _always),
    ImpactRule(
        "redirect loop",
        lambda probe: probe.result.reason == REDIRECT_LOOP,
        lambda probe: probe.evidence.redirects.are_visitors_looping,
    ),
    ImpactRule(
        "redirect to localhost",
        lambda probe: probe.result.reason == LOCAL_REDIRECT,
        lambda probe: probe.evidence.redirects.is_home_redirecting,
    ),
    ImpactRule("rate limit for most visitors", _is_throttled, _always),
    ImpactRule(
        "missing home page",
        lambda probe: probe.result.reason == MISSING_CONTENT,
        lambda probe: not probe.evidence.traffic.has_any_success(probe.since_s + LOG_DELAY_S),
    ),
    ImpactRule("visitors get the page", _is_page_served_to_visitors, _never),
    ImpactRule("an earlier probe passed", lambda probe: probe.evidence.probes.has_passed, _always),
    ImpactRule(
        "the last visitor got the home page",
        lambda probe: probe.evidence.traffic.has_served_home_since_last_failure(),
        lambda probe: probe.is_reported,
    ),
    ImpactRule("API without a home page", lambda probe: probe.evidence.traffic.works_without_home_page(), _never),
)


class OutageRule(NamedTuple):
    """A rule applies if the route is in one of `states` and `find` returns an outage."""

    find: Callable[[Evidence], Outage | None]
    states: Collection[RouteState] = tuple(RouteState)


def find_outage(evidence: Evidence, state: RouteState) -> Outage | None:
    outages = (rule.find(evidence) for rule in OUTAGE_RULES if state in rule.states)
    return next(filter(None, outages), None)


def _find_missing_tasks(evidence: Evidence) -> Outage | None:
    """Coordinators ignore this fault after a deliberate stop."""
    since_s = evidence.tasks.missed_since_s
    if since_s is None or evidence.now_s - since_s < NO_TASK_S:
        return None
    return Outage(evidence.build_fault(NO_READY_TASK, 503, since_s))


def _find_failing_probes(evidence: Evidence) -> Outage | None:
    tasks = [task for _, task in sorted(evidence.probes.failing.items())]
    confirmed = [task for task in tasks if task.probes >= REPEATS_MIN and task.last_s - task.since_s >= SUSTAINED_S]
    if not confirmed:
        return None
    fault = replace(
        evidence.build_fault(confirmed[0].result.reason, confirmed[0].result.status, confirmed[0].since_s),
        tasks=tuple(sorted(evidence.probes.failing)),
        partial=len(tasks) < min(len(evidence.tasks.ids), FAULT_TASKS_MAX),
    )
    return Outage(fault, tuple(sorted(evidence.home)), evidence.tasks.ids, REPEATS_MIN, is_probed=True)


def _find_failing_visits(evidence: Evidence) -> Outage | None:
    probes = evidence.probes
    if not any(is_failure(status) for _, status in evidence.responses):
        return None
    if any(task.probes > 1 for task in probes.failing.values()):
        return None  # These probes will soon provide a more precise cause.
    is_home_working = probes.is_home_working and probes.finished_at_s - probes.failed_at_s > WINDOW_S
    failure = evidence.traffic.find_failure(is_home_working=is_home_working)
    if failure is None:
        return None
    reason, status = (TIMEOUT, 0) if failure.status in ABANDONED else (APPLICATION_ERROR, failure.status)
    is_intermittent = evidence.traffic.has_succeeded(failure.pages, failure.since_s)
    return Outage(
        replace(evidence.build_fault(reason, status, failure.since_s), partial=failure.partial),
        tuple(sorted(failure.pages)),
        evidence.tasks.ids,
        INTERMITTENT_SUCCESSES_MIN if is_intermittent else 1,
        is_probed=probes.failed_at_s >= failure.since_s,
    )


OUTAGE_RULES: tuple[OutageRule, ...] = (
    OutageRule(_find_missing_tasks),
    OutageRule(_find_failing_probes),
    OutageRule(_find_failing_visits, states=(RouteState.HEALTHY, RouteState.SUSPECTED)),
)
