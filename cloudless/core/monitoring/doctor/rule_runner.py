"""Run all diagnostic rules on the collected facts and sort the findings by severity."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.core.monitoring.doctor.address_rules import explain_address_changes
from cloudless.core.monitoring.doctor.agent_rules import check_agent_versions, check_docker
from cloudless.core.monitoring.doctor.balance_rules import check_balance
from cloudless.core.monitoring.doctor.certificate_rules import check_certificates
from cloudless.core.monitoring.doctor.cluster_rules import (
    check_clocks,
    check_cluster_identity,
    check_duplicate_nodes,
    check_leadership,
    check_memory_limits,
    check_nodes,
    check_peer_links,
    check_reachability,
    check_state,
    has_several_clusters,
)
from cloudless.core.monitoring.doctor.datadir_rules import check_datadir
from cloudless.core.monitoring.doctor.facts import ClusterFacts, Facts
from cloudless.core.monitoring.doctor.finding import Finding, Severity
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.monitoring.doctor.host_rules import check_host, check_new_node
from cloudless.core.monitoring.doctor.loss_rules import check_single_points_of_failure
from cloudless.core.monitoring.doctor.member_rules import check_member_reports, check_members, check_versions
from cloudless.core.monitoring.doctor.network_rules import (
    check_firewall,
    check_open_ports,
    check_plain_mode,
    check_port_conflicts,
    check_public_addresses,
)
from cloudless.core.monitoring.doctor.problem_rules import FALLBACK_FINDINGS, merge_problems
from cloudless.core.monitoring.doctor.slow_route_rules import add_slow_paths, check_slow_routes
from cloudless.core.monitoring.doctor.storage_rules import check_disks, check_store_space
from cloudless.core.monitoring.doctor.upgrade_check import check_supported_level
from cloudless.core.monitoring.doctor.volume_rules import check_volume_copies

OPEN_FILES_MIN = 4_096

_CLUSTER_RULES: tuple[Callable[[ClusterFacts], Iterator[Finding]], ...] = (
    check_reachability,
    check_cluster_identity,
    check_leadership,
    check_members,
    check_member_reports,
    check_peer_links,
    check_state,
    check_store_space,
    check_disks,
    check_versions,
    check_nodes,
    check_certificates,
    check_memory_limits,
    check_supported_level,
    check_agent_versions,
    check_plain_mode,
    check_docker,
    check_public_addresses,
    check_open_ports,
    check_port_conflicts,
    check_slow_routes,
    check_duplicate_nodes,
    check_clocks,
    check_volume_copies,
    check_balance,
    check_single_points_of_failure,
)


def diagnose(facts: Facts) -> tuple[Finding, ...]:
    """Return all findings, with the most severe first. The result is deterministic."""
    findings: list[Finding] = []
    if facts.cluster and has_several_clusters(facts.cluster):
        # The other rules would apply one cluster's facts to another cluster, and some of their fixes delete data.
        findings += (*check_reachability(facts.cluster), *check_cluster_identity(facts.cluster))
    elif facts.cluster and (facts.cluster.answering or not (facts.host and facts.host.role)):
        for rule in _CLUSTER_RULES:
            findings += rule(facts.cluster)
        findings += _check_open_file_limits(facts.cluster)
        if facts.cluster.problems_complete:
            findings = [finding for finding in findings if finding.code not in FALLBACK_FINDINGS]
        findings = add_slow_paths(facts.cluster, merge_problems(facts.cluster.problems, findings))
        if facts.cluster.problems_omitted:
            findings.append(create_finding("problems-omitted", count=facts.cluster.problems_omitted))
    if facts.datadir:
        findings += check_datadir(facts.datadir)
    if facts.host:
        findings += check_host(facts.host)
        findings += check_firewall("this host", facts.host.firewall_cures)
    if facts.host and facts.host.role and facts.cluster:
        findings += check_new_node(facts.host, facts.cluster)
    findings = explain_address_changes(findings, facts.host)
    return tuple(sorted(dict.fromkeys(findings), key=lambda finding: finding.severity.rank))


def has_trouble(findings: tuple[Finding, ...]) -> bool:
    """Return whether any finding has the severity `trouble`."""
    return any(finding.severity is Severity.TROUBLE for finding in findings)


def _check_open_file_limits(cluster: ClusterFacts) -> Iterator[Finding]:
    for coordinator in cluster.answering:
        if 0 < coordinator.open_files_max < OPEN_FILES_MIN:
            yield create_finding("open-files", coordinator.id, limit=coordinator.open_files_max)
