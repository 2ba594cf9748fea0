"""Diagnostic rules for agents and their hosts."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.monitoring.doctor.facts import ClusterFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.versions import parse_version

EVIDENCE_MAX = 8


def check_agent_versions(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report agents that are newer than a coordinator."""
    oldest = min(
        (parsed[:2] for coordinator in cluster.answering if (parsed := parse_version(coordinator.version))),
        default=None,
    )
    if oldest and (ahead := [agent for agent in cluster.agents if (parse_version(agent[1]) or oldest)[:2] > oldest]):
        yield create_finding("agents-ahead", "", *_format_versions(ahead), count=len(ahead))


def check_docker(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report nodes without Docker, except in a development cluster."""
    if nodes := [node.id for node in cluster.networks if not node.has_docker and not node.on_loopback]:
        yield create_finding("no-docker", ", ".join(nodes[:EVIDENCE_MAX]))


def _format_versions(agents: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    return tuple(f"{node_id}: {version}" for node_id, version in agents[:EVIDENCE_MAX])
