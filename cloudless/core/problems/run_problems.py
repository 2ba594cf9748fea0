"""Derive the problems of schedules and pre-deploy hooks from the run histories."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.cluster_problem import ClusterProblem
from cloudless.core.external_access.host_port_conflicts import matches_placement
from cloudless.core.keys import Kind
from cloudless.core.model import WorkloadRecord
from cloudless.core.model.run import Run, RunState
from cloudless.core.orchestration.runs import status
from cloudless.core.orchestration.runs.due_times import CLOCK_ERROR_MS
from cloudless.core.orchestration.runs.run_tasks import RUN_SLOT
from cloudless.core.orchestration.unhealthy_replicas import STARTUP_GRACE_MS
from cloudless.core.problems.catalog import build_problem
from cloudless.core.problems.workload_problems import Blockers
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import is_compose_service
from cloudless.core.text.durations import format_duration
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.task_binding import find_binding


def find_run_problems(view: View, blockers: Blockers, now_ms: int) -> Iterator[ClusterProblem]:
    for namespace, name in sorted(view.entries_of(Kind.RUNS)):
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
        return [self._find_failed_run(), self._find_schedule_error() or self._find_delay()]

    def _find_failed_step(self) -> ClusterProblem | None:
        if (run := status.find_failed_step(self._view, self._record)) is None:
            return None
        error = status.describe_failed_step(run)
        fix = f"Deploy a corrected version, or run `cloudless workload restart {self._argument}` to try again."
        return self._report_failure("pre-deploy-failed", run, f"{self._name} cannot be deployed, because {error}", fix)

    def _find_rolled_back_step(self) -> ClusterProblem | None:
        if (run := status.find_rolled_back_step(self._history, self._record)) is None:
            return None
        message = f"{self._name} was rolled back, because {status.describe_failed_step(run)}"
        revert = "apply the previous manifests of the workload and of the workloads that depend on it"
        if is_compose_service(self._record):
            revert = f"run `cloudless compose rollback -p {self._record.namespace}`"
        return self._report_failure("pre-deploy-failed", run, message, f"Deploy a corrected version, or {revert}.")

    def _find_failed_run(self) -> ClusterProblem | None:
        run = status.find_last_result(self._history)
        if run is None or not run.failed:
            return None
        fix = f"Run `cloudless workload run {self._argument}` to try again."
        return self._report_failure("run-failed", run, f"run {run.number} of {self._name} failed: {run.message}", fix)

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
            )
        pending = next((run for run in self._history.runs if run.state is RunState.PENDING), None)
        if live or pending is None or self._now_ms - pending.created_at_ms < STARTUP_GRACE_MS:
            return None
        return self._report_block(
            f"run {pending.number} has not started: {pending.message}",
            f"Run `cloudless workload explain {self._argument}` for details. The run starts as soon as it can.",
            self._list_required_nodes(),
        )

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

    def _report_failure(self, kind: str, run: Run, message: str, fix: str) -> ClusterProblem:
        if run.started_at_ms:
            fix = f"Run `cloudless workload runs {self._argument} --logs {run.number}` to see the output. {fix}"
        return build_problem(
            kind,
            self._name,
            message,
            fix,
            since_ms=run.finished_at_ms,
            causes=self._list_causes([run.node_id] if run.exit_code is None else []),
            workloads=[self._name],
            tasks=filter(None, [run.task_id]),
        )

    def _report_block(self, reason: str, fix: str, node_ids: Sequence[str] = ()) -> ClusterProblem:
        message, causes = f"the schedule of {self._name} is blocked: {reason}", self._list_causes(node_ids)
        return build_problem("schedule-blocked", self._name, message, fix, causes=causes, workloads=[self._name])

    def _list_causes(self, node_ids: Sequence[str]) -> list[str]:
        return [problem.id for node_id in node_ids for problem in self._blockers.get(node_id, ())]
