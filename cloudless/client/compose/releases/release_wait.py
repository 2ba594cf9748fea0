"""Wait for the services of a new release, and report the result of the cluster's automatic rollback.

The leader decides whether a monitored release has failed. The client only shows the progress, so that the exit code
agrees with what the cluster does.
"""

from __future__ import annotations

import time
from contextlib import suppress

from cloudless.client.compose.observation import read_observed_project
from cloudless.client.compose.releases.data_rollback import describe_progress, is_active
from cloudless.client.compose.releases.history import describe_outages, format_selection
from cloudless.client.compose.releases.restore_points import (
    build_missing_point_error,
    describe_point,
    describe_warning,
    lacks_required_point,
)
from cloudless.client.compose.service_startup import run_services
from cloudless.client.operations.polling import wait_for, wait_for_network
from cloudless.client.operations.tasks.failed_task_logs import report_last_output
from cloudless.client.operations.timeouts import OngoingWork, shorten_timeout
from cloudless.client.operations.wait_reporter import FailureReason
from cloudless.client.operations.workloads.rollouts import get_rollout
from cloudless.client.progress import report, warn
from cloudless.client.transport.rpc_catalog import LIST_RELEASES
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.compose_terms import to_compose_terms
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.plan.project_workloads import has_pending_start, is_stopped
from cloudless.core.compose.plan.steps import StartupPlan
from cloudless.errors import CloudlessError, NotFound, RolloutFailed, Unavailable, WaitTimeout
from cloudless.rpc.v1 import objects_pb2 as pb
from cloudless.rpc.v1.release_pb2 import ListReleasesRequest, ListReleasesResponse

_POLL_INTERVAL_S = 0.2
"""New tasks are monitored for several seconds, so faster polling at first would only add load."""
_UNDECIDED = (pb.AUTO_ROLLBACK_STATE_MONITORING, pb.AUTO_ROLLBACK_STATE_WAITING)
_FAILED = (pb.AUTO_ROLLBACK_STATE_BLOCKED, pb.AUTO_ROLLBACK_STATE_SKIPPED, pb.AUTO_ROLLBACK_STATE_DONE)


class ReleaseWait:
    """The wait for release `number`. If the command has created no release, 0 selects one that is still undecided."""

    def __init__(self, client: Client, namespace: str, number: int, timeout_s: float) -> None:
        self._client = client
        self._namespace = namespace
        self._number = number
        self._timeout_s = timeout_s
        self._started_s = time.monotonic()
        self._release = self._newest = pb.ReleaseSummary()
        self._history = ListReleasesResponse()
        self._selection = ""
        self._shown_point = ""
        self._has_shown_restore = False
        self._shown_output: set[str] = set()

    def is_monitored(self) -> bool:
        wait_for(lambda: (True, self._has_failed(), ""), self._timeout_s, "running")
        if not self._number and self._newest.auto_rollback.state in _UNDECIDED:
            self._release, self._number = self._newest, self._newest.number
        return self._release.HasField("auto_rollback")

    def lacks_point(self) -> bool:
        """Follow the restore point of a release that is not monitored, and return whether a required one has failed."""
        if self._release.restore_point.state == pb.POINT_STATE_PENDING:
            self._has_failed()
        return lacks_required_point(self._release)

    def require_point(self) -> None:
        if lacks_required_point(self._release):
            raise build_missing_point_error(self._release)

    def run(self, observed: ObservedProject, plan: StartupPlan) -> None:
        """Wait until the services are running. Raises WaitTimeout, or RolloutFailed after the rollback.

        Raises Conflict if the release has not started, because it lacks a required restore point.
        """
        is_running = False
        try:
            with suppress(RolloutFailed, NotFound):  # A rollback replaces and deletes the awaited workloads.
                run_services(
                    self._client,
                    observed,
                    plan,
                    self._timeout_s,
                    self._has_failed,
                    self._shown_output,
                    _POLL_INTERVAL_S,
                )
                is_running = self._release.auto_rollback.state != pb.AUTO_ROLLBACK_STATE_WAITING
            wait_for(self._poll_decision, self._remaining_s, "running")
        except WaitTimeout as error:
            self.require_point()
            if self._describe_ongoing_work():
                error.hint = self._build_work_hint()
                raise
            error.hint = self._build_timeout_hint(error)
            if self._release.status == pb.RELEASE_STATUS_FAILED:
                raise self._build_error(error.hint) from error
            raise
        self.require_point()
        if self._release.auto_rollback.state in _FAILED:
            raise self._build_error(self._report_failure())
        if self._release.auto_rollback.state in _UNDECIDED:
            raise self._build_error(f"another command has created release {self._newest.number} in the meantime")
        if not is_running:  # Either the service has recovered, or the release did not change it.
            run_services(self._client, observed, plan, self._remaining_s, shown_output=self._shown_output)

    @property
    def _remaining_s(self) -> float:
        return shorten_timeout(self._timeout_s, time.monotonic() - self._started_s)

    @property
    def _is_restoring_data(self) -> bool:
        rollback = self._history.data_rollback
        return is_active(rollback) and rollback.replaced_number == self._number

    def _report_point(self) -> None:
        line = describe_point(self._release)
        if line and line != self._shown_point:
            self._shown_point = line
            show = warn if self._release.restore_point.error else report
            show(line)

    def _has_failed(self) -> bool:
        response = self._history = self._client.call(LIST_RELEASES, ListReleasesRequest(namespace=self._namespace))
        self._selection = format_selection(response.project, self._namespace)
        self._newest = next(iter(response.releases), pb.ReleaseSummary())
        self._release = next((entry for entry in response.releases if entry.number == self._number), self._release)
        for later in reversed(response.releases):  # A deployment that replaces an undecided release decides for both.
            is_next = later.number == self._number + 1 and later.HasField("auto_rollback") and not later.restored_number
            if is_next and self._release.auto_rollback.state in _UNDECIDED:
                report(f"another command has created release {later.number}, which replaces release {self._number}")
                self._release, self._number = later, later.number
        self._report_point()
        if self._is_restoring_data and not self._has_shown_restore:
            self._has_shown_restore = True
            report(describe_progress(self._history.data_rollback))
        has_failed = self._release.auto_rollback.state in (*_FAILED, pb.AUTO_ROLLBACK_STATE_WAITING)
        return has_failed or lacks_required_point(self._release)

    def _poll_decision(self) -> tuple[bool, None, str]:
        self._has_failed()
        rollback = self._release.auto_rollback
        is_decided = rollback.state not in _UNDECIDED or self._newest.number != self._number
        reason = "; ".join(filter(None, (self._release.reason, *rollback.notes)))
        if self._is_restoring_data:
            return is_decided, None, OngoingWork(describe_progress(self._history.data_rollback))
        if not is_decided and (work := self._describe_ongoing_work()):
            return False, None, OngoingWork(to_compose_terms("; ".join(filter(None, (self._release.reason, work)))))
        if rollback.state == pb.AUTO_ROLLBACK_STATE_WAITING:
            reason += f"; if no data is being migrated, run `cloudless compose rollback {self._selection}`"
            return is_decided, None, FailureReason(to_compose_terms(reason))
        return is_decided, None, to_compose_terms(reason) or f"release {self._number} is being monitored"

    def _describe_ongoing_work(self) -> str:
        """The rollout of any service reports the migrations of the whole project."""
        names = () if self._is_restoring_data else self._release.auto_rollback.workloads
        with suppress(NotFound, Unavailable):
            return get_rollout(self._client, self._namespace, names[0]).ongoing_work if names else ""
        return ""

    def _build_work_hint(self) -> str:
        hint = f"run `cloudless compose history {self._selection}` to see the result"
        if not self._release.auto_rollback.target_number:
            return hint
        command = f"`cloudless compose rollback {self._selection}`"
        return f"{hint}; {command} ends the work, but can leave the data half migrated"

    def _build_timeout_hint(self, error: WaitTimeout) -> str:
        history = f"run `cloudless compose history {self._selection}` to see the result"
        if self._is_restoring_data:
            return f"the cluster is restoring the code and the data from before release {self._number}; {history}"
        automatic = f"the cluster rolls back release {self._number} unless it becomes ready; {history}"
        advice = f"{error.hint}; {automatic}" if error.needs_user else f"{automatic}, or increase --wait-timeout"
        rollback = self._release.auto_rollback
        if not rollback.target_number or rollback.state not in _UNDECIDED or self._newest.number != self._number:
            return advice
        undo = f"run `cloudless compose rollback {self._selection}` to roll back now, if no data is being migrated"
        return "; ".join((*describe_outages(self._client, self._namespace), undo, f"otherwise, {advice}"))

    def _report_failure(self) -> str:
        """Show the output of the failed task, wait for the restored services, and return a hint with the result."""
        rollback, target = self._release.auto_rollback, self._release.auto_rollback.target_number
        if rollback.failed_workload and rollback.failed_workload not in self._shown_output:
            report_last_output(self._client, self._namespace, rollback.failed_workload, rollback.failed_generation)
        command = f"`cloudless compose rollback {self._selection} --to {target}`"
        advice = f"deploy a corrected version, or run {command}"
        if rollback.is_partial:
            advice += " if the earlier version can still use the data"
        if self._history.data_warning.number == self._number:
            advice = describe_warning(self._history.data_warning)
        if rollback.state == pb.AUTO_ROLLBACK_STATE_BLOCKED:
            return f"release {self._number} cannot be rolled back yet; the cluster retries until the next deployment"
        if rollback.state == pb.AUTO_ROLLBACK_STATE_SKIPPED:
            return f"release {self._number} was not rolled back; {advice}"
        report(f"release {self._number} has failed; rolling back to release {target}")
        try:
            wait_for_project(self._client, self._namespace, self._timeout_s)
        except (RolloutFailed, WaitTimeout, NotFound) as error:
            warn(f"release {target} does not work yet after the rollback: {error.message}")
            has_advice = rollback.is_partial or self._history.data_warning.number == self._number
            return advice if has_advice else "run `cloudless compose ps` and `cloudless compose logs` to find the cause"
        if rollback.is_partial:
            return f"everything else was rolled back to release {target}; {advice}"
        return describe_rollback(self._client, self._namespace, self._number, target)

    def _build_error(self, hint: str) -> RolloutFailed:
        message = ": ".join(filter(None, (f"release {self._number} failed", self._release.reason)))
        return RolloutFailed(to_compose_terms("\n".join((message, *self._release.auto_rollback.notes))), hint=hint)


def describe_rollback(client: Client, namespace: str, number: int, target: int) -> str:
    """Say that the failed release `number` has been rolled back to `target`, and what has happened to the data."""
    try:
        history = client.call(LIST_RELEASES, ListReleasesRequest(namespace=namespace))
    except CloudlessError:  # The caller is already reporting another error.
        return f"release {number} was rolled back; run `cloudless status` to check whether it has changed any data"
    if history.data_warning.number == number:
        return f"only the code was rolled back to release {target}; {describe_warning(history.data_warning)}"
    result = f"release {number} was rolled back, and release {target} is running again"
    following = next((release for release in history.releases if release.number == number + 1), pb.ReleaseSummary())
    if not following.restored_point_number:
        return result
    if not following.HasField("auto_rollback"):
        return f"{result}; another command has restored the data too"
    return (
        f"{result}; the data was restored too, and nothing was lost; the failed version's data is kept as a copy for "
        "7 days"
    )


def wait_for_project(client: Client, namespace: str, timeout_s: float) -> None:
    """Wait for all services that should run. Raises RolloutFailed or WaitTimeout."""
    observed = wait_for(lambda: (True, read_observed_project(client, namespace), ""), timeout_s, "running")
    awaited = tuple(
        service
        for service, workload in observed.services.items()
        if not workload.record.deleted_at_ms and (has_pending_start(workload) or not is_stopped(workload))
    )
    run_services(client, observed, StartupPlan(awaited=awaited), timeout_s)
    wait_for_network(client, namespace, (observed.services[service].record.name for service in awaited))
