"""Stage the causes of slow routes on one host. Each has its own site, and all sites share the initial traffic."""

from __future__ import annotations

import json
import math
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from http import HTTPStatus
from multiprocessing.pool import ThreadPool
from typing import Any

from tests.faults.scorecard.alerting.measurement import ALL_CLEAR_WAIT_S, DUPLICATE_WAIT_S, watch_until
from tests.faults.scorecard.alerting.notifications import Entry, list_entries
from tests.faults.scorecard.slow_routes import goals
from tests.faults.scorecard.slow_routes.causes import QUERY_CPU_MS, Cause
from tests.faults.scorecard.slow_routes.goals import SlowdownScore
from tests.faults.scorecard.slow_routes.site import Site
from tests.faults.scorecard.step_errors import recording_errors
from tests.faults.scorecard.testbed import Testbed

USUAL_TRAFFIC_S = 600
_PROJECT_PREFIX = "site-"
_LATE_WAIT_S = 60
"""How long to wait beyond the limit, so that a late warning is measured too."""


def measure_causes(testbed: Testbed, causes: Sequence[Cause]) -> Iterator[tuple[str, SlowdownScore]]:
    """Yield the name and the score of each cause. A cause that slows the whole host runs alone, after the others."""
    testbed.images.prepare_shop()
    # The cause's name is unsuitable for the project, because it could pass for the verdict.
    sites = (Site(testbed, f"{_PROJECT_PREFIX}{number}", cause.query) for number, cause in enumerate(causes, 1))
    slowdowns = list(map(Slowdown, sites, causes))
    concurrent = [slowdown for slowdown in slowdowns if not slowdown.cause.slows_host]
    groups = [concurrent, *([slowdown] for slowdown in slowdowns if slowdown.cause.slows_host)]
    _run_concurrently(Slowdown.deploy, slowdowns)
    for slowdown in slowdowns:
        slowdown.site.calibrate(QUERY_CPU_MS)
    for slowdown in slowdowns:
        slowdown.site.resources.enter_context(slowdown.site.under_traffic())
    time.sleep(USUAL_TRAFFIC_S)
    for group in filter(None, groups):
        _run_concurrently(Slowdown.stage, group)
    time.sleep(DUPLICATE_WAIT_S)
    for slowdown in slowdowns:
        yield slowdown.cause.name, slowdown.finish()


def _run_concurrently(step: Callable[[Slowdown], None], slowdowns: Sequence[Slowdown]) -> None:
    with ThreadPool(len(slowdowns)) as pool:  # Unlike an executor, it does not delay Ctrl-C.
        pool.map(step, slowdowns)


class Slowdown:
    def __init__(self, site: Site, cause: Cause) -> None:
        self.site, self.cause = site, cause
        self._cluster = site.testbed.cluster
        self._score = SlowdownScore()
        self._began_s = self._repaired_s = math.inf

    def deploy(self) -> None:
        self.site.deploy()
        self._report(f"uses the project {self.site.name}")

    def stage(self) -> None:
        """The visitors leave after the all-clear, because a later cause would slow this site too."""
        with recording_errors("measurement", self.site.directory, self._score.missed_goals), self.site.resources:
            self._began_s = time.monotonic()
            with self.cause.inject(self.site):
                self._report("began")
                watch_until(self._has_warning, self._began_s + goals.WARNING_LIMIT_S + _LATE_WAIT_S)
                self._score.missed_goals.extend(self._check_views())
                self._repaired_s = time.monotonic()
            self._report(f"was repaired after the verdict `{self._score.verdict}`")
            if self._has_warning():
                watch_until(self._has_all_clear, time.monotonic() + ALL_CLEAR_WAIT_S)
            if (diagnosis := self._read_diagnosis()) and diagnosis.get("problemId"):
                self._score.missed_goals.append("The problem remained after the repair.")

    def finish(self) -> SlowdownScore:
        score, entries = self._score, self._list_entries()
        for entry in entries:
            self.site.log(f"webhook at {entry.arrived_s - self._began_s:.0f} s", entry.text)
        goals.score_notifications(score, entries, self._began_s, self._repaired_s)
        for entry in list_entries(self.site.testbed.webhook.arrivals, 0):
            if _PROJECT_PREFIX not in entry.text:
                score.missed_goals.append(f"The webhook received an unexpected notification: {entry.headline}")
        score.usual_p95_s = self._compute_p95_s(0, self._began_s)
        score.slow_p95_s = self._compute_p95_s(self._began_s, self._repaired_s)
        visits = (f"{at_s - self._began_s:.0f} {took_s:.3f} {status}\n" for at_s, took_s, status in self.site.visits)
        (self.site.directory / "visits.log").write_text("".join(visits))
        self.site.cli("events")
        return score

    def _check_views(self) -> Iterator[str]:
        """Read each view only once, because a retry would hide a verdict that comes and goes."""
        diagnosis = self._read_diagnosis()
        for command in (("doctor",), ("status",), ("ingress", "list")):
            self.site.log(" ".join(command), self._cluster.run("-n", self.site.name, *command).stdout)
        if diagnosis is None:
            yield "The route was not reported as slow."
            return
        self._score.verdict, self._score.message = diagnosis["verdict"], diagnosis["message"]
        yield from goals.check_diagnosis(self.cause, self.site.name, diagnosis)
        problem_id = f"{goals.PROBLEM_KIND}/{self.site.name}/web"
        problems = self._cluster.get_api("/v1/cluster/status").get("clusterProblems", ())
        if [problem["reason"] for problem in problems if problem["id"] == problem_id] != [self.cause.verdict]:
            yield "The warning did not have the expected verdict."
        if all(finding["problemId"] != problem_id for finding in self._cluster.find_json("doctor")["findings"]):
            yield "`doctor` did not report the slow route."

    def _read_diagnosis(self) -> dict[str, Any] | None:
        response = self._cluster.get_api(f"/v1/ingress/slow-routes?namespace={self.site.name}")
        self.site.log("slow routes", json.dumps(response, indent=1))
        return next(iter(response.get("routes", ())), None)

    def _compute_p95_s(self, from_s: float, until_s: float) -> float | None:
        visits = (visit for visit in self.site.visits if from_s <= visit.started_s < until_s)
        durations_s = [visit.duration_s for visit in visits if visit.status == HTTPStatus.OK]
        return round(statistics.quantiles(durations_s, n=20)[-1], 2) if len(durations_s) > 1 else None

    def _has_warning(self) -> bool:
        return any(map(goals.is_warning, self._list_entries()))

    def _has_all_clear(self) -> bool:
        return any(entry.is_all_clear and entry.arrived_s > self._repaired_s for entry in self._list_entries())

    def _list_entries(self) -> list[Entry]:
        entries = list_entries(self.site.testbed.webhook.arrivals, 0)
        return [entry for entry in entries if self.site.name in entry.text]

    def _report(self, event: str) -> None:
        print(f"{time.strftime('%X')} {self.cause.name} {event}.", flush=True)
