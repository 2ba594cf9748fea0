"""Measure the fault rows concurrently: break each project, read all views, repair it, and count the notifications."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from http import HTTPStatus
from multiprocessing.pool import ThreadPool

from tests.faults.scorecard.alerting.notifications import Entry, find_cause, list_entries, score_entries
from tests.faults.scorecard.alerting.project import Project
from tests.faults.scorecard.alerting.row import AlertScore, FaultRow
from tests.faults.scorecard.alerting.views import VIEWS, Views
from tests.faults.scorecard.step_errors import recording_errors
from tests.faults.scorecard.testbed import POLL_S, Testbed

DUPLICATE_WAIT_S = 90
"""How long to watch for a duplicate. This exceeds the notification delay and one cycle of the slowest fault."""
ALL_CLEAR_WAIT_S = 300
_LATE_WAIT_S = 60
"""How long to wait beyond the limit, so that a late notification is measured too."""
_CONSOLE_REFRESH_S = 10
_START_INTERVAL_S = 8
_PROJECT_PREFIX = "fault-"


def measure_faults(testbed: Testbed, rows: Sequence[FaultRow]) -> Iterator[tuple[str, AlertScore]]:
    """Yield the name and the score of each row when it finishes."""

    def measure(index: int) -> tuple[str, AlertScore]:
        time.sleep(index * _START_INTERVAL_S)
        # The row's name is unsuitable for the project, because it could match the cause.
        row, project = rows[index], Project(testbed, f"{_PROJECT_PREFIX}{index + 1:02}")
        print(f"{row.name} uses the project {project.name}.", flush=True)
        return row.name, FaultMeasurement(project, row, views).run()

    with Views(testbed) as views, ThreadPool(len(rows)) as pool:  # Unlike an executor, it does not delay Ctrl-C.
        yield from pool.imap_unordered(measure, range(len(rows)))


def watch_until(condition: Callable[[], object], deadline_s: float) -> None:
    """Return when the condition is true, or at the monotonic time `deadline_s`."""
    while not condition() and time.monotonic() < deadline_s:
        time.sleep(POLL_S)


class FaultMeasurement:
    def __init__(self, project: Project, row: FaultRow, views: Views) -> None:
        self._project, self._row, self._views = project, row, views
        self._score, self._started_s = AlertScore(), time.monotonic()

    def run(self) -> AlertScore:
        project, missed_goals = self._project, self._score.missed_goals
        with recording_errors("measurement", project.directory, missed_goals), project.resources:
            self._measure()
        for entry in self._list_entries():
            if _PROJECT_PREFIX not in entry.text:
                missed_goals.append(f"The webhook received an unexpected notification: {entry.headline}")
        self._log_entries()
        with recording_errors("cleanup", project.directory, missed_goals):
            project.cli("events")
            project.remove()
        return self._score

    def _measure(self) -> None:
        project, row = self._project, self._row
        with row.inject(project) as began_s:
            project.log(f"the fault began at {began_s - self._started_s:.0f} s")
            watch_until(self._list_own_entries, began_s + row.limit_s + _LATE_WAIT_S)
            repair_at_s = time.monotonic() + DUPLICATE_WAIT_S
            self._log_entries()
            self._score.missed_goals.extend(self._check_fault_is_shown())
            time.sleep(max(0, repair_at_s - time.monotonic()))
            repaired_s = time.monotonic()
        project.wait_for_response(HTTPStatus.OK)
        project.log(f"the repair ended at {time.monotonic() - self._started_s:.0f} s")
        watch_until(self._has_all_clear, time.monotonic() + ALL_CLEAR_WAIT_S)
        if self._has_all_clear():
            time.sleep(DUPLICATE_WAIT_S)
        score_entries(self._score, row, project.name, self._list_own_entries(), began_s, repaired_s)
        self._score.missed_goals.extend(self._check_fault_is_gone())

    def _check_fault_is_shown(self) -> Iterator[str]:
        """Read each view only once, because a retry would hide a problem that comes and goes."""
        time.sleep(_CONSOLE_REFRESH_S)
        for view in VIEWS:
            if line := self._find_cause(view):
                self._score.causes[view] = line
            else:
                yield f"`{view}` did not name the cause."
        if self._views.is_shown_as_healthy(self._project.name):
            yield "The console showed the project as healthy."

    def _check_fault_is_gone(self) -> Iterator[str]:
        yield from (f"`{view}` still showed the fault after the repair." for view in VIEWS if self._find_cause(view))

    def _find_cause(self, view: str) -> str | None:
        text = self._views.read(view)
        self._project.log(view, text)
        return find_cause(text, self._project.name, self._row.cause)

    def _has_all_clear(self) -> bool:
        return any(entry.is_all_clear for entry in self._list_own_entries())

    def _list_entries(self) -> list[Entry]:
        return list_entries(self._project.testbed.webhook.arrivals, self._started_s)

    def _list_own_entries(self) -> list[Entry]:
        return [entry for entry in self._list_entries() if self._project.name in entry.text]

    def _log_entries(self) -> None:
        for entry in self._list_own_entries():
            self._project.log(f"webhook at {entry.arrived_s - self._started_s:.0f} s", entry.text)
