"""Measure one row: deploy a shop, cause the incident while a visitor sends requests, and remove the shop."""

from __future__ import annotations

import re
import time
from contextlib import AbstractContextManager

from tests.faults.scorecard.row import Row, Score, check_visitor_goals, score_writes
from tests.faults.scorecard.shop import Shop
from tests.faults.scorecard.step_errors import recording_errors
from tests.faults.scorecard.testbed import POLL_S, Testbed
from tests.faults.scorecard.visitor import count_failed_seconds, measure_longest_gap_s, measure_longest_wait_s
from tests.waiting import wait_until

NOTIFICATION_WAIT_S = 120
QUIET_PERIOD_S = 10
"""How long to keep watching after an incident for which no notification is due."""
_MARGIN_WRITES = 6
"""The number of writes that the visitor sends before and after an incident."""


class Measurement:
    """One run of a row. An error in any step counts as a missed goal, and does not stop the other rows."""

    def __init__(self, testbed: Testbed, row: Row, project: str) -> None:
        self._testbed, self._row, self._score = testbed, row, Score()
        self.shop = Shop(testbed, project)
        self._score.notes = self.shop.notes
        if row.is_planned:
            self.shop.visitor.become_patient()

    def run(self) -> Score:
        with self._recording_errors("setup"):
            self._testbed.wait_for_nodes()
            self.shop.deploy(self._row.customize)
            self._row.incident.prepare(self.shop)
        if not self._score.missed_goals:
            with self._recording_errors("incident"), self.shop.visitor:
                self._run_incident()
            self._score_visitor()
        with self._recording_errors("diagnostics"):
            self.shop.save_diagnostics()
        with self._recording_errors("cleanup"):
            self.shop.compose("down", "--volumes", "--purge", "--yes")
        return self._score

    def _run_incident(self) -> None:
        time.sleep(self.shop.warm_up_s)
        self._wait_for_writes()
        if self._row.is_planned:
            wait_until(lambda: self.shop.visitor.slow_requests)
        assert not self.shop.visitor.list_failures(), "requests failed before the incident"
        started_s = time.monotonic()
        self._score.missed_goals.extend(self._row.incident.run(self.shop))
        self._score.incident_s = round(time.monotonic() - started_s, 1)
        self._score_notification(started_s)
        self._wait_for_writes()

    def _score_notification(self, started_s: float) -> None:
        expected = self._row.incident.find_expected_notification(self.shop)
        deadline_s = time.monotonic() + (NOTIFICATION_WAIT_S if expected else QUIET_PERIOD_S)
        while not (found := self._find_notification(expected or "", started_s)) and time.monotonic() < deadline_s:
            time.sleep(POLL_S)
        if found:
            self._score.notified_s, line = found
            if not expected:
                self._score.missed_goals.append(f"The webhook received an unexpected notification: {line}")
        elif expected:
            self._score.missed_goals.append("The webhook did not receive the expected notification.")

    def _score_visitor(self) -> None:
        score, visitor = self._score, self.shop.visitor
        score.requests, score.failed_requests = len(visitor.list_requests()), len(visitor.list_failures())
        score.failed_s = count_failed_seconds(visitor.list_requests())
        if visitor.slow_requests and not self._row.is_planned:
            finished = sum(not request.error for request in visitor.slow_requests)
            score.notes.append(f"{finished} of {len(visitor.slow_requests)} slow requests finished.")
        score.longest_gap_s = round(max(map(measure_longest_gap_s, (visitor.reads, visitor.writes))), 1)
        score.longest_wait_s = round(measure_longest_wait_s(visitor.list_requests()), 1)
        score_writes(score, visitor.acknowledged, visitor.find_stored_orders())
        limit_s = self.shop.loss_limit_s
        if score.lost_writes:
            score.notes.append(f"The lost writes span {score.lost_s:g} s, and the limit is {limit_s:g} s.")
        score.missed_goals.extend(check_visitor_goals(score, self._row.outage_limit_s, limit_s))

    def _find_notification(self, pattern: str, started_s: float) -> tuple[float, str] | None:
        """Return the delay and the text of the first line that names the project and matches the pattern."""
        tolerated = self._row.tolerated_notification
        for arrived_s, message in self._testbed.webhook.arrivals:
            for line in message["message"].splitlines():
                if tolerated and re.search(tolerated, line):
                    continue
                if arrived_s > started_s and self.shop.name in line and re.search(pattern, line):
                    return round(arrived_s - started_s, 1), line
        return None

    def _wait_for_writes(self) -> None:
        target = len(self.shop.visitor.writes) + _MARGIN_WRITES
        wait_until(lambda: len(self.shop.visitor.writes) >= target)

    def _recording_errors(self, step: str) -> AbstractContextManager[None]:
        return recording_errors(step, self.shop.directory, self._score.missed_goals)
