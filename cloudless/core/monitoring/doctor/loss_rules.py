"""Report the nodes that are single points of failure."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.monitoring.doctor.facts import ClusterFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.monitoring.loss_report import NOT_CHECKED, describe_damage
from cloudless.core.monitoring.problems.catalog import join_names


def check_single_points_of_failure(cluster: ClusterFacts) -> Iterator[Finding]:
    evidence = [
        f"if node {report.node_ids[0]} fails, {damage}"
        for report in cluster.losses
        if (damage := describe_damage(report))
    ]
    if evidence:
        yield create_finding("single-point-of-failure", "", *evidence, count=len(evidence), total=len(cluster.losses))
    unchecked = {n.host: n.reason for report in cluster.losses for n in report.names if n.outcome == NOT_CHECKED}
    if unchecked:
        reasons = (f"{host}: {reason}" for host, reason in unchecked.items())
        yield create_finding("route-address-not-checked", "", *reasons, names=join_names(sorted(unchecked)))
    if cluster.losses_error:
        yield create_finding("what-if-failed", "", cluster.losses_error)
