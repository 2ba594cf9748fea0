"""Turn the problems that the coordinators report into findings, so that the doctor agrees with `cluster status`.

The doctor must work without a quorum, so it also probes coordinators and etcd members itself. If a probe has already
found a problem, its finding is linked to the problem instead of being repeated.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from cloudless.core.monitoring.cluster_problem import WARNING, ClusterProblem
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import KINDS
from cloudless.core.monitoring.problems import catalog

PROBED_FINDINGS: Mapping[str, tuple[str, ...]] = {
    "coordinator-down": ("coordinator-silent", "member-unanswered"),
    "coordinator-unhealthy": ("ailing",),
    "no-quorum": ("no-quorum",),
    "no-leader": ("no-leader", "no-quorum"),
    "few-voters": ("few-voters",),
    "etcd-full": ("nospace", "writes-refused"),
    "etcd-error": ("nospace", "corrupt"),
    "unreadable-records": ("quarantined",),
    "controller-failing": ("set-aside",),
    "etcd-filling": ("near-quota", "quota-forecast"),
    "etcd-restarting": ("etcd-restarts",),
    "coordinator-disk-low": ("disk-low", "disk-full"),
    "coordinator-inodes-low": ("inodes-low",),
    "coordinator-clock-skew": ("clock-skew",),
    "certificate-missing": ("certificate-missing",),
    "certificate-expired": ("certificate-expired",),
    "certificate-expiring": ("certificate-not-renewed",),
    "certificate-failing": ("certificate-not-renewed",),
}
"""The IDs of the findings with which the doctor's own probes report each kind of problem."""
FALLBACK_FINDINGS = frozenset(
    {
        "certificate-expired",
        "certificate-missing",
        "certificate-not-renewed",
        "disk-full",
        "disk-low",
        "etcd-restarts",
        "few-voters",
        "inodes-low",
        "near-quota",
        "quota-forecast",
    }
)
"""The findings that the doctor derives itself only if the list of problems is incomplete, as without a quorum."""
_FINDING_BY_KIND = {
    "address-changed": "address-changed",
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
    "service-port-closed": "firewall-blocks",
    "controller-failing": "set-aside",
    "coordinator-clock-skew": "clock-skew",
    "node-clock-skew": "clock-skew",
    "node-certificate-expiring": "node-warning",
    "service-map-stale": "node-warning",
    "node-cannot-start-tasks": "node-failing",
    "tunnel-broken": "node-failing",
    "drain-stuck": "node-warning",
    "reboot-unfinished": "node-warning",
    "volume-move-stuck": "node-warning",
    "route-slow": "route-slow",
    "route-no-proxy": "proxy-fails",
    "proxy-port-blocked": "proxy-fails",
}
_WORKLOAD_PREFIXES = ("workload-", "route-", "rollout-", "release-", "artifact-")
_WORKLOADS_SHOWN_MAX = 8


def merge_problems(problems: Sequence[ClusterProblem], probed: Sequence[Finding]) -> list[Finding]:
    """Return at least one finding for each problem, in the order of the problems, followed by the other findings."""
    merged: list[Finding] = []
    remaining = list(probed)
    for problem in problems:
        matches = [finding for finding in probed if _reports(finding, problem)]
        linked = [_link(f, problem) for f in matches if f in remaining]
        merged += [_use_message(linked[0], problem), *linked[1:]] if linked else [_to_finding(problem)]
        remaining = [finding for finding in remaining if finding not in matches]
    return [*merged, *remaining]


def finding_code_of(kind: str, severity: str, *, on_node: bool, reason: str = "") -> str:
    """Return the ID of the finding for a problem that no probe has found. The ID determines the exit code."""
    if kind in _FINDING_BY_KIND:
        return _FINDING_BY_KIND[kind]
    if codes := [code for code in PROBED_FINDINGS.get(kind, ()) if code in FALLBACK_FINDINGS]:
        return reason if reason in codes else codes[0]
    if kind in catalog.WORKLOAD_KINDS or kind.startswith(_WORKLOAD_PREFIXES):
        return "tasks-unwell"
    if kind.startswith(("volume-", "state-backup-")) and severity != WARNING:
        return "data-at-risk"
    if kind.startswith("backup-"):
        return "backups-unwell"
    if not on_node:
        return "problem-reported"
    return "node-warning" if severity == WARNING else "node-failing"


def _reports(finding: Finding, problem: ClusterProblem) -> bool:
    return finding.code in PROBED_FINDINGS.get(problem.kind, ()) and _get_subject(problem) in ("", finding.subject)


def _get_subject(problem: ClusterProblem) -> str:
    """The subject of a certificate's finding is the host name, without the namespace."""
    return problem.subject.rpartition("/")[2] if problem.kind.startswith("certificate-") else problem.subject


def _use_message(finding: Finding, problem: ClusterProblem) -> Finding:
    """Show the same message as `cloudless status`. The result of the probe becomes evidence."""
    if finding.says == problem.message:
        return finding
    return replace(finding, says=problem.message, evidence=(*finding.evidence, finding.says))


def _link(finding: Finding, problem: ClusterProblem) -> Finding:
    """Link a finding to its problem. Only the problem's fix can name the volumes on a dead coordinator's host."""
    if problem.kind != "coordinator-down":
        return replace(finding, problem=problem)
    return replace(finding, cure=problem.fix, problem=problem)


def _to_finding(problem: ClusterProblem) -> Finding:
    code = finding_code_of(problem.kind, problem.severity, on_node=bool(problem.nodes), reason=problem.reason)
    others = [workload for workload in problem.workloads if workload != problem.subject]
    more = ", …" if len(others) > _WORKLOADS_SHOWN_MAX else ""
    evidence = (f"affected workloads: {', '.join(others[:_WORKLOADS_SHOWN_MAX])}{more}",) if others else ()
    return Finding(code, KINDS[code].severity, _get_subject(problem), problem.message, evidence, problem.fix, problem)
