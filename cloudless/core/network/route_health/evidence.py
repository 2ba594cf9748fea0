"""The recent visits, probes and task changes of one route. `rules` decides what they mean."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from math import inf

from cloudless.core.model.network.service_fault import (
    LOCAL_REDIRECT,
    MISSING_CONTENT,
    REDIRECT_LOOP,
    ServiceFault,
)
from cloudless.core.network.route_health.page_defects import PageDefects
from cloudless.core.network.route_health.traffic import (
    ABANDONED,
    SUCCESSES,
    SUSPICIOUS_SHARE,
    SUSTAINED_S,
    Responses,
    Traffic,
    is_failure,
)

CLIENT_ERRORS = range(400, 499)
_OK = 200
_REDIRECTS = (301, 302, 303, 307, 308)
_UNANSWERED = (*sorted(ABANDONED), 502, 503, 504)
LOOP_REDIRECTS_MIN = 5
LOG_DELAY_S = 15.0
"""A response can reach the detector this long after the proxy has sent it."""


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
class FailingTask:
    result: ProbeResult
    since_s: float
    last_s: float
    probes: int = 0


@dataclass(slots=True)
class Probes:
    """`is_home_working` describes the latest probes. `expects_home_page` and `has_passed` include earlier ones."""

    failing: dict[str, FailingTask] = field(default_factory=dict)
    finished_at_s: float = -inf
    failed_at_s: float = -inf
    has_passed: bool = False
    is_home_working: bool = False
    expects_home_page: bool = False


@dataclass(slots=True)
class Redirects:
    """How the home page redirects visitors. `is_burst` describes only the latest responses."""

    is_home_redirecting: bool = False
    are_visitors_looping: bool = False
    is_burst: bool = False

    def record(self, responses: Responses, home: frozenset[str]) -> None:
        """A visitor in a loop causes a burst of redirects, whereas a normal redirect is followed by a page."""
        redirects = sum(count for (page, status), count in responses.items() if page in home and status in _REDIRECTS)
        served = {
            (page, status): count
            for (page, status), count in responses.items()
            if page and status in SUCCESSES and status not in _REDIRECTS
        }
        self.is_burst = False
        if select_pages(served, home):
            self.is_home_redirecting = False
            self.are_visitors_looping = False
        elif redirects:
            self.is_home_redirecting = True
            if redirects <= sum(served.values()):
                self.are_visitors_looping = False
            elif redirects >= max(LOOP_REDIRECTS_MIN, 2 * sum(served.values())):
                self.are_visitors_looping = True
                self.is_burst = True


@dataclass(slots=True)
class Tasks:
    """The tasks that receive requests. `last_ids` keeps its value while there are none."""

    ids: tuple[str, ...] = ()
    last_ids: tuple[str, ...] = ()
    replaced_at_s: float = -inf
    missed_since_s: float | None = None

    def record(self, task_ids: Collection[str], now_s: float) -> None:
        self.ids = tuple(sorted(task_ids))
        if not self.ids:
            return
        if self.last_ids and set(self.last_ids).isdisjoint(self.ids):
            self.replaced_at_s = now_s
        self.last_ids = self.ids
        self.missed_since_s = None

    def are_new(self, now_s: float) -> bool:
        """Return whether the log can still deliver requests that the previous tasks did not answer."""
        return now_s - self.replaced_at_s <= LOG_DELAY_S


class Evidence:
    """`home` contains the spellings of the home page. `responses` covers only the latest update."""

    def __init__(self, workload: str, route: str, home: frozenset[str]) -> None:
        self.home = home
        self.responses: Responses = {}
        self.traffic = Traffic(home)
        self.defects = PageDefects()
        self.redirects = Redirects()
        self.probes = Probes()
        self.tasks = Tasks()
        self.now_s = 0.0
        self._clock_offset_ms = 0.0
        self._template = ServiceFault(workload=workload, route=route, reason="")

    def restore(self, reason: str, pages: Collection[str], now_s: float) -> None:
        """Assume the observations that a reported fault implies."""
        self.probes.expects_home_page = reason == MISSING_CONTENT
        self.redirects.are_visitors_looping = reason == REDIRECT_LOOP
        self.redirects.is_home_redirecting = reason == LOCAL_REDIRECT
        self.defects.restore(reason)
        for page in pages:
            self.traffic.record_success(page, now_s - SUSTAINED_S)

    def record_time(self, now_s: float, now_ms: int) -> None:
        self.now_s = now_s
        self._clock_offset_ms = now_ms - now_s * 1000

    def record_tasks(self, task_ids: Collection[str], *, has_outage: bool) -> None:
        if set(task_ids).isdisjoint(self.tasks.ids):
            self.traffic.forget_failures()
        if not has_outage and set(task_ids) != set(self.tasks.ids):
            self.defects.record_task_change()
        self.tasks.record(task_ids, self.now_s)
        self.probes.failing = {task_id: task for task_id, task in self.probes.failing.items() if task_id in task_ids}

    def record_responses(self, responses: Responses) -> None:
        """The requests that replaced tasks did not answer do not count against the new tasks."""
        if self.tasks.are_new(self.now_s):
            responses = {key: count for key, count in responses.items() if key[1] not in _UNANSWERED}
        self.responses = responses
        self.traffic.record(responses, self.now_s)
        self.defects.record_responses(responses)
        self.redirects.record(responses, self.home)

    def record_responses_without_tasks(self, responses: Responses, *, has_outage: bool) -> None:
        """Record since when visitors have needed a task. The first start of a workload does not count."""
        self.responses = {}
        is_missed = has_outage or (self.tasks.last_ids and is_suspicious(responses))
        if is_missed and self.tasks.missed_since_s is None:
            self.tasks.missed_since_s = self.now_s

    def record_probes(self, results: Mapping[str, ProbeResult], now_s: float) -> dict[str, ProbeResult]:
        """Return the results, with a reason for each page that is worse than in earlier probes."""
        self.probes.finished_at_s = now_s
        self.probes.is_home_working = any(result.status in SUCCESSES for result in results.values())
        self.probes.expects_home_page |= self.probes.is_home_working
        self.defects.record_probes([result.defect for result in results.values() if result.status == _OK])
        compared = {task_id: self._compare_with_earlier_probes(result) for task_id, result in results.items()}
        self.probes.has_passed |= any(not result.reason for result in compared.values())
        return compared

    def build_fault(self, reason: str, status: int, since_s: float) -> ServiceFault:
        since_ms = round(since_s * 1000 + self._clock_offset_ms)
        return replace(self._template, reason=reason, status=status, since_ms=since_ms)

    def _compare_with_earlier_probes(self, result: ProbeResult) -> ProbeResult:
        if self.probes.expects_home_page and result.status in CLIENT_ERRORS:
            return replace(result, reason=MISSING_CONTENT)
        return replace(result, reason=result.defect) if self.defects.is_outage(result.defect) else result


def select_pages(responses: Responses, pages: Collection[str]) -> Responses:
    return {key: count for key, count in responses.items() if key[0] in pages}


def is_suspicious(responses: Responses) -> bool:
    failures = sum(count for (_, status), count in responses.items() if is_failure(status))
    return failures > SUSPICIOUS_SHARE * sum(responses.values())
