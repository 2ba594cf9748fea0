"""Define the rows that check how the cluster reports faults, and their results."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field

from tests.faults.scorecard.alerting.project import Project

OUTAGE_LIMIT_S = 180
THRESHOLD_LIMIT_S = 120


@dataclass(frozen=True)
class FaultRow:
    name: str
    description: str
    inject: Callable[[Project], AbstractContextManager[float]]
    cause: str
    """A regular expression that must match a line that names the project, in each view and in the notification."""
    threshold: str = ""
    """The event from which the delay is measured. It is empty if the fault takes the site down."""
    all_clears: int = 1

    @property
    def limit_s(self) -> int:
        return THRESHOLD_LIMIT_S if self.threshold else OUTAGE_LIMIT_S


@dataclass
class AlertScore:
    causes: dict[str, str] = field(default_factory=dict)
    """The line that names the cause, for the webhook and for each view that has one."""
    notified_s: float | None = None
    notifications: int = 0
    all_clears: int = 0
    missed_goals: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
