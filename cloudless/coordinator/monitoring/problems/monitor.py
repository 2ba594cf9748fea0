"""Provide the list of the cluster's problems to the API handlers and the metrics.

Every open console polls the status once per second, so the expensive steps are cached. Workloads are scanned once per
store revision, and the few suspected workloads are analyzed at most once per second while the state is unchanged.

The cluster state does not record the start of every problem. Such a problem gets the time at which this coordinator
first detected it, which `run` keeps accurate while nobody requests the status.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

from loguru import logger

from cloudless.coordinator.identity.caller import allowed_namespaces, may_see
from cloudless.coordinator.monitoring.problems.cause_check import CauseCheck
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_groups.arrangement import arrange_problems
from cloudless.core.monitoring.problems.backup_problems import is_last_backup_missing
from cloudless.core.monitoring.problems.coordinator_problems import Observations
from cloudless.core.monitoring.problems.node_contents import ContentsIndex
from cloudless.core.monitoring.problems.node_problems import find_node_problems
from cloudless.core.monitoring.problems.problem_list import (
    Suspects,
    WorkloadProblems,
    find_suspects,
    find_workload_problems,
    list_problems,
)
from cloudless.core.monitoring.problems.rule_guard import RuleGuard, report_failed_rules
from cloudless.core.state.preview_catalog import is_production
from cloudless.ports import Clock

REFRESH_PERIOD_S = 5.0
ANALYSIS_MAX_AGE_S = 1.0
SLOW_ANALYSIS_S = 0.05
SLOW_ANALYSIS_REUSE_S = 2.0
"""How long the result of a slow analysis is reused although the state has changed.

During an outage in a large cluster, the state changes continuously, and the event loop is needed for the recovery.
"""


class ProblemMonitor:
    """Computes the cluster's problems.

    `observe` returns the facts that are not stored in etcd. Without it, the coordinators are assumed to be healthy.
    """

    def __init__(
        self,
        replica: Replica,
        clock: Clock,
        observe: Callable[[], Observations] | None = None,
        logs: CauseCheck | None = None,
    ) -> None:
        self._logs = logs
        self._replica = replica
        self._clock = clock
        self._observe = observe or (lambda: Observations(leader_id="unknown"))
        self._state_version: tuple[int, int] | None = None
        self._suspects = Suspects({}, {})
        self._workloads = WorkloadProblems()
        self._analyzed_at_s = 0.0
        self._reuse_until_s = 0.0
        self._since_ms: dict[str, int] = {}
        self._scan_errors: dict[str, Exception] = {}
        self._analysis_errors: dict[str, Exception] = {}
        self._logged_rules: set[str] = set()

    async def run(self) -> None:
        """Record the start times of new problems periodically."""
        await self._replica.loaded.wait()
        while True:
            await self._clock.sleep(REFRESH_PERIOD_S)
            self.list_all()

    def list_all(self) -> list[ClusterProblem]:
        """Return the problems of all namespaces except previews, which must not alert anyone."""
        problems = self._list(restricted=False)
        self._since_ms = {problem.id: problem.since_ms for problem in problems}
        if self._logs is not None:
            self._logs.track(problems)
        return problems

    def list_visible(self, selected: str = "") -> list[ClusterProblem]:
        """Return the problems that the current caller may see. A preview is omitted unless it is `selected`."""
        if (restricted := bool(allowed_namespaces())) or not is_production(self._replica.machine, selected):
            return self._list(restricted=restricted, selected=selected)
        return self.list_all()

    def is_last_backup_missing(self) -> bool:
        return is_last_backup_missing(self._replica.machine, self._observe())

    def list_by_node(self, node_ids: Iterable[str]) -> dict[str, list[ClusterProblem]]:
        """Return the problems of the given nodes as the current caller may see them. No workload is analyzed."""
        view = self._replica.machine
        contents, restricted = ContentsIndex(view, may_see), bool(allowed_namespaces())
        problems = {}
        for node_id in node_ids:
            found = find_node_problems(view.nodes[node_id], contents.get, restricted=restricted)
            dated = [self._add_start_time(problem) for problem in found]
            problems[node_id] = arrange_problems(view, dated, self._clock.wall_ms()) if dated else []
        return problems

    def _list(self, *, restricted: bool, selected: str = "") -> list[ClusterProblem]:
        view, now_ms = self._replica.machine, self._clock.wall_ms()
        workloads = self._analyze_workloads(now_ms)

        def is_visible(namespace: str) -> bool:
            return (not restricted or may_see(namespace)) and (namespace == selected or is_production(view, namespace))

        errors = self._scan_errors | self._analysis_errors
        guard = RuleGuard(errors)
        found = list_problems(view, self._observe(), workloads, now_ms, is_visible, restricted=restricted, guard=guard)
        if errors:
            found.append(report_failed_rules(errors))
        problems = [self._add_start_time(self._logs.annotate(problem) if self._logs else problem) for problem in found]
        problems = guard.run(arrange_problems, view, problems, now_ms) or problems
        for rule in errors.keys() - self._logged_rules:
            logger.opt(exception=errors[rule]).error("cannot list all problems, because {} failed", rule)
            self._logged_rules.add(rule)
        return problems

    def _add_start_time(self, problem: ClusterProblem) -> ClusterProblem:
        if problem.since_ms:
            return problem
        return replace(problem, since_ms=self._since_ms.setdefault(problem.id, self._clock.wall_ms()))

    def _analyze_workloads(self, now_ms: int) -> WorkloadProblems:
        view, now_s = self._replica.machine, self._clock.monotonic_s()
        state_version = (view.revision, self._replica.resets_total)
        if now_s < self._reuse_until_s:
            return self._workloads
        if state_version != self._state_version:
            self._scan_errors.clear()
            self._suspects = find_suspects(view, RuleGuard(self._scan_errors))
        elif now_s - self._analyzed_at_s < ANALYSIS_MAX_AGE_S:
            return self._workloads
        self._analysis_errors.clear()
        guard = RuleGuard(self._analysis_errors)
        try:
            self._workloads = find_workload_problems(view, self._suspects, now_ms, guard=guard)
        except Exception as error:  # a workload that the scheduler cannot plan must not hide all other problems
            logger.debug("cannot plan the workloads to find unplaced tasks: {!r}", error)
            self._workloads = find_workload_problems(view, self._suspects, now_ms, plan=False, guard=guard)
        self._state_version, self._analyzed_at_s = state_version, now_s
        if (finished_s := self._clock.monotonic_s()) - now_s > SLOW_ANALYSIS_S:
            self._reuse_until_s = finished_s + SLOW_ANALYSIS_REUSE_S
        return self._workloads
