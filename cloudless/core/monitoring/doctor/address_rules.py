"""Replace the advice for a host that does not respond, if the cluster or the host itself reports a new IP address."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cloudless.core.monitoring.doctor.facts import HostFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding

_CONSEQUENCES = frozenset({"coordinator-silent", "member-unanswered", "nodes-offline"})


def explain_address_changes(findings: Sequence[Finding], host: HostFacts | None) -> list[Finding]:
    changes = {finding.subject: finding for finding in findings if finding.code == "address-changed"}
    for name, change in host.address_changes if host else ():
        local = create_finding("address-changed", name, message=f"{name}: {change.message}", fix=change.fix)
        changes.setdefault(name, local)
    explained = list(changes.values())
    for finding in findings:
        if finding.code in _CONSEQUENCES and finding.subject in changes:
            explained.append(replace(finding, cure=changes[finding.subject].cure))
        elif finding.code != "address-changed":
            explained.append(finding)
    return explained
