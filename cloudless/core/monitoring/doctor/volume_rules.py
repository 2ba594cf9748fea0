"""Diagnostic rules for persistent volumes."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.monitoring.doctor.facts import ClusterFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding


def check_volume_copies(cluster: ClusterFacts) -> Iterator[Finding]:
    evidence = [
        f"{volume.name} on node {volume.node_id} has "
        + ("its newest backup on the same node" if volume.has_backup else "no backup")
        for volume in cluster.volumes
        if not volume.has_backup_elsewhere
    ]
    if evidence:
        yield create_finding("volumes-unprotected", "", *evidence, count=len(evidence), total=len(cluster.volumes))
