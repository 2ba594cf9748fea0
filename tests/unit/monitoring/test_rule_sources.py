"""Every doctor finding and every alert is backed by a cluster problem, or has a stated reason not to be.

Only problems reach notifications. If a new finding or alert means that an application is failing or soon will, and a
coordinator can detect that, write a rule in `core/monitoring/problems` instead of adding it to the lists in this file.
"""

from __future__ import annotations

import re

import pytest

from cloudless.core.monitoring import doctor
from cloudless.core.monitoring.cluster_problem import SEVERITIES
from cloudless.core.monitoring.doctor.problem_rules import PROBED_FINDINGS, finding_code_of
from cloudless.core.monitoring.problems.catalog import CONDITION_KINDS, KINDS
from tests.prometheus_expressions import rules, selectors_of

PROBES = {
    "connects from the user's host": "no-coordinator address-unanswered denied not-a-coordinator",
    "inspects a coordinator outside the cluster": "waiting-to-form two-clusters member-removed",
    "compares the responses of all coordinators": "digest-differs member-lagging profiles-differ etcd-skew",
    "explains coordinator-down or coordinator-unhealthy": "links-missing member-down stale",
    "cannot tell whether a fault exists": "route-address-not-checked",
    "writes to a disk": "slow-fsync read-only",
    "reads a data directory": """datadir-missing datadir-unreadable data-lost data-foreign data-of-another data-outdated
        data-doubted marker-unreadable permissions wrong-owner put-aside strays orphaned-etcd etcd-older-than-data
        etcd-said in-use""",
    "inspects the local host": """settings-refused no-identity nobody-to-join id-taken version-apart port-taken
        local-no-leader no-etcd memory-low memory-limit memory-unlimited swapping open-files clock-unsynchronised
        name-unresolved advertises-loopback""",
}
ADVICE = {
    "the cluster recovers automatically": "leader-flapping restarted-itself fragmented",
    "affects only a joining host": "member-unstarted learner-stuck node-taken",
    "concerns versions": """version-skew upgrade-unfinished etcd-refused etcd-degraded etcd-old
        agents-ahead release-old level-unsupported""",
    "describes the user's configuration": """nodes-unbalanced
        even-voters volumes-unprotected single-point-of-failure nodes-cordoned
        host-port-conflict plain-mode plain-mode-local task-traffic-unencrypted ports-left-open ports-fixed
        ports-published""",
    "causes workload-unplaced once a workload is affected": "no-ready-node nodes-unlimited no-docker",
    "describes the doctor's own run": "what-if-failed problems-omitted responses-not-checked",
    "becomes route-slow if it is a lasting change": "responses-slow",
}
ALERTS_WITHOUT_COORDINATOR = {
    "NoLeader": "no-leader no-quorum",
    "QuorumAtRisk": "no-quorum",
    "MemberDown": "coordinator-down coordinator-unhealthy",
    "StateStale": "coordinator-unhealthy",
    "WritesRefused": "etcd-full",
    "CertificateExpiring": "coordinator-certificate-expiring node-certificate-expiring",
    "DiskFilling": "coordinator-disk-low disk-pressure",
    "AgentCutOff": "node-offline",
    "NodeRefusesStarts": "node-cannot-start-tasks",
    "ServiceMapStale": "service-map-stale",
    "NodeNetworkFault": "nftables-fault name-server-fault proxy-fault port-unpublished",
}
"""Alerts that must fire without a working coordinator, and the problems that report the same fault."""
ALERTS_WITH_DETAILS = {
    "TasksUnplaced": "tasks-unplaced workload-unplaced",  # The label `reason` is the scheduler's filter.
    "RouteCertificateExpiring": "certificate-expired",  # It becomes critical three hours before the problem does.
}
ALERT_PROBES = ("SeveralLeaders", "SplitBrain", "TermsDiffer", "TargetDown")
ALERT_ADVICE = ("LeadershipUnsteady", "LearnerStuck", "ApplyLag", "FsyncSlow", "CommitsSlow")
PROBLEM_METRICS = ("cloudless_coordinator_problems", "cloudless_coordinator_problem_active")
SELECTORS = sorted({s for rule in rules().values() for s in selectors_of(rule) if s.startswith(PROBLEM_METRICS)})


def list_names(*tables):
    return [name for table in tables for names in table.values() for name in names.split()]


def selects(selector, **labels):
    matchers = re.findall(r'(\w+)(=~|!~|!=|=)"([^"]*)"', selector)
    return all(bool(re.fullmatch(value, labels[name])) == (operator[0] == "=") for name, operator, value in matchers)


def test_every_finding_is_a_problem_a_probe_or_advice():
    backed = {code for codes in PROBED_FINDINGS.values() for code in codes}
    backed |= {finding_code_of(name, kind.severity, on_node=name in CONDITION_KINDS) for name, kind in KINDS.items()}
    assert PROBED_FINDINGS.keys() <= KINDS.keys()
    assert sorted([*backed, *list_names(PROBES, ADVICE)]) == sorted(doctor.KINDS)


def test_every_alert_is_a_problem_a_probe_or_advice():
    backed = [alert for alert, rule in rules().items() if selectors_of(rule) & set(SELECTORS)]
    others = (*ALERTS_WITHOUT_COORDINATOR, *ALERTS_WITH_DETAILS, *ALERT_PROBES, *ALERT_ADVICE)
    assert sorted([*backed, *(f"Cloudless{name}" for name in others)]) == sorted(rules())
    assert set(list_names(ALERTS_WITHOUT_COORDINATOR, ALERTS_WITH_DETAILS)) <= KINDS.keys()


@pytest.mark.parametrize("severity", SEVERITIES)
def test_every_problem_reaches_an_alert(severity):
    kinds = (*KINDS, "condition-of-a-later-release")
    missed = {kind for kind in kinds if not any(selects(s, kind=kind, severity=severity) for s in SELECTORS)}
    assert missed <= set(list_names(ALERTS_WITHOUT_COORDINATOR, ALERTS_WITH_DETAILS))


@pytest.mark.parametrize("selector", SELECTORS)
def test_every_selector_matches_an_existing_kind(selector):
    assert any(selects(selector, kind=name, severity=kind.severity) for name, kind in KINDS.items())
