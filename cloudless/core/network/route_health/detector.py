"""Raise and clear the fault of one route on one proxy node.

Failed or stalled requests start probes of the home page on each task. The probes confirm an outage on a quiet site,
identify the failing replica and the cause, and detect a fix without any visitor. `Traffic` detects the failures that
spare the home page. Successful visits cause less frequent probes, which find broken pages with status 200. An idle
route is not probed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from math import inf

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
    ServiceFault,
)
from cloudless.core.network.route_health.page_defects import PAGE_DEFECTS, PageDefects
from cloudless.core.network.route_health.traffic import (
    ABANDONED,
    REPEATS_MIN,
    SUCCESSES,
    SUSPICIOUS_SHARE,
    SUSTAINED_S,
    WINDOW_S,
    Responses,
    Traffic,
    is_failure,
)

_OK, _TOO_MANY_REQUESTS = 200, 429
_MISSING = range(400, 499)
"""A client error for the home page counts only if an earlier probe got the page."""
_REJECTED = (401, 403, 405, 413, 429)
"""These requests are rejected before the page runs, so they do not show that it works again."""
_REDIRECTS = (301, 302, 303, 307, 308)
_UNANSWERED = (*sorted(ABANDONED), 502, 503, 504)
LOOP_REDIRECTS_MIN = 5
PROBE_PAUSE_S = 25.0
"""The minimum time between probes while the home page works."""
ROUTINE_PROBE_PAUSE_S = 45.0
LOG_DELAY_S = 15.0
"""A response can reach the detector this long after the proxy has sent it."""
NO_TASK_S = 60.0
RECOVERY_S = 15.0
INTERMITTENT_SUCCESSES_MIN = 10
UNUSED_PAGES_S = 600.0
"""If nobody requests the failed pages for this long, the successes of other pages clear the fault."""
UNUSED_ROUTE_S = 86_400.0
"""A fault that probes cannot confirm expires after this time, because the node may no longer receive any traffic."""
UPDATE_PERIOD_S = 60.0
"""The minimum time between changes to the details of a fault."""


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """`reason` is empty if the task responded normally. `status` is 0 if there was no HTTP response.

    `redirected_to` is the page that produced the result, unless that is the home page. `defect` describes a
    broken page with status 200.
    """

    reason: str = ""
    status: int = 0
    redirected_to: str = ""
    defect: str = ""


@dataclass(slots=True)
class _FailingTask:
    result: ProbeResult
    since_s: float
    last_s: float
    probes: int = 0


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


class RouteDetector:
    def __init__(self, workload: str, route: str, home: frozenset[str]) -> None:
        self.outage: Outage | None = None
        self._template = ServiceFault(workload=workload, route=route, reason="")
        self._home = home
        self._traffic = Traffic(home)
        self._defects = PageDefects()
        self._task_ids: tuple[str, ...] = ()
        self._is_suspected = self._has_passed_probe = self._is_home_working = False
        self._expects_home_page = self._are_visitors_looping = self._is_home_redirecting = False
        self._failing: dict[str, _FailingTask] = {}
        self._unserved_since_s: float | None = None
        self._probed_at_s = self._probe_failed_at_s = self._failed_at_s = self._updated_at_s = -inf
        self._last_task_ids: tuple[str, ...] = ()
        self._replaced_at_s = -inf
        self._successes = 0
        self._clock_offset_ms = 0.0

    def restore(self, outage: Outage, now_s: float) -> None:
        """Continue an outage that was reported before the agent restarted."""
        self.outage, self._failed_at_s, self._updated_at_s = outage, now_s, now_s
        self._expects_home_page = outage.fault.reason == MISSING_CONTENT
        self._are_visitors_looping = outage.fault.reason == REDIRECT_LOOP
        self._is_home_redirecting = outage.fault.reason == LOCAL_REDIRECT
        self._defects.restore(outage.fault.reason)
        for page in outage.pages:
            self._traffic.record_success(page, now_s - SUSTAINED_S)

    def suspect(self) -> None:
        self._is_suspected = True

    def update(self, responses: Responses, task_ids: Collection[str], now_s: float, now_ms: int) -> None:
        """Process the responses since the previous call. `task_ids` are the tasks that now receive requests."""
        self._clock_offset_ms = now_ms - now_s * 1000
        if set(task_ids).isdisjoint(self._task_ids):
            self._traffic.forget_failures()
        if self.outage is None and set(task_ids) != set(self._task_ids):
            self._defects.record_task_change()
        self._task_ids = tuple(sorted(task_ids))
        self._failing = {task_id: task for task_id, task in self._failing.items() if task_id in task_ids}
        if not task_ids:
            self._update_unserved(responses, now_s)
            return
        self._unserved_since_s = None
        responses = self._drop_failures_of_replaced_tasks(responses, now_s)
        self._traffic.record(responses, now_s)
        self._defects.record_responses(responses)
        self._is_suspected |= self._needs_probe(responses, now_s)
        self._track_redirects(responses)
        if self.outage is not None:
            self._update_recovery(self.outage, responses, now_s)
        has_failures = any(is_failure(status) for _, status in responses)
        if outage := self._find_probe_outage() or (self._find_traffic_outage() if has_failures else None):
            self._report(outage, now_s)

    def select_probe_targets(self, now_s: float) -> list[str]:
        """Return the tasks to probe now. Failing tasks come first, and the others take turns."""
        is_urgent = self._failing or (self.outage is not None and self.outage.is_probed)
        if not self._task_ids or not (is_urgent or (self._is_suspected and now_s - self._probed_at_s >= PROBE_PAUSE_S)):
            return []
        start = int(now_s / PROBE_PAUSE_S) * FAULT_TASKS_MAX % len(self._task_ids)
        failing = {*self._failing, *(self.outage.fault.tasks if self.outage else ())}
        rotated = (*self._task_ids[start:], *self._task_ids[:start])
        return sorted(rotated, key=lambda task_id: task_id not in failing)[:FAULT_TASKS_MAX]

    def record_probes(self, results: Mapping[str, ProbeResult], started_s: float, now_s: float) -> None:
        self._is_suspected, self._probed_at_s = False, now_s
        self._is_home_working = any(result.status in SUCCESSES for result in results.values())
        self._expects_home_page |= self._is_home_working
        self._defects.record_probes([result.defect for result in results.values() if result.status == _OK])
        results = {task_id: self._compare_with_earlier_probes(result) for task_id, result in results.items()}
        has_passed = any(not result.reason for result in results.values())
        self._has_passed_probe |= has_passed
        for task_id, result in results.items():
            task = self._failing.pop(task_id, None) or _FailingTask(result, started_s, now_s)
            if result.reason and (has_passed or self._affects_visitors(result, task.since_s)):
                self._failing[task_id] = replace(task, result=result, last_s=now_s, probes=task.probes + 1)
            elif result.reason == MISSING_CONTENT and result.status != _TOO_MANY_REQUESTS:
                self._expects_home_page = False  # the application works without a public home page now
        if self._failing:
            self._probe_failed_at_s, self._failed_at_s, self._successes = now_s, now_s, 0
        elif self.outage is not None and self.outage.is_probed:
            self._successes += 1

    def _drop_failures_of_replaced_tasks(self, responses: Responses, now_s: float) -> Responses:
        """The log still delivers requests that the previous tasks did not answer.

        These failures cause a probe and delay the end of an outage, but they do not count against the new tasks.
        """
        if self._last_task_ids and set(self._last_task_ids).isdisjoint(self._task_ids):
            self._replaced_at_s = now_s
        self._last_task_ids = self._task_ids
        if now_s - self._replaced_at_s > LOG_DELAY_S:
            return responses
        if _is_suspicious(responses):
            self._is_suspected, self._failed_at_s = True, now_s
        return {key: count for key, count in responses.items() if key[1] not in _UNANSWERED}

    def _compare_with_earlier_probes(self, result: ProbeResult) -> ProbeResult:
        if self._expects_home_page and result.status in _MISSING:
            return replace(result, reason=MISSING_CONTENT)
        return replace(result, reason=result.defect) if self._defects.is_outage(result.defect) else result

    def _needs_probe(self, responses: Responses, now_s: float) -> bool:
        home, pages = _select(responses, self._home), {key: count for key, count in responses.items() if key[0]}
        if now_s - self._probed_at_s >= ROUTINE_PROBE_PAUSE_S and any(status in SUCCESSES for _, status in home):
            return True
        if self._expects_home_page and any(status in _MISSING for _, status in home):
            return True
        return _is_suspicious(home) or _is_suspicious(pages or responses)

    def _track_redirects(self, responses: Responses) -> None:
        """A visitor in a loop causes a burst of redirects, whereas a normal redirect is followed by a page."""
        redirects = sum(n for (_, status), n in _select(responses, self._home).items() if status in _REDIRECTS)
        served = {
            (page, status): n
            for (page, status), n in responses.items()
            if page and status in SUCCESSES and status not in _REDIRECTS
        }
        self._is_home_redirecting = (self._is_home_redirecting or redirects > 0) and not _select(served, self._home)
        if _select(served, self._home) or 0 < redirects <= sum(served.values()):
            self._are_visitors_looping = False
        elif redirects >= max(LOOP_REDIRECTS_MIN, 2 * sum(served.values())):
            self._are_visitors_looping = self._is_suspected = True

    def _affects_visitors(self, result: ProbeResult, since_s: float) -> bool:
        """An application may reject only the probe, or have no home page."""
        if result.reason in (REFUSED, UNREACHABLE) or result.reason in PAGE_DEFECTS:
            return True
        if result.reason in (REDIRECT_LOOP, LOCAL_REDIRECT):
            return self._are_visitors_looping if result.reason == REDIRECT_LOOP else self._is_home_redirecting
        if result.reason == MISSING_CONTENT:
            is_throttled = result.status == _TOO_MANY_REQUESTS and self._traffic.is_mostly_rejected(since_s)
            return is_throttled or not self._traffic.has_any_success(since_s + LOG_DELAY_S)
        if self._traffic.has_succeeded([result.redirected_to] if result.redirected_to else self._home, since_s):
            return False
        if self._has_passed_probe:
            return True
        if self._traffic.has_served_home_since_last_failure():
            return self.outage is not None and self.outage.is_probed
        return not self._traffic.works_without_home_page()

    def _update_unserved(self, responses: Responses, now_s: float) -> None:
        """The first start of a workload is not an outage. Coordinators ignore this fault after a deliberate stop."""
        if self._unserved_since_s is None and (self.outage or (self._last_task_ids and _is_suspicious(responses))):
            self._unserved_since_s = now_s
        if self._unserved_since_s is not None and now_s - self._unserved_since_s >= NO_TASK_S:
            fault = self._build_fault(NO_READY_TASK, 503, self._unserved_since_s)
            self._report(Outage(fault), now_s)

    def _update_recovery(self, outage: Outage, responses: Responses, now_s: float) -> None:
        relevant = _select(responses, outage.pages)
        if _is_suspicious(relevant):
            self._failed_at_s, self._successes, outage.task_ids = now_s, 0, self._task_ids
            return
        calm_s = now_s - self._failed_at_s
        self._successes += sum(
            n for (_, status), n in relevant.items() if not (is_failure(status) or status in _REJECTED)
        )
        if calm_s >= UNUSED_PAGES_S:
            self._successes += sum(n for (page, status), n in responses.items() if page and status in SUCCESSES)
        is_replaced = not outage.is_probed and set(outage.task_ids).isdisjoint(self._task_ids)
        is_fixed = is_replaced or self._successes >= outage.successes_min or calm_s >= UNUSED_ROUTE_S
        if outage.fault.reason == NO_READY_TASK or (is_fixed and calm_s >= RECOVERY_S):
            self.outage = None
            self._traffic.forget_failures()

    def _find_probe_outage(self) -> Outage | None:
        tasks = [task for _, task in sorted(self._failing.items())]
        confirmed = [task for task in tasks if task.probes >= REPEATS_MIN and task.last_s - task.since_s >= SUSTAINED_S]
        if not confirmed:
            return None
        fault = replace(
            self._build_fault(confirmed[0].result.reason, confirmed[0].result.status, confirmed[0].since_s),
            tasks=tuple(sorted(self._failing)),
            partial=len(tasks) < min(len(self._task_ids), FAULT_TASKS_MAX),
        )
        return Outage(fault, tuple(sorted(self._home)), self._task_ids, REPEATS_MIN, is_probed=True)

    def _find_traffic_outage(self) -> Outage | None:
        # Probes that keep failing will soon provide a more precise cause.
        if self.outage is not None or any(task.probes > 1 for task in self._failing.values()):
            return None
        is_home_working = self._is_home_working and self._probed_at_s - self._probe_failed_at_s > WINDOW_S
        if (failure := self._traffic.find_failure(is_home_working=is_home_working)) is None:
            return None
        reason, status = (TIMEOUT, 0) if failure.status in ABANDONED else (APPLICATION_ERROR, failure.status)
        is_intermittent = self._traffic.has_succeeded(failure.pages, failure.since_s)
        return Outage(
            replace(self._build_fault(reason, status, failure.since_s), partial=failure.partial),
            tuple(sorted(failure.pages)),
            self._task_ids,
            INTERMITTENT_SUCCESSES_MIN if is_intermittent else 1,
            is_probed=self._probe_failed_at_s >= failure.since_s,
        )

    def _build_fault(self, reason: str, status: int, since_s: float) -> ServiceFault:
        since_ms = round(since_s * 1000 + self._clock_offset_ms)
        return replace(self._template, reason=reason, status=status, since_ms=since_ms)

    def _report(self, outage: Outage, now_s: float) -> None:
        if self.outage is None:
            self._failed_at_s, self._successes = now_s, 0
        else:
            outage.fault = replace(outage.fault, since_ms=self.outage.fault.since_ms)
            if outage.fault == self.outage.fault or now_s - self._updated_at_s < UPDATE_PERIOD_S:
                return
        self.outage, self._updated_at_s = outage, now_s


def _select(responses: Responses, pages: Collection[str]) -> Responses:
    return {key: count for key, count in responses.items() if key[0] in pages}


def _is_suspicious(responses: Responses) -> bool:
    failures = sum(count for (_, status), count in responses.items() if is_failure(status))
    return failures > SUSPICIOUS_SHARE * sum(responses.values())
