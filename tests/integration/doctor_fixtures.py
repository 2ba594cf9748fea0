"""The setup that `test_doctor` shares with other test modules."""

from __future__ import annotations

from cloudless.cli.doctor.coordinator_facts import gather_cluster
from cloudless.core.monitoring.doctor import Facts, Finding, diagnose

ASK_S = 0.6


def found(*addresses: str) -> dict[str, Finding]:
    """Return what is found about the coordinators at these addresses, by code."""
    return {f.code: f for f in diagnose(Facts(cluster=gather_cluster(addresses, ASK_S)))}
