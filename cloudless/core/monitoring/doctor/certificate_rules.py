"""Diagnostic rules for the TLS certificates of routes, for when the list of problems is incomplete."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.monitoring.doctor.facts import ClusterFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding


def check_certificates(cluster: ClusterFacts) -> Iterator[Finding]:
    for certificate in cluster.certificates:
        unusable = "certificate-expired" if certificate.expired else "certificate-missing"
        hint = certificate.hint or "see `cloudless certificate list`"
        yield create_finding(
            "certificate-not-renewed" if certificate.usable else unusable,
            certificate.host,
            problem=certificate.problem,
            hint=hint,
        )
