"""Derive the problems of schedules and pre-deploy hooks from the run histories."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.model import RunHistory, WorkloadRecord
from cloudless.core.model.run import Run, RunState
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.release_problems import build_rollback_action
from cloudless.core.monitoring.problems.workload_problems import Blockers
from cloudless.core.monitoring.problems.workloads.crashes import describe_final_exit
from cloudless.core.network.external_access.host_port_conflicts import matches_placement
from cloudless.core.orchestration.runs import status
from cloudless.core.orchestration.runs.due_times import CLOCK_ERROR_MS
from cloudless.core.orchestration.runs.run_tasks import RUN_SLOT
from cloudless.core.orchestration.start_order.conditions import check_dependencies
from cloudless.core.orchestration.unhealthy_replicas import STARTUP_GRACE_MS
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import is_compose_service
from cloudless.core.tasks.crash_history import FailureReason
from cloudless.core.text.durations import format_duration
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.task_binding import find_binding

STALL_MIN_MS = 300_000


def find_run_problems(view: View, blockers: Blockers, now_ms: int) -> Iterator[ClusterProblem]:
    for namespace, name in sorted(view.entries_of(RunHistory)):
        workload = view.workloads.get((namespace, name))
        if workload is not None and workload.record.spec.replicas and not workload.record.deleted_at_ms:
            yield from filter(None, _RunAnalysis(view, workload.record, blockers, now_ms).list_findings())


class _RunAnalysis:
    def __init__(self, view: View, record: WorkloadRecord, blockers: Blockers, now_ms: int) -> None:
        self._view = view
        self._record = record
        self._blockers = blockers
        self._now_ms = now_ms
        self._history = status.read_history(view, record)
        self._name = f"{record.namespace}/{record.name}"
        self._argument = qualified(record.namespace, record.name)

    def list_findings(self) -> list[ClusterProblem | None]:
        if self._record.spec.schedule is None:
            return [self._find_failed_step() or self._find_rolled_back_step()]
        if status.is_automation_paused(self._view):
            return [self._find_failed_run()]
        findings = [self._find_failed_run(), self._find_schedule_error() or self._find_delay()]
        return findings if any(findings) else [self._find_missed_run() or self._find_stall()]

    def _find_failed_step(self) -> ClusterProblem | None:
        if (run := status.find_failed_step(self._view, self._record)) is None:
            return None
        error = status.describe_failed_step(run)
        restart = self._build_action("workload restart")
        fix = f"Deploy a corrected version, or run {restart} to try again."
        return self._report_failure(
            "pre-deploy-failed", run, f"{self._name} cannot be deployed, because {error}", fix, [restart]
        )

    def _find_rolled_back_step(self) -> ClusterProblem | None:
        if (run := status.find_rolled_back_step(self._history, self._record)) is None:
            return None
        message = f"{self._name} was rolled back, because {status.describe_failed_step(run)}"
        revert = "apply the previous manifests of the workload and of the workloads that depend on it"
        actions = [build_rollback_action(self._record)] if is_compose_service(self._record) else []
        fix = f"Deploy a corrected version, or {f'run {actions[0]}' if actions else revert}."
        return self._report_failure("pre-deploy-failed", run, message, fix, actions)

    def _find_failed_run(self) -> ClusterProblem | None:
        run = status.find_last_result(self._history)
        if run is None or not run.failed:
            return None
        retry, message = self._build_action("workload run"), f"run {run.number} of {self._name} failed: {run.message}"
        return self._report_failure("run-failed", run, message, f"Run {retry} to try again.", [retry])

    def _find_schedule_error(self) -> ClusterProblem | None:
        ahead_ms = self._history.handled_until_ms - self._now_ms
        if self._history.schedule_error:
            return self._report_block(self._history.schedule_error, "Correct the schedule and apply it again.")
        if ahead_ms <= CLOCK_ERROR_MS:
            return None
        return self._report_block(
            f"no run starts for {format_duration(ahead_ms / 1000)}, because a coordinator's clock is or was wrong",
            "Correct the clocks of the coordinators. To restart the schedule from the current time, run "
            f"`cloudless workload scale {self._argument} 0` and then `cloudless workload scale {self._argument} 1`.",
        )

    def _find_delay(self) -> ClusterProblem | None:
        """Report due times that get no run. Waiting for a run that is within its timeout is normal."""
        newest = next((run for run in reversed(self._history.runs) if run.due_ms), None)
        if newest is None or newest.state not in (RunState.PENDING, RunState.SKIPPED):
            return None
        live = status.list_live_run_tasks(self._view, self._record)
        if stuck := next((task.desired for task in live if task.desired.node_id in self._blockers), None):
            return self._report_block(
                f"run {stuck.run} may still be running on node {stuck.node_id}",
                f"Fix the problem on {stuck.node_id}. If the node is permanently lost, run `cloudless node remove`.",
                [stuck.node_id],
                since_ms=newest.skipped_from_ms or newest.due_ms,
            )
        pending = next((run for run in self._history.runs if run.state is RunState.PENDING), None)
        if live or pending is None or self._now_ms - pending.created_at_ms < STARTUP_GRACE_MS:
            return None
        explain, owner = self._build_action("workload explain"), self._record.spec.container.sidecar_of.workload
        awaits_others = owner or check_dependencies(self._view, self._record, self._now_ms, {})
        return self._report_block(
            f"run {pending.number} has not started: {pending.message}",
            f"Run {explain} for details. The run starts as soon as it can.",
            self._list_required_nodes(),
            since_ms=pending.created_at_ms,
            reason=FailureReason.DEPENDENCY.value if awaits_others else "",
            actions=[explain],
        )

    def _find_missed_run(self) -> ClusterProblem | None:
        due_ms = self._history.next_due_ms
        if not 0 < due_ms <= self._now_ms - STALL_MIN_MS:
            return None
        fix = "Run `cloudless doctor` to check the coordinators."
        return self._report_stall("missed", "the leader has not created the run that is due", fix, due_ms)

    def _find_stall(self) -> ClusterProblem | None:
        """Report runs that never finish. A job that regularly outlasts its period, but succeeds, is not stalled."""
        runs = self._history.runs
        if (first := status.find_first_unsuccessful(self._history)) is None:
            return None
        successes = [run for run in runs if run.state is RunState.SUCCEEDED and run.started_at_ms and not run.args]
        allowed_ms = max([STALL_MIN_MS, *(2 * (run.finished_at_ms - run.started_at_ms) for run in successes)])
        task = self._view.tasks.get(first.task_id)
        start_ms = task.desired.created_at_ms if task else first.created_at_ms
        if all(run.due_ms <= start_ms for run in runs) or self._now_ms - start_ms < allowed_ms:
            return None
        if first.state is RunState.STOPPED:
            cause = f"every run since run {first.number} was replaced by the next one before it finished"
            return self._report_stall("replaced", cause, "Run the job less often, or change `overlap`.", start_ms)
        detail = task.observed.message if task and task.observed else first.message
        cause = f"run {first.number} has not finished, although the next run is due" + (
            f" ({detail})" if detail else ""
        )
        stop = f"If the run hangs, run `cloudless task stop {task.id}`. " if task else ""
        return self._report_stall("unfinished", cause, f"{stop}A `timeout` ends such runs automatically.", start_ms)

    def _list_required_nodes(self) -> list[str]:
        """Return the nodes to which volumes or placement rules restrict the workload or its dependencies."""
        namespace, spec = self._record.namespace, self._record.spec
        names = (self._record.name, spec.container.sidecar_of.workload, *(entry.workload for entry in spec.after))
        records = (workload.record for name in names if (workload := self._view.workloads.get((namespace, name))))
        return sorted({node_id for record in records for node_id in self._list_nodes_of(record)})

    def _list_nodes_of(self, record: WorkloadRecord) -> list[str]:
        binding = find_binding(self._view, record.namespace, record.name, record.spec.volumes, RUN_SLOT)
        if binding.place is not None:
            return [binding.place.node_id]
        placement = record.spec.placement
        allowed = [node.id for node in self._view.nodes.values() if matches_placement(placement, node)]
        return allowed if all(node_id in self._blockers for node_id in allowed) else []

    def _build_action(self, subcommand: str, options: str = "") -> ProblemAction:
        return build_action(
            subcommand, self._record.namespace, self._record.name, arguments=f"{self._argument} {options}"
        )

    def _report_failure(
        self, kind: str, run: Run, message: str, fix: str, actions: Sequence[ProblemAction]
    ) -> ClusterProblem:
        if run.started_at_ms:
            logs = self._build_action("workload runs", f"--logs {run.number}")
            fix, actions = f"Run {logs} to see the output. {fix}", [logs, *actions]
        task = self._view.tasks.get(run.task_id)
        first = None if run.step else status.find_first_unsuccessful(self._history)
        return build_problem(
            kind,
            self._name,
            message,
            fix,
            since_ms=(first if first and first.number < run.number else run).finished_at_ms,
            reason="timeout" if run.state is RunState.TIMED_OUT else str(describe_final_exit(task)[0] if task else ""),
            actions=actions,
            causes=self._list_causes([run.node_id] if run.exit_code is None else []),
            workloads=[self._name],
            tasks=filter(None, [run.task_id]),
        )

    def _report_block(
        self,
        cause: str,
        fix: str,
        node_ids: Sequence[str] = (),
        *,
        since_ms: int = 0,
        reason: str = "",
        actions: Sequence[ProblemAction] = (),
    ) -> ClusterProblem:
        return build_problem(
            "schedule-blocked",
            self._name,
            f"the schedule of {self._name} is blocked: {cause}",
            fix,
            since_ms=since_ms,
            causes=self._list_causes(node_ids),
            reason=reason,
            actions=actions,
            workloads=[self._name],
        )

    def _report_stall(self, reason: str, cause: str, fix: str, since_ms: int) -> ClusterProblem:
        runs = self._build_action("workload runs")
        return build_problem(
            "schedule-stalled",
            self._name,
            f"the schedule of {self._name} produces no successful runs: {cause}",
            f"Run {runs} to see the recent runs. {fix}",
            since_ms=since_ms,
            reason=reason,
            actions=[runs],
            workloads=[self._name],
        )

    def _list_causes(self, node_ids: Sequence[str]) -> list[str]:
        return [problem.id for node_id in node_ids for problem in self._blockers.get(node_id, ())]
