"""Data types for the findings that a diagnosis produces.

Each finding describes one problem and how to fix it. A `FindingTemplate` is an entry in `finding_catalog`, with a
severity, a message and a fix. A `Finding` is a template filled in with the observed values. Both contain plain text.
The doctor prints the findings, also as JSON with `-o json`, and the documentation is generated from the same catalog.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.monitoring.cluster_problem import ClusterProblem


class Severity(Enum):
    """The severity of a finding.

    TROUBLE means that something is failing now or that data is at risk. WARNING means that something will fail
    eventually or after one more failure. NOTE is informational.
    """

    TROUBLE = "trouble"
    WARNING = "warning"
    NOTE = "note"

    @property
    def rank(self) -> int:
        return list(Severity).index(self)


@dataclass(frozen=True, slots=True)
class FindingTemplate:
    """The template for one type of finding.

    `says` (the message) and `cure` (the fix) contain `{placeholders}` that are filled in for each finding. `why` is an
    explanation that appears only in the manual.
    """

    code: str
    severity: Severity
    says: str
    cure: str
    why: str = ""


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem that the doctor detected.

    `subject` is the affected object, `says` is the message, `evidence` lists the observations, and `cure` is the fix.
    `problem` is the cluster problem that the finding reports, if the coordinators list one.
    """

    code: str
    severity: Severity
    subject: str
    says: str
    evidence: tuple[str, ...]
    cure: str
    problem: ClusterProblem | None = None

    @property
    def problem_id(self) -> str:
        return self.problem.id if self.problem else ""

    @property
    def problem_severity(self) -> str:
        return self.problem.severity if self.problem else ""
