"""Measure rows on a shared cluster.

Incidents run one at a time. A notification can take more than a minute, so a row's project stays deployed while the
next rows run. Projects are deployed and removed only between incidents.
"""

from __future__ import annotations

import re
import time
import traceback
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from tests.faults.scorecard.row import Row, Score, check_visitor_goals
from tests.faults.scorecard.shop import Shop
from tests.faults.scorecard.testbed import POLL_S, Testbed
from tests.faults.scorecard.visitor import count_failed_seconds, measure_longest_gap_s
from tests.waiting import wait_until

NOTIFICATION_WAIT_S = 90
_MARGIN_WRITES = 6
"""The number of writes that the visitor sends before and after an incident."""


class Measurement:
    """One run of a row. An error in any step counts as a missed goal, and does not stop the other rows."""

    def __init__(self, testbed: Testbed, row: Row, project: str) -> None:
        self.row, self.score, self.shop = row, Score(), Shop(testbed, project)
        self._testbed = testbed
        self._started_s = self._deadline_s = 0.0
        self._expected_notification: str | None = None

    def prepare(self) -> None:
        with self._recording_errors("setup"):
            self._testbed.wait_for_nodes()
            self.shop.deploy(self.row.customize)
            self.row.incident.prepare(self.shop)

    def run_incident(self) -> None:
        if self.score.missed_goals:
            return
        with self._recording_errors("incident"), self.shop.visitor as visitor:
            self._wait_for_writes()
            assert not visitor.list_failures(), "requests failed before the incident"
            self._started_s = time.monotonic()
            self.score.missed_goals.extend(self.row.incident.run(self.shop))
            self.score.incident_s = round(time.monotonic() - self._started_s, 1)
            self._deadline_s = time.monotonic() + NOTIFICATION_WAIT_S
            self._expected_notification = self.row.incident.find_expected_notification(self.shop)
            self._wait_for_writes()
        self._score_visitor()

    def is_complete(self) -> bool:
        return self._find_notification() is not None or time.monotonic() > self._deadline_s

    def finish(self) -> None:
        """Check the notification and remove the project."""
        if notification := self._find_notification():
            self.score.notified_s, line = notification
            if not self._expected_notification:
                self.score.missed_goals.append(f"The webhook received an unexpected notification: {line}")
        elif self._expected_notification:
            self.score.missed_goals.append("The webhook did not receive the expected notification.")
        with self._recording_errors("diagnostics"):
            if self.score.missed_goals:
                self.shop.save_diagnostics()
        with self._recording_errors("cleanup"):
            self.shop.compose("down", "--volumes", "--purge", "--yes")

    def _score_visitor(self) -> None:
        score, visitor = self.score, self.shop.visitor
        score.requests, score.failed_requests = len(visitor.reads + visitor.writes), len(visitor.list_failures())
        score.failed_s = count_failed_seconds(visitor.reads + visitor.writes)
        score.longest_gap_s = round(max(map(measure_longest_gap_s, (visitor.reads, visitor.writes))), 1)
        score.acknowledged_writes, score.lost_writes = len(visitor.acknowledged), visitor.count_lost_writes()
        score.missed_goals.extend(check_visitor_goals(score, self.row.outage_limit_s))

    def _find_notification(self) -> tuple[float, str] | None:
        """Return the delay and the text of the expected notification about the project, or of any if none is due."""
        for arrived_s, message in self._testbed.webhook.arrivals:
            if self._started_s < arrived_s < self._deadline_s:
                for line in message["message"].splitlines():
                    if self.shop.name in line and re.search(self._expected_notification or "", line):
                        return round(arrived_s - self._started_s, 1), line
        return None

    def _wait_for_writes(self) -> None:
        target = len(self.shop.visitor.writes) + _MARGIN_WRITES
        wait_until(lambda: len(self.shop.visitor.writes) >= target)

    @contextmanager
    def _recording_errors(self, step: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            (self.shop.directory / f"{step}-error.log").write_text(traceback.format_exc())
            self.score.missed_goals.append(f"The {step} failed with {type(error).__name__}; see {step}-error.log.")


def measure_rows(testbed: Testbed, rows: Iterable[Row]) -> Iterator[Measurement]:
    """Yield each measurement when it has finished."""
    pending: list[Measurement] = []
    for number, row in enumerate(rows, 1):
        measurement = Measurement(testbed, row, f"shop{number:02}")
        measurement.prepare()
        # The project of a failed row may be in a crash loop, which would slow down the next incident.
        must_wait = row.affects_cluster or any(earlier.score.missed_goals for earlier in pending)
        yield from _finish_pending(pending, wait=must_wait)
        measurement.run_incident()
        pending.append(measurement)
        yield from _finish_pending(pending, wait=False)
    yield from _finish_pending(pending, wait=True)


def _finish_pending(pending: list[Measurement], *, wait: bool) -> Iterator[Measurement]:
    for measurement in list(pending):
        if wait:
            wait_until(measurement.is_complete, POLL_S)
        if measurement.is_complete():
            pending.remove(measurement)
            measurement.finish()
            yield measurement
