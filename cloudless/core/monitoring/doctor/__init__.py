"""Diagnose problems with a cluster, a data directory or a host. The rules only evaluate facts that the caller has
collected.

The `finding_catalog` module lists all possible findings.
"""

from cloudless.core.monitoring.doctor.facts import (
    ClusterFacts,
    CoordinatorFacts,
    DataDirFacts,
    DiskFacts,
    Facts,
    HostFacts,
    MemberFacts,
    PortFacts,
    StoreFacts,
)
from cloudless.core.monitoring.doctor.finding import Finding, FindingTemplate, Severity
from cloudless.core.monitoring.doctor.finding_catalog import GROUPS, KINDS
from cloudless.core.monitoring.doctor.rule_runner import diagnose, has_trouble

__all__ = [
    "GROUPS",
    "KINDS",
    "ClusterFacts",
    "CoordinatorFacts",
    "DataDirFacts",
    "DiskFacts",
    "Facts",
    "Finding",
    "FindingTemplate",
    "HostFacts",
    "MemberFacts",
    "PortFacts",
    "Severity",
    "StoreFacts",
    "diagnose",
    "has_trouble",
]
