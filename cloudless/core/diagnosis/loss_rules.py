"""Report the nodes that are single points of failure."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.diagnosis.facts import ClusterFacts
from cloudless.core.diagnosis.finding import Finding
from cloudless.core.diagnosis.finding_catalog import create_finding
from cloudless.core.loss_report import describe_damage


def check_single_points_of_failure(cluster: ClusterFacts) -> Iterator[Finding]:
    evidence = [
        f"if node {report.node_ids[0]} fails, {damage}"
        for report in cluster.losses
        if (damage := describe_damage(report))
    ]
    if evidence:
        yield create_finding("single-point-of-failure", "", *evidence, count=len(evidence), total=len(cluster.losses))
    if cluster.losses_error:
        yield create_finding("what-if-failed", "", cluster.losses_error)
