"""The row in which a team does its ordinary work, which must send no notification.

A real fault follows as a control. Waiting for its notification also exposes late notifications about the work.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator
from http import HTTPStatus

from tests.faults.scorecard.alerting.measurement import watch_until
from tests.faults.scorecard.alerting.notifications import Entry, find_cause, list_entries
from tests.faults.scorecard.alerting.project import FAILING_PAGE, PAGES, Project
from tests.faults.scorecard.alerting.row import AlertScore
from tests.faults.scorecard.alerting.rows import SERVER_ERRORS
from tests.faults.scorecard.step_errors import recording_errors
from tests.faults.scorecard.testbed import Testbed

NAME = "ordinary-work"
DESCRIPTION = "Deployments, scaling, backups, drains, a stopped site, a scanner and 1% failing requests"
DEFAULT_MINUTES = 30
_ROUND_MINUTES = 10
_ONE_PERCENT_FAILING = (*(PAGES * 25)[:99], FAILING_PAGE)
_SCANNED_PATHS = ("/.env", "/wp-login.php", "/.git/config", "/admin/", "/cgi-bin/test")


class OrdinaryWork:
    def __init__(self, testbed: Testbed, minutes: float) -> None:
        self._testbed, self._minutes = testbed, minutes
        self._projects = [Project(testbed, f"work-{name}") for name in ("busy", "quiet", "stopped", "control")]
        self._busy, self._quiet, self._stopped, self._control = self._projects
        self._score, self._started_s = AlertScore(), time.monotonic()
        self._version, self._drained = 0, ""

    def run(self) -> AlertScore:
        score, directory = self._score, self._busy.directory
        with recording_errors("work", directory, score.missed_goals):
            self._deploy_projects()
            self._work_under_traffic()
        unexpected = [entry for entry in self._list_entries() if self._control.name not in entry.text]
        score.all_clears = sum(entry.is_all_clear for entry in unexpected)
        score.notifications = len(unexpected) - score.all_clears
        score.missed_goals += [f"The webhook received a notification: {entry.headline}" for entry in unexpected]
        with recording_errors("cleanup", directory, score.missed_goals):
            for project in self._projects:
                project.cli("events")
                project.remove()
        return score

    def _deploy_projects(self) -> None:
        self._busy.add_store()
        self._busy.set_job("true")
        for project in (self._busy, self._quiet, self._stopped):
            project.deploy()
        self._testbed.add_backup_target("offsite")
        self._busy.cli("backup", "enable", "data", "--target", "offsite", "--schedule", "*/5 * * * *")

    def _work_under_traffic(self) -> None:
        with (
            self._busy.visiting(_ONE_PERCENT_FAILING, pause_s=0.2) as responses,
            self._quiet.visiting(_SCANNED_PATHS, pause_s=0.5) as scans,
            self._stopped.visiting(),
        ):
            self._run_steps()
            self._score.missed_goals.extend(self._run_control())
        self._record_traffic(responses, scans)

    def _run_steps(self) -> None:
        """Spread the steps evenly over the duration. Even the shortest run has one complete round."""
        rounds, started_s = max(1, round(self._minutes / _ROUND_MINUTES)), time.monotonic()
        steps = rounds * (
            lambda: self._stopped.compose("stop"),
            self._deploy_version,
            lambda: self._busy.cli("workload", "scale", "web", "3"),
            self._drain_node,
            lambda: self._busy.cli("backup", "run", "data", "--wait"),
            self._deploy_version,
            lambda: self._testbed.cluster.cli("node", "uncordon", self._drained),
            lambda: self._busy.cli("workload", "scale", "web", "1"),
            lambda: self._stopped.compose("start"),
        )
        for number, step in enumerate(steps, 1):
            step()
            time.sleep(max(0, started_s + self._minutes * 60 * number / len(steps) - time.monotonic()))
        minutes = (time.monotonic() - started_s) / 60
        self._score.notes.append(f"The work took {minutes:.0f} minutes and had {len(steps)} steps.")

    def _deploy_version(self) -> None:
        self._version += 1
        for service in self._busy.services.values():
            service["environment"] = {"VERSION": str(self._version)}
        self._busy.deploy()

    def _drain_node(self) -> None:
        """Drain a node that runs a web server. The store's node is excluded, because its volume cannot move."""
        self._busy.cli("workload", "wait", "web")
        ((store_host, _),) = self._busy.list_containers("store")
        self._drained = next(host.name for host, _ in self._busy.list_containers("web") if host is not store_host)
        self._busy.log("drain", self._testbed.cluster.cli("node", "drain", self._drained, "--wait"))

    def _run_control(self) -> Iterator[str]:
        with self._control.resources, SERVER_ERRORS.inject(self._control) as began_s:
            watch_until(self._find_control_entry, began_s + SERVER_ERRORS.limit_s)
        if entry := self._find_control_entry():
            self._score.notes.append(f"The control fault was notified after {entry.arrived_s - began_s:.0f} s.")
        else:
            yield "The measurement is invalid, because the control fault was not notified."

    def _record_traffic(self, responses: Counter[int | str], scans: Counter[int | str]) -> None:
        failed, not_found = responses.total() - responses[HTTPStatus.OK], scans[HTTPStatus.NOT_FOUND]
        self._score.notes.append(
            f"{failed} of {responses.total()} requests failed, and the scanner requested {not_found} missing pages."
        )
        if not responses[HTTPStatus.INTERNAL_SERVER_ERROR] or not not_found:
            self._score.missed_goals.append("The measurement is invalid, because the traffic did not reach the sites.")

    def _find_control_entry(self) -> Entry | None:
        name, cause = self._control.name, SERVER_ERRORS.cause
        return next((entry for entry in self._list_entries() if find_cause(entry.text, name, cause)), None)

    def _list_entries(self) -> list[Entry]:
        return list_entries(self._testbed.webhook.arrivals, self._started_s)
