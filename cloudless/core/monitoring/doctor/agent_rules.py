"""Diagnostic rules for agents whose version differs from the cluster's version.

An agent must not be newer than any coordinator. An older agent never ignores a field that a manifest sets explicitly,
because it is not assigned tasks that use such a field (`core.manifest.version_gates`). However, every new workload has
the defaults of the current feature level, and an older agent runs the workload without the defaults that it does not
support. The readiness settings of safe releases count as defaults.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from cloudless.core.monitoring.doctor.facts import ClusterFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.versions import has_reached, level_of, parse_version

EVIDENCE_MAX = 8
DEFAULTS_BY_LEVEL: Mapping[str, tuple[str, ...]] = {
    "0.2": ("securityContext.runAsNonRoot", "killMode", "init"),
    "0.12": ("readinessProbe.startPeriod", "readinessProbe.preferImage", "readinessProbe.requiredPorts"),
}
"""The defaults that older agents do not support, keyed by the feature level that introduced them."""


def find_unsupported_defaults(version: str, level: str) -> Iterator[str]:
    """Yield the manifest fields whose default values at feature level `level` require an agent newer than `version`.

    Yields nothing if `version` cannot be parsed.
    """
    agent_level = level_of(version)
    for introduced_in, paths in DEFAULTS_BY_LEVEL.items():
        if agent_level and has_reached(level, introduced_in) and not has_reached(agent_level, introduced_in):
            yield from paths


def check_agent_versions(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report agents whose version is too new or too old. An agent is too new if it is newer than a coordinator, and too
    old if it cannot apply the current workload defaults.
    """
    oldest = min(
        (parsed[:2] for coordinator in cluster.answering if (parsed := parse_version(coordinator.version))),
        default=None,
    )
    if oldest and (ahead := [agent for agent in cluster.agents if (parse_version(agent[1]) or oldest)[:2] > oldest]):
        yield create_finding("agents-ahead", "", *_format_versions(ahead), count=len(ahead))
    unsupported = {
        node_id: tuple(find_unsupported_defaults(version, cluster.feature_level)) for node_id, version in cluster.agents
    }
    if behind := [(node_id, version) for node_id, version in cluster.agents if unsupported[node_id]]:
        paths = ", ".join(dict.fromkeys(path for left_out in unsupported.values() for path in left_out))
        yield create_finding("defaults-left-out", "", *_format_versions(behind), count=len(behind), paths=paths)


def check_docker(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report nodes without Docker, except in a development cluster."""
    if nodes := [node.id for node in cluster.networks if not node.has_docker and not node.on_loopback]:
        yield create_finding("no-docker", ", ".join(nodes[:EVIDENCE_MAX]))


def _format_versions(agents: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    return tuple(f"{node_id}: {version}" for node_id, version in agents[:EVIDENCE_MAX])
