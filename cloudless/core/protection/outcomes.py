"""The result for one failure in a project's protection summary."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from cloudless.core.text.folder_names import replace_folder_names

YES, PARTLY, UNKNOWN, NO = "yes", "partly", "unknown", "no"
CRASH, HOST, ALL_HOSTS = "crash", "host", "all-hosts"
STORED, PENDING, FAILING = "stored", "pending", "failing"
_WORST_FIRST = (NO, PARTLY, UNKNOWN, YES)

Finding = tuple[str, str]
"""The best result that a fact allows, and the description of that fact."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FailureOutcome:
    """`project_protection.proto` describes the fields."""

    kind: str
    title: str
    survives: str
    details: tuple[str, ...]
    hosts: tuple[str, ...] = ()
    reason_count: int = 0


def build_outcome(kind: str, title: str, findings: Iterable[Finding]) -> FailureOutcome:
    """The worst finding determines the result and is listed first. There must be at least one finding."""
    ordered = sorted(dict.fromkeys(findings), key=lambda finding: _WORST_FIRST.index(finding[0]))
    details = tuple(replace_folder_names(text) for _, text in ordered)
    reason_count = sum(result != YES for result, _ in ordered)
    return FailureOutcome(kind=kind, title=title, survives=ordered[0][0], details=details, reason_count=reason_count)
