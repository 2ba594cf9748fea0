"""What is wrong with the certificates of routes."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.diagnosis.facts import ClusterFacts
from cloudless.core.diagnosis.finding import Finding
from cloudless.core.diagnosis.kinds import find


def judge_certificates(cluster: ClusterFacts) -> Iterator[Finding]:
    for one in cluster.certificates:
        unusable = "certificate-expired" if one.expired else "certificate-missing"
        hint = one.hint or "see `cloudless certificate list`"
        yield find("certificate-not-renewed" if one.usable else unusable, one.host, problem=one.problem, hint=hint)
