"""Start services and wait until they are running.

The cluster enforces the start order for the new tasks of a rollout, but not when a workload is scaled up. This module
therefore starts a stopped service only when its dependencies are ready, unless the leader has a pending start for the
service. A failed service is reported immediately, and the wait continues for the other services. If a service needs a
user, the wait stops as soon as this module has no other service to start.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from cloudless.client.compose.deployed_project import DeployedProject, list_tasks
from cloudless.client.compose.observation import to_observed_project, to_observed_workload
from cloudless.client.compose.service_lifecycle import restart_workload, start_workload
from cloudless.client.operations.polling import POLL_INTERVAL_S_MIN, wait_for
from cloudless.client.operations.tasks.failed_task_logs import report_last_output
from cloudless.client.operations.timeouts import OngoingWork
from cloudless.client.operations.wait_reporter import FailureReason
from cloudless.client.operations.workloads.crash_watch import CRASHES_MIN, GRACE_PERIOD_S, CrashWatch
from cloudless.client.operations.workloads.rollout_watch import RolloutWatch
from cloudless.client.operations.workloads.rollouts import (
    RolloutTarget,
    check_rollout,
    is_only_stopping,
    warn_about_stopping,
)
from cloudless.client.operations.workloads.wait_causes import WaitCauses, build_blocked_error
from cloudless.client.progress import report
from cloudless.client.transport.concurrent_changes import change_concurrently
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.compose_terms import to_compose_terms
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.project_converter import convert_project
from cloudless.core.compose.plan.lifecycle import plan_restart, plan_start, plan_stop
from cloudless.core.compose.plan.observed_state import ObservedProject, ObservedWorkload
from cloudless.core.compose.plan.project_workloads import get_service_name, has_pending_start, is_stopped
from cloudless.core.compose.plan.steps import RestartReason, StartupPlan
from cloudless.core.compose.project import Project
from cloudless.core.model import PageError, StartCondition
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.text.page_errors import SKIP_CHECK_ADVICE, describe_page_error
from cloudless.core.text.schedules import describe_next_run
from cloudless.errors import RolloutFailed, WaitTimeout
from cloudless.rpc.codec import from_message
from cloudless.rpc.v1.objects_pb2 import START_CONDITION_COMPLETED, START_CONDITION_STARTED, StartAfter
from cloudless.rpc.v1.workload_pb2 import GetRolloutResponse, Workload

_SECOND_SERVER_HINT = (
    "run only one database server per volume, for example with `cloudless compose up -d --scale SERVICE=1`"
)
_START_HINT = "fix the cause, and run `cloudless compose up -d` again"
_IMAGE_HINT = "check the image name, or run `cloudless registry login`; then run `cloudless compose up -d` again"


def start_services(client: Client, deployed: DeployedProject, services: Sequence[str], timeout_s: float) -> list[str]:
    """Start stopped or exited services and their dependencies, wait until they are running, and return their names."""
    observed = to_observed_project(deployed)
    plan = plan_start(observed, services)
    execute_restarts(client, observed, plan)
    report_reruns(step.service for step in plan.restarts)
    run_services(client, observed, plan, timeout_s)
    return list(plan.awaited)


def restart_services(
    client: Client, deployed: DeployedProject, services: Sequence[str], project: Project | None, timeout_s: float
) -> list[str]:
    """Restart services, wait until they are running, and return their names.

    The result includes the dependent services that `project` restarts together with them.
    """
    observed = to_observed_project(deployed)
    followed = convert_project(project, DeploymentFacts()).prerequisites.restarts if project else {}
    plan = plan_restart(observed, services, followed)
    execute_restarts(client, observed, plan)
    run_services(client, observed, plan, timeout_s)
    return [service for service in plan.awaited if service in plan.renewed]


def execute_restarts(client: Client, observed: ObservedProject, plan: StartupPlan) -> None:
    """Dependencies restart first, so that their dependents wait for the new tasks."""
    steps = {step.service: step for step in plan.restarts}

    def restart(workload: ObservedWorkload) -> None:
        step = steps[get_service_name(workload)]
        restart_workload(client, workload, new_values=step.reason is RestartReason.NEW_VALUES, recreate=step.recreate)

    for batch in reversed(list(plan_stop(list(observed.services.values())))):
        change_concurrently(restart, [workload for workload in batch if get_service_name(workload) in steps])


def report_reruns(services: Iterable[str]) -> None:
    for service in services:
        report(f"{service} has exited; starting it again")


def run_services(
    client: Client,
    observed: ObservedProject,
    plan: StartupPlan,
    timeout_s: float,
    should_stop: Callable[[], bool] = lambda: False,
    shown_output: set[str] | None = None,
    interval_min_s: float = POLL_INTERVAL_S_MIN,
) -> None:
    """Start the stopped services of a plan, and wait until every awaited service is running or has completed.

    The wait ends early if `should_stop` returns true. `shown_output` collects the workloads whose output was printed.
    Raises RolloutFailed or WaitTimeout.
    """
    services = {service: workload for service, workload in observed.services.items() if service in plan.awaited}
    tracker = _StartupTracker(client, services, plan.starts, timeout_s, set() if shown_output is None else shown_output)
    try:
        wait_for(
            lambda: (True, None, "") if should_stop() else tracker.poll(),
            timeout_s,
            "running",
            lambda: tracker.watch.blocked_s,
            interval_min_s,
        )
    except WaitTimeout as error:
        if error.needs_user:
            if tracker.failed:
                raise _build_error(tracker, tracker.failed, error.message) from error
            raise
        if tracker.has_ongoing_work() and not tracker.failed:
            raise
        tracker.accept_stopping()
        if pending := tracker.list_pending():
            for name in pending:
                report_last_output(client, tracker.namespace, name)
            if failed := tracker.crashing | tracker.failed:
                raise _build_error(tracker, failed, error.message) from error
            error.hint = "run `cloudless compose ps` to check the progress, or increase --wait-timeout"
            raise
    if tracker.failed:
        raise _build_error(tracker, tracker.failed)


class _StartupTracker:
    """Track the startup progress of services, keyed by workload name."""

    def __init__(
        self,
        client: Client,
        services: Mapping[str, ObservedWorkload],
        starts: Collection[str],
        timeout_s: float,
        shown_output: set[str],
    ) -> None:
        self._client = client
        self._starts = starts
        self.service_of = {workload.record.name: service for service, workload in services.items()}
        self.namespace = next((workload.record.namespace for workload in services.values()), "")
        self.watch = RolloutWatch(client, self.namespace, timeout_s)
        self._milestones: tuple[set[str], ...] = ()
        self.failed: dict[str, str] = {}
        self.blocked: set[str] = set()
        self.crashing: dict[str, str] = {}
        self.start_failure_hints: dict[str, str] = {}
        self._done: set[str] = set()
        self._seen: dict[str, Workload] = {}
        self._goals: dict[str, RolloutTarget] = {}
        self._crashing_s: dict[str, float] = {}
        self._crash_watch = CrashWatch()
        self._causes = WaitCauses(timeout_s)
        self._responses: dict[str, GetRolloutResponse] = {}
        self._waiting: set[str] = set()
        self._stopping: set[str] = set()
        self._interrupted: set[str] = set()
        self._output_reported = shown_output
        self._jobs = {
            dependency.workload
            for workload in services.values()
            for dependency in workload.record.spec.after
            if dependency.condition is StartCondition.COMPLETED
        }

    def list_pending(self) -> list[str]:
        return [name for name in self.service_of if name not in self._done and name not in self.failed]

    def has_ongoing_work(self) -> bool:
        return any(self._responses[name].ongoing_work for name in self.list_pending() if name in self._responses)

    def poll(self) -> tuple[bool, None, Mapping[str, str]]:
        self._start_round()
        generations = {name: self._goals[name].awaited if name in self._goals else 0 for name in self.list_pending()}
        responses = self.watch.read_all(generations)
        missing = {name: self._advance(name, response) for name, response in responses.items()}
        self._fail_crashing_services()
        pending = self.list_pending()
        self._stop_if_blocked(pending)
        for name in set(pending) - self._waiting:
            missing[name] = self._causes.add_cause(missing[name], self._responses[name])
        return not pending, None, {self.service_of[name]: self._to_reason(name, missing[name]) for name in pending}

    def _to_reason(self, name: str, missing: str) -> str:
        if (work := self._responses[name].ongoing_work) and name not in self._waiting:
            return OngoingWork(to_compose_terms(work))
        reason = to_compose_terms(missing)
        return FailureReason(reason) if name in self.crashing else reason

    def _stop_if_blocked(self, pending: Sequence[str]) -> None:
        """Raise WaitTimeout if a service needs a user, unless this command can still start another service."""
        blocked = [n for n in pending if n not in self._waiting and self._causes.needs_user(self._responses[n])]
        stuck = set(blocked)
        for _ in pending:
            stuck |= {name for name in self._waiting if not stuck.isdisjoint(self._list_dependencies(name))}
        others = (self._seen[name] for name in pending if name not in stuck)
        if blocked and not any(is_stopped(workload) and not has_pending_start(workload) for workload in others):
            error = build_blocked_error(self._responses[name] for name in blocked)
            error.message, error.hint = to_compose_terms(error.message), to_compose_terms(error.hint)
            raise error

    def _list_dependencies(self, name: str) -> list[str]:
        return [dependency.workload for dependency in self._seen[name].record.spec.after]

    def accept_stopping(self) -> None:
        """Stop waiting for the services that are ready and only have old tasks that are still stopping."""
        for name in self.list_pending():
            if name in self._stopping:
                self._done.add(name)
                warn_about_stopping(self._responses[name])

    def _start_round(self) -> None:
        """Wait for a change in the cluster, unless the previous round may have met or failed a dependency."""
        pending = self.list_pending()
        running = {name for name, workload in self._seen.items() if workload.summary.running}
        previous, self._milestones = self._milestones, (set(pending), running, set(self._stopping))
        self.watch.start_round(pending if self._milestones == previous else ())

    def _fail_crashing_services(self) -> None:
        """Fail the services whose crashes can no longer be caused by another service that is starting."""
        pending = [name for name in self.list_pending() if name not in self._waiting]
        starting = {name for name in pending if name not in self.crashing}
        for name in pending:
            response, others = self._responses[name], bool(starting - {name})
            has_failed = self._crash_watch.has_failed(
                response.workload, response.crashes, time.monotonic(), others_are_starting=others
            )
            if has_failed and name in self.crashing:
                self.failed[name] = self.crashing.pop(name)
                report(f"{self.service_of[name]} failed")

    def _advance(self, name: str, response: GetRolloutResponse) -> str:
        """Start a stopped workload if its dependencies are ready, or check the rollout of a workload that has already
        been started. Return a description of what the workload is still waiting for.

        Return "" once the workload is ready, has completed or has failed.
        """
        workload, is_first_poll = response.workload, name not in self._seen
        self._seen[name] = workload
        self._responses[name] = response
        self._causes.observe(response)
        self._report_interruption(name, response)
        self.crashing.pop(name, None)
        self._waiting.discard(name)
        self._stopping.discard(name)
        unmet = [dependency for dependency in workload.record.spec.after if not self._is_met(dependency, response)]
        if is_stopped(workload) and not has_pending_start(workload) and self.service_of[name] not in self._starts:
            self.failed[name] = f"{self.service_of[name]} was stopped by another command"
            return ""
        try:
            missing = self._start(workload, unmet) if is_stopped(workload) else self._check_rollout(response)
        except RolloutFailed as error:
            if response.blocked_by in self.service_of and response.outcome.reason in ("dependency-failed", ""):
                self._fail_dependent(name, [self.service_of[response.blocked_by]])
                return ""
            self.failed[name] = self._add_last_failure(error.message, name)
            if response.outcome.reason == "rolled-back" and not workload.record.rollback_of:
                return ""  # The whole release was rolled back, possibly because of another service.
            report(f"{self.service_of[name]} failed")
            if response.second_server or response.prefetch_error:  # The new task has never run, so it has no output.
                image_hint = _START_HINT if workload.record.spec.image_digest else _IMAGE_HINT
                self.start_failure_hints[name] = _SECOND_SERVER_HINT if response.second_server else image_hint
            elif response.start_failed:
                self.start_failure_hints[name] = _START_HINT
            else:
                self._report_output(name)
            if self._has_failed_step(workload):  # `compose logs` would show the output of the old tasks.
                hint = f"run `cloudless workload runs {self.namespace}/{name}` to see the steps and their output"
                self.failed[name], self.start_failure_hints[name] = error.message, hint
            return ""
        if not missing:
            self._done.add(name)
            if not is_first_poll:
                self._crash_watch.record_started(workload, time.monotonic())
            report(f"{self.service_of[name]} {_describe_state(workload)}")
        elif failed_dependencies := [
            self.service_of[dependency.workload] for dependency in unmet if dependency.workload in self.failed
        ]:
            self._fail_dependent(name, failed_dependencies)
            return ""
        if missing and unmet and not workload.summary.updated:
            self._waiting.add(name)
            return self._describe_dependencies(unmet)
        return missing

    def _fail_dependent(self, name: str, dependencies: Sequence[str]) -> None:
        self.blocked.add(name)
        self.failed[name] = (
            f"{self.service_of[name]} cannot start because these dependencies failed: {', '.join(dependencies)}"
        )

    def _report_interruption(self, name: str, response: GetRolloutResponse) -> None:
        line = next(iter(ReasonCode.STOPS_FIRST.select(response.waiting, response.reason_codes)), "")
        if line and name not in self._interrupted:
            self._interrupted.add(name)
            report(f"{self.service_of[name]}: {to_compose_terms(line)}")

    def _has_failed_step(self, workload: Workload) -> bool:
        """Return whether a pre-deploy step has failed the awaited rollout, which may have been rolled back since."""
        if not workload.summary.HasField("runs"):
            return False
        name = workload.record.name
        tasks = list_tasks(self._client, self.namespace, name)
        newest = [task for task in tasks if task.desired.task_generation == self._goals[name].generation][-1:]
        has_failed_run = any(task.desired.run and task.state != "COMPLETED" for task in newest)
        return bool(workload.summary.runs.pre_deploy_error) or has_failed_run

    def _report_output(self, name: str) -> None:
        if name not in self._output_reported:
            self._output_reported.add(name)
            report_last_output(self._client, self.namespace, name, self._goals[name].generation)

    def _describe_dependencies(self, unmet: list[StartAfter]) -> str:
        return f"after {', '.join(self.service_of[dependency.workload] for dependency in unmet)}"

    def _start(self, workload: Workload, unmet: list[StartAfter]) -> str:
        if unmet:
            return self._describe_dependencies(unmet)
        if not has_pending_start(workload):
            start_workload(self._client, workload)
        return "starting"

    def _check_rollout(self, response: GetRolloutResponse) -> str:
        record, summary = response.workload.record, response.workload.summary
        current = RolloutTarget(self.namespace, record.name, record.rollout_generation, record.task_generation)
        goal = self._goals.setdefault(record.name, current)
        if summary.failed and goal == current and to_observed_workload(response.workload).has_exited:
            raise RolloutFailed(f"{self.service_of[record.name]} has exited and will not be restarted")
        if response.readiness_failure and not self._are_others_starting(record.name):
            raise RolloutFailed(f"{self.service_of[record.name]} is not ready: {response.readiness_failure}")
        if response.crashing and self._may_recover(record.name):
            return self._record_crashes(record.name, response.crashing)
        is_done, missing = check_rollout(response, goal)
        if response.crashes >= CRASHES_MIN and not is_done:
            return self._record_crashes(record.name, response.last_crash)
        if response.HasField("page_error") and summary.running:
            return self._await_page(record.name, from_message(response.page_error, PageError))
        # Scaling up is not a rollout, so the cluster does not wait until the new replicas have been running for a
        # while.
        is_available = response.available >= summary.desired or not response.HasField("available")
        is_running_job = record.name in self._jobs and summary.active
        if is_done and is_available:
            return "has not completed yet" if is_running_job else ""
        if is_only_stopping(response) and is_available and not is_running_job:
            self._stopping.add(record.name)
        counts = missing.partition(", ")[0]
        if summary.updated < min(summary.active, summary.desired):  # The ready tasks may run the old version.
            counts = f"{summary.updated} of {summary.desired} updated"
        if summary.active > max(summary.updated, summary.desired):  # New tasks are running next to old tasks.
            counts = f"{response.available} of {summary.desired} updated"
        return "; ".join(response.hindrances) or _describe_monitoring(response) or counts

    def _await_page(self, name: str, error: PageError) -> str:
        """Return what the service waits for. Raises RolloutFailed if its home page is overdue."""
        problem = describe_page_error(error)
        if error.is_overdue:
            raise RolloutFailed(f"{self.service_of[name]} is running, but {problem} ({SKIP_CHECK_ADVICE})")
        return problem

    def _are_others_starting(self, name: str) -> bool:
        others = set(self.list_pending()) - {name, *self._waiting, *self.crashing}
        return any(other not in self._responses or not self._responses[other].readiness_failure for other in others)

    def _record_crashes(self, name: str, last_crash: str) -> str:
        if self._responses[name].start_failed:
            self.crashing[name] = f"{self.service_of[name]} cannot start ({last_crash})"
            self.start_failure_hints[name] = _START_HINT
            return f"cannot start ({last_crash})"
        self.start_failure_hints.pop(name, None)
        if name not in self._output_reported:
            report(f"{self.service_of[name]} is crashing ({to_compose_terms(last_crash)})")
            self._report_output(name)
        self.crashing[name] = f"{self.service_of[name]} keeps crashing ({last_crash})"
        return f"crashing ({last_crash})"

    def _may_recover(self, name: str) -> bool:
        """Return whether a crash loop is still within its grace period, which limits the tolerance of `CrashWatch`.

        The grace period requires another service. Jobs that completed before the workload started
        do not count.
        """
        others = self.service_of.keys() - {name} - self._list_jobs_before(name)
        now_s = time.monotonic()
        return bool(others) and now_s - self._crashing_s.setdefault(name, now_s) < GRACE_PERIOD_S

    def _list_jobs_before(self, name: str) -> set[str]:
        after = self._seen[name].record.spec.after if name in self._seen else ()
        jobs = {dependency.workload for dependency in after if dependency.condition == START_CONDITION_COMPLETED}
        return jobs.union(*map(self._list_jobs_before, jobs))

    def _is_met(self, dependency: StartAfter, response: GetRolloutResponse) -> bool:
        name = dependency.workload
        if name not in self.service_of or name in self._done or name in self._stopping:
            return True
        awaited = ReasonCode.AWAITING_WORKLOAD.select(response.hindrances, response.reason_codes)
        is_awaited = has_pending_start(response.workload) or name in awaited.values()
        if name in self.failed and is_awaited:  # The dependency has failed without ever starting.
            return False
        has_started = name in self.failed or (name in self._seen and self._seen[name].summary.running > 0)
        return has_started and dependency.condition == START_CONDITION_STARTED

    def _add_last_failure(self, message: str, name: str) -> str:
        """Append the node and the error of the most recent failed task.

        The error is needed because a task that never started has no output.
        """
        tasks, generation = list_tasks(self._client, self.namespace, name), self._goals[name].generation
        failed = [task for task in tasks if task.state == "FAILED" and task.desired.task_generation == generation]
        if not failed:
            return message
        node, cause = failed[-1].desired.node_id, failed[-1].observed.message
        return f"{message} (on {node})" if cause in message else f"{message} (on {node}: {cause})"


def _build_error(tracker: _StartupTracker, failed: Mapping[str, str], *more: str) -> RolloutFailed:
    causes = [name for name in failed if name not in tracker.blocked] or list(failed)
    started = [tracker.service_of[name] for name in causes if name not in tracker.start_failure_hints]
    if started or not failed:
        hint = f"run `cloudless compose logs {' '.join(started)}` to see the output"
    else:
        hint = "; ".join(dict.fromkeys(tracker.start_failure_hints[name] for name in causes))
    messages = [failed[name] for name in dict.fromkeys((*causes, *failed))]
    return RolloutFailed(to_compose_terms("\n".join((*messages, *more))), hint=hint)


def _describe_monitoring(response: GetRolloutResponse) -> str:
    """Describe a service whose new tasks are all ready, but not yet for long enough. Otherwise return ""."""
    summary, min_ready_s = response.workload.summary, response.workload.record.spec.rollout.min_ready_s
    is_ready = summary.active == summary.ready and summary.updated == summary.desired
    if not (is_ready and min_ready_s and response.HasField("available") and response.available < summary.desired):
        return ""
    return f"ready, monitoring for {min_ready_s:g} s"


def _describe_state(workload: Workload) -> str:
    summary = workload.summary
    if summary.state == "SCHEDULED":
        schedule = workload.record.spec.schedule
        return f"is scheduled; {describe_next_run(schedule.cron, schedule.time_zone, int(time.time() * 1000))}"
    if workload.record.spec.HasField("schedule") and not workload.record.spec.replicas:
        return "skipped: its schedule is suspended"
    if not summary.desired:
        return "skipped: the service has no containers because it is scaled to 0 or no node is eligible to run it"
    if summary.state == "COMPLETED":
        return "has completed"
    return "is running" if summary.desired == 1 else f"is running with {summary.running} containers"
