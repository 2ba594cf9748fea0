"""Link the problems of workloads to those of their dependencies and releases, so that one failure has one root."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from cloudless.core.monitoring.cluster_problem import CRITICAL, WARNING, ClusterProblem
from cloudless.core.monitoring.problems.workloads.downtime import OUTAGE_GRACE_MS
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.crash_history import FailureReason

_SYMPTOMS = (FailureReason.HEALTH_CHECK, FailureReason.EXITED, FailureReason.NOT_READY)
"""The reasons that an unavailable dependency can explain."""
_WRITE_FAILURES = ("no-quorum", "no-leader", "etcd-full")


def link_workload_causes(view: View, problems: Sequence[ClusterProblem]) -> list[ClusterProblem]:
    """Add causes to problems that have none. The order is unchanged, and the links never form a cycle."""
    graph = _CauseGraph(problems)
    for problem in problems:
        if problem.kind == "schedule-stalled" and problem.reason == "missed":
            graph.link(problem, [other for other in problems if other.kind in _WRITE_FAILURES])
        elif _is_workload_failure(problem) or problem.kind == "schedule-blocked":
            failures = graph.list_failures(_list_dependencies(view, problem.subject))
            graph.link(problem, [failure for failure in failures if _explains(failure, problem)])
    for problem in problems:
        if problem.kind in ("release-failed", "rollout-failed") and problem.severity != WARNING:
            _link_deployment(graph, problem)
    return [graph.by_id[problem.id] for problem in problems]


class _CauseGraph:
    def __init__(self, problems: Sequence[ClusterProblem]) -> None:
        self.by_id = {problem.id: problem for problem in problems}
        self._failure_ids: dict[str, list[str]] = {}
        for problem in filter(_is_workload_failure, problems):
            self._failure_ids.setdefault(problem.subject, []).append(problem.id)

    def list_failures(self, workloads: Iterable[str]) -> list[ClusterProblem]:
        return [self.by_id[failure_id] for name in workloads for failure_id in self._failure_ids.get(name, ())]

    def link(self, problem: ClusterProblem, causes: Sequence[ClusterProblem]) -> None:
        cause_ids = tuple(cause.id for cause in causes if not self._results_from(cause.id, problem.id))
        if cause_ids and not self.by_id[problem.id].causes:
            self.by_id[problem.id] = replace(problem, causes=cause_ids)

    def _results_from(self, problem_id: str, root_id: str) -> bool:
        ids = [problem_id]
        for known in filter(None, map(self.by_id.get, ids)):
            ids.extend(cause for cause in known.causes if cause not in ids)
        return root_id in ids


def _link_deployment(graph: _CauseGraph, deployment: ClusterProblem) -> None:
    """A release causes the failures that started with it. Older failures, and any with another cause, explain it."""
    failures = graph.list_failures(deployment.workloads)
    if deployment.kind == "release-failed":
        for failure in failures:
            if not 0 < failure.since_ms < deployment.since_ms - OUTAGE_GRACE_MS:
                graph.link(failure, [deployment])
    if all(deployment.id not in failure.causes for failure in graph.list_failures(deployment.workloads)):
        graph.link(deployment, failures)


def _is_workload_failure(problem: ClusterProblem) -> bool:
    is_failed_run = problem.kind in ("pre-deploy-failed", "run-failed")
    return is_failed_run or (problem.kind.startswith("workload-") and problem.severity != WARNING)


def _list_dependencies(view: View, subject: str) -> list[str]:
    namespace, _, name = subject.partition("/")
    if (workload := view.workloads.get((namespace, name))) is None:
        return []
    spec = workload.record.spec
    names = dict.fromkeys((spec.container.sidecar_of.workload, *(entry.workload for entry in spec.after)))
    return [f"{namespace}/{other}" for other in names if other]


def _explains(dependency: ClusterProblem, problem: ClusterProblem) -> bool:
    if problem.reason == FailureReason.DEPENDENCY:
        return True
    was_first = dependency.since_ms <= problem.since_ms + OUTAGE_GRACE_MS
    return dependency.severity == CRITICAL and problem.reason in _SYMPTOMS and was_first
