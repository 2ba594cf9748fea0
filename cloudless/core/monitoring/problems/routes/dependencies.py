"""Find the workloads, such as a database, that may explain why an application's requests fail or are slow."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cloudless.core.compose_labels import SERVICE_ANNOTATION, STOPPED_ANNOTATION
from cloudless.core.model import StartCondition, TaskState, WorkloadRecord
from cloudless.core.model.network.service_fault import BACKUP_FREEZE, DISCONNECTED, PAUSED, PORT_CLOSED
from cloudless.core.monitoring.cluster_problem import CRITICAL, ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.routes.route_facts import RouteFacts, is_scaled_to_zero, name_of
from cloudless.core.text.qualified_names import qualified

TASK_STATES = {
    PAUSED: "is paused",
    PORT_CLOSED: "has closed its port",
    DISCONNECTED: "is disconnected from its network",
}
COINCIDENCE_MS = 300_000
"""An undeclared dependency is suspected only if it became unavailable within this time of the route's failure."""
FREEZE_DETECTION_MS = 60_000
"""A freeze does not explain a failure that started more than this long before an agent detected the freeze."""


class UnavailableDependency(NamedTuple):
    """`state` completes a sentence about the workload. `action` makes the workload available again."""

    name: str
    state: str
    since_ms: int
    problem: ClusterProblem | None = None
    action: ProblemAction | None = None
    is_declared: bool = False


def find_unavailable_dependencies(
    facts: RouteFacts, record: WorkloadRecord, since_ms: int
) -> Iterator[UnavailableDependency]:
    """Many projects omit `depends_on`, so the other unrouted workloads of the namespace are also considered."""
    neighbors = _map_neighbors(facts, record)
    declared = _list_declared(record, neighbors)
    for name in declared:
        if name not in neighbors:
            yield UnavailableDependency(f"{record.namespace}/{name}", "does not exist", 0, is_declared=True)
        elif dependency := _examine(facts, neighbors[name]):
            yield dependency._replace(is_declared=True)
    for other in _list_undeclared(neighbors, declared):
        dependency = _examine(facts, other)
        if dependency and abs(dependency.since_ms - since_ms) <= COINCIDENCE_MS:
            yield dependency


def list_dependencies(facts: RouteFacts, record: WorkloadRecord) -> list[str]:
    """Return the declared dependencies that appear to work. A lock or a changed password leaves a database ready."""
    neighbors = _map_neighbors(facts, record)
    declared = (neighbors[name] for name in _list_declared(record, neighbors) if name in neighbors)
    return [name_of(other) for other in declared if _examine(facts, other) is None]


def list_possible_dependencies(
    facts: RouteFacts, record: WorkloadRecord
) -> tuple[list[WorkloadRecord], list[WorkloadRecord]]:
    """Return the declared dependencies, and the workloads that may be undeclared ones."""
    neighbors = _map_neighbors(facts, record)
    declared = _list_declared(record, neighbors)
    return [neighbors[name] for name in declared if name in neighbors], _list_undeclared(neighbors, declared)


def find_frozen_workload(facts: RouteFacts, record: WorkloadRecord, since_ms: int) -> str:
    """Return the name of the workload, or of a possible dependency, if a backup has frozen it. Otherwise return ""."""
    neighbors = _map_neighbors(facts, record)
    declared = _list_declared(record, neighbors)
    others = [other for name, other in sorted(neighbors.items()) if name in declared or not other.spec.service.routes]
    for other in (record, *others):
        for _, fault in facts.list_task_reports(other):
            if fault.reason == BACKUP_FREEZE and fault.since_ms <= since_ms + FREEZE_DETECTION_MS:
                return name_of(other)
    return ""


def _map_neighbors(facts: RouteFacts, record: WorkloadRecord) -> dict[str, WorkloadRecord]:
    return {
        name: workload.record
        for (namespace, name), workload in facts.view.workloads.items()
        if namespace == record.namespace and name != record.name and not workload.record.deleted_at_ms
    }


def _list_declared(record: WorkloadRecord, neighbors: dict[str, WorkloadRecord]) -> list[str]:
    """Return the direct and indirect dependencies, except for jobs."""
    names: list[str] = []
    pending = [record]
    while pending:
        for after in pending.pop().spec.after:
            if after.condition is not StartCondition.COMPLETED and after.workload not in (record.name, *names):
                names.append(after.workload)
                pending += [neighbors[after.workload]] if after.workload in neighbors else []
    return names


def _list_undeclared(neighbors: dict[str, WorkloadRecord], declared: list[str]) -> list[WorkloadRecord]:
    others = (other for name, other in sorted(neighbors.items()) if name not in declared)
    return [other for other in others if not other.spec.service.routes and not other.spec.schedule]


def _examine(facts: RouteFacts, record: WorkloadRecord) -> UnavailableDependency | None:
    name = name_of(record)
    if is_scaled_to_zero(record):
        return UnavailableDependency(name, "is stopped", record.updated_at_ms, action=_build_start_action(record))
    if problem := next((problem for problem in facts.list_problems([name]) if problem.severity == CRITICAL), None):
        return UnavailableDependency(name, "has no ready replica", problem.since_ms, problem)
    restart = build_action("workload restart", record.namespace, record.name)
    for _, fault in facts.list_task_reports(record):
        if state := TASK_STATES.get(fault.reason):
            return UnavailableDependency(name, state, fault.since_ms, action=restart)
    tasks = facts.list_tasks(record)
    reports = [task.observed for task in tasks if task.observed]
    if not reports or any(report.state is TaskState.RUNNING and report.ready for report in reports):
        return None
    changed_ms = max(max(report.started_at_ms, report.finished_at_ms) for report in reports)
    if any(task.active for task in tasks):
        return UnavailableDependency(name, "is not ready", changed_ms)
    has_served = any(report.ports for report in reports)  # otherwise it is a job
    return UnavailableDependency(name, "has exited", changed_ms, action=restart) if has_served else None


def _build_start_action(record: WorkloadRecord) -> ProblemAction:
    namespace, name = record.namespace, record.name
    if STOPPED_ANNOTATION in record.annotations:
        service = record.annotations.get(SERVICE_ANNOTATION, name)
        return build_action("compose start", namespace, name, arguments=f"-p {namespace} {service}")
    return build_action("workload scale", namespace, name, arguments=f"{qualified(namespace, name)} --replicas 1")
