"""Group the cluster's problems by root cause, so that one failure results in one notification."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from cloudless.core.cluster_problem import CRITICAL, WARNING, ClusterProblem
from cloudless.core.model import NotifiedProblem
from cloudless.core.model.node_condition import SHUTTING_DOWN
from cloudless.core.problems.catalog import WORKLOAD_KINDS

_OFFLINE = "node-offline"
_EQUIVALENT_KINDS = {SHUTTING_DOWN: _OFFLINE, "no-leader": "no-quorum"}
FAILED_ATTEMPTS = frozenset(
    {
        "backup-failing",
        "backup-not-copied",
        "run-failed",
        "state-backup-check-failed",
        "state-backup-failing",
        "state-backup-incomplete",
        "state-backup-overdue",
        "volume-backup-failed",
        "volume-backup-overdue",
        "volume-backup-pruning-failed",
        "volume-backup-unverified",
    }
)
"""The kinds of problems that outlast their cause, because only the next successful run or backup clears them."""


@dataclass(slots=True)
class ProblemGroup:
    """A root cause and the problems that are sent with it."""

    root: ClusterProblem
    related: list[ClusterProblem] = field(default_factory=list)


def key_of(problem: ClusterProblem) -> str:
    """Return an identifier that, unlike the ID, stays the same while one failure passes through several kinds."""
    kind = "workload" if problem.kind.startswith("workload-") else _EQUIVALENT_KINDS.get(problem.kind, problem.kind)
    return f"{kind}/{problem.subject}"


def group_by_cause(problems: Sequence[ClusterProblem]) -> dict[str, ProblemGroup]:
    """Return the groups by the key of their root cause. Every problem is in exactly one group."""
    by_id = {problem.id: problem for problem in problems}
    groups: dict[str, ProblemGroup] = {}
    for problem in problems:
        root = _find_root(problem, by_id)
        group = groups.setdefault(key_of(root), ProblemGroup(root))
        if problem is not group.root:
            group.related.append(problem)
    return groups


def _find_root(problem: ClusterProblem, by_id: dict[str, ClusterProblem]) -> ClusterProblem:
    if problem.severity == CRITICAL and not problem.subject:
        return problem  # a failure of the whole cluster must be sent even if its causes were sent before
    for _ in by_id:  # bounds the search if the causes form a cycle
        causes = [by_id[cause] for cause in problem.causes if cause in by_id and by_id[cause].severity != WARNING]
        if not causes:
            break
        problem = causes[0]
    return problem


def is_outage(key: str) -> bool:
    """Return whether the key identifies a node that is offline or shutting down."""
    return key.startswith(f"{_OFFLINE}/")


def outage_key_of(key: str) -> str:
    """Return the key that an outage of the problem's subject would have."""
    return f"{_OFFLINE}/{key.partition('/')[2]}"


def list_namespaces(group: ProblemGroup) -> set[str]:
    names = (name for problem in (group.root, *group.related) for name in (*problem.workloads, *problem.volumes))
    return {name.partition("/")[0] for name in names}


def list_disrupted_namespaces(outage: ProblemGroup) -> set[str]:
    """Return the namespaces in which an outage currently leaves a workload without any ready replica."""
    unavailable = (problem for problem in outage.related if problem.causes and problem.severity == CRITICAL)
    return {problem.subject.partition("/")[0] for problem in unavailable}


def is_workload_problem_in(problem: ClusterProblem, namespaces: set[str]) -> bool:
    return problem.kind in WORKLOAD_KINDS and problem.subject.partition("/")[0] in namespaces


def may_result_from(problem: ClusterProblem, outage: NotifiedProblem) -> bool:
    """Return whether a node's outage may explain a problem that does not name the outage as its cause.

    Examples are an application that has lost its database, and a Docker engine that is starting after the boot.
    """
    if is_outage(key_of(problem)):
        return False
    if problem.kind in FAILED_ATTEMPTS or problem.kind == "tasks-unplaced":
        return True  # any node may store or verify the backups of a namespace, or have capacity for its tasks
    namespace, separator, _ = problem.subject.partition("/")
    return namespace in outage.namespaces if separator else outage_key_of(key_of(problem)) == outage.key
