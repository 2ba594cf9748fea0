"""Turn the problems that the coordinators report into findings, so that the doctor agrees with `cluster status`.

The doctor must work without a quorum, so it also probes coordinators and etcd members itself. If a probe has already
found a problem, its finding is linked to the problem instead of being repeated.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from cloudless.core.cluster_problem import WARNING, ClusterProblem
from cloudless.core.diagnosis.finding import Finding
from cloudless.core.diagnosis.finding_catalog import KINDS

PROBED_FINDINGS: Mapping[str, tuple[str, ...]] = {
    "coordinator-down": ("coordinator-silent", "member-unanswered"),
    "coordinator-unhealthy": ("ailing",),
    "no-quorum": ("no-quorum",),
    "no-leader": ("no-leader", "no-quorum"),
    "few-voters": ("few-voters",),
    "etcd-full": ("nospace", "writes-refused"),
    "etcd-error": ("nospace", "corrupt"),
    "unreadable-records": ("quarantined",),
}
"""The IDs of the findings with which the doctor's own probes report each kind of problem."""
_FINDING_BY_KIND = {
    "node-offline": "nodes-offline",
    "node-enrolling": "nodes-offline",
    "shutting-down": "nodes-offline",
    "node-unreachable": "node-unreached",
    "nftables-fault": "kernel-rules",
    "name-server-fault": "name-server",
    "name-server-down": "name-server",
    "proxy-fault": "proxy-fails",
    "proxy-down": "proxy-fails",
    "port-unpublished": "port-unpublished",
    "firewall-blocks": "firewall-blocks",
    "tasks-unplaced": "tasks-unwell",
    "pre-deploy-failed": "tasks-unwell",
    "run-failed": "tasks-unwell",
    "schedule-blocked": "tasks-unwell",
}
_WORKLOADS_SHOWN_MAX = 8


def merge_problems(problems: Sequence[ClusterProblem], probed: Sequence[Finding]) -> list[Finding]:
    """Return at least one finding for each problem, in the order of the problems, followed by the other findings."""
    merged: list[Finding] = []
    remaining = list(probed)
    for problem in problems:
        matches = [finding for finding in probed if _reports(finding, problem)]
        linked = [_link(f, problem) for f in matches if f in remaining] if matches else [_to_finding(problem)]
        merged += [replace(finding, problem_severity=problem.severity) for finding in linked]
        remaining = [finding for finding in remaining if finding not in matches]
    return [*merged, *remaining]


def finding_code_of(kind: str, severity: str, *, on_node: bool) -> str:
    """Return the ID of the finding for a problem that no probe has found."""
    if kind.startswith("workload-"):
        return "tasks-unwell"
    if kind.startswith(("volume-", "state-backup-")) and severity != WARNING:
        return "data-at-risk"
    if kind.startswith("backup-"):
        return "backups-unwell"
    if kind in _FINDING_BY_KIND or not on_node:
        return _FINDING_BY_KIND.get(kind, "problem-reported")
    return "node-warning" if severity == WARNING else "node-failing"


def _reports(finding: Finding, problem: ClusterProblem) -> bool:
    return finding.code in PROBED_FINDINGS.get(problem.kind, ()) and problem.subject in ("", finding.subject)


def _link(finding: Finding, problem: ClusterProblem) -> Finding:
    """Link a finding to its problem. Only the problem's fix can name the volumes on a dead coordinator's host."""
    if problem.kind != "coordinator-down":
        return replace(finding, problem_id=problem.id)
    new_address = (
        f" If only its address has changed, run `cloudless cluster update-member {problem.subject} --raft-address "
        "HOST:PORT`."
    )
    fix = problem.fix + (new_address if finding.code == "member-unanswered" else "")
    return Finding(finding.code, finding.severity, finding.subject, finding.says, finding.evidence, fix, problem.id)


def _to_finding(problem: ClusterProblem) -> Finding:
    code = finding_code_of(problem.kind, problem.severity, on_node=bool(problem.nodes))
    others = [workload for workload in problem.workloads if workload != problem.subject]
    more = ", …" if len(others) > _WORKLOADS_SHOWN_MAX else ""
    evidence = (f"affected workloads: {', '.join(others[:_WORKLOADS_SHOWN_MAX])}{more}",) if others else ()
    return Finding(code, KINDS[code].severity, problem.subject, problem.message, evidence, problem.fix, problem.id)
