"""Decide which problems may result from the outage of a node, or from the recovery after that outage."""

from __future__ import annotations

from cloudless.core.model import NotifiedProblem
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_groups.faults import OFFLINE, is_node_outage, key_of
from cloudless.core.monitoring.problem_groups.grouping import ProblemGroup

FAILED_ATTEMPTS = frozenset(
    {
        "backup-failing",
        "backup-not-copied",
        "run-failed",
        "schedule-stalled",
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


def outage_key_of(key: str) -> str:
    """Return the key that an outage of the problem's subject would have."""
    return f"{OFFLINE}/{key.partition('/')[2]}"


def list_namespaces(group: ProblemGroup) -> set[str]:
    names = (name for problem in (group.root, *group.related) for name in (*problem.workloads, *problem.volumes))
    return {name.partition("/")[0] for name in names}


def may_result_from(problem: ClusterProblem, outage: NotifiedProblem) -> bool:
    """Return whether a node's outage may explain a problem that does not name the outage as its cause.

    Examples are an application that has lost its database, and a Docker engine that is starting after the boot.
    """
    if is_node_outage(key_of(problem)) or problem.kind.startswith("certificate-"):
        return False
    if problem.kind in FAILED_ATTEMPTS or problem.kind == "tasks-unplaced":
        return True  # any node may store or verify the backups of a namespace, or have capacity for its tasks
    namespace, separator, _ = problem.subject.partition("/")
    return namespace in outage.namespaces if separator else outage_key_of(key_of(problem)) == outage_key_of(outage.key)
