"""Identify the fault behind a problem.

One fault can pass through several kinds of problems, or appear as several of them. Its key stays the same. Keys are
stored in silences and in the delivery state of notifications.
"""

from __future__ import annotations

from cloudless.core.model.node_condition import DISK_FAILED, POOL_BROKEN, SHUTTING_DOWN
from cloudless.core.monitoring.cluster_problem import SEVERITIES, WARNING, ClusterProblem

OFFLINE = "node-offline"
FAILED_OVER = "volume-failed-over"
WORKLOAD = "workload"
DEPLOYMENT_KINDS = ("release-failed", "rollout-failed")
SYMPTOM_KINDS = ("route-port-closed", "route-failing", *DEPLOYMENT_KINDS)
"""The kinds that belong to the fault of their workload. An earlier kind says more about the cause."""
_EQUIVALENT_KINDS = {
    SHUTTING_DOWN: OFFLINE,
    "no-leader": "no-quorum",
    "pre-deploy-failed": WORKLOAD,
    "schedule-blocked": "run-failed",
    "schedule-stalled": "run-failed",
}


def key_of(problem: ClusterProblem) -> str:
    """A rollback or an unused port can be listed for months, so it does not belong to the fault of its workload."""
    if problem.kind in SYMPTOM_KINDS and problem.severity != WARNING:
        return f"{WORKLOAD}/{problem.workloads[0] if len(problem.workloads) == 1 else problem.subject}"
    return normalize_key(problem.id)


def normalize_key(key: str) -> str:
    """Return the fault key for a problem ID, or for a stored key, which may be a problem ID."""
    kind, _, subject = key.partition("/")
    if kind == "workload-mixed-images":  # this warning can last, and must not delay the all-clear of an outage
        return key
    family = kind.partition("-")[0]
    return f"{family if family in (WORKLOAD, 'certificate') else _EQUIVALENT_KINDS.get(kind, kind)}/{subject}"


def is_rollback(problem: ClusterProblem) -> bool:
    return problem.kind in DEPLOYMENT_KINDS and problem.severity == WARNING


def is_node_outage(key: str) -> bool:
    """Return whether the key identifies a node that is offline, is shutting down or has lost its storage."""
    return key.partition("/")[0] in (OFFLINE, DISK_FAILED, POOL_BROKEN)


def is_worse(severity: str, other: str) -> bool:
    return other in SEVERITIES[SEVERITIES.index(severity) + 1 :]
