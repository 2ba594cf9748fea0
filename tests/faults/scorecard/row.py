"""Define a row of the scorecard, and compare its measurements with its goals."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Protocol

from tests.faults.scorecard.shop import ComposeFile, Shop
from tests.faults.scorecard.visitor import Request, list_lost_writes


class SiteIncident(Protocol):
    def prepare(self, shop: Shop) -> None:
        """Do the work that is not measured, such as building images."""

    def run(self, shop: Shop) -> Iterator[str]:
        """Cause the incident, wait until it is over, and yield each missed goal. Leave all hosts working."""

    def find_expected_notification(self, shop: Shop) -> str | None:
        """Return a regular expression for the notification that is due after `run`, or None if none is due."""


@dataclass(frozen=True)
class Row:
    name: str
    description: str
    incident: SiteIncident
    customize: Callable[[ComposeFile], None] | None = None
    """Changes the Compose file before the first deployment."""
    outage_limit_s: float = 0
    """The outage must be shorter than this. With 0, no request may fail."""
    shorter_than: str = ""
    """The name of a row whose outage in the same run replaces `outage_limit_s`."""
    tolerated_notification: str = ""
    """A regular expression for the lines of a notification that are correct but not required."""
    installed_release: str = ""
    """The row gets its own cluster, which runs this earlier release of cloudless."""
    is_planned: bool = False
    """The row is a planned change, which gets the patient visitor."""
    host_count: int = 3


@dataclass
class Score:
    """The result of a row. None means that a value could not be measured, or that no notification arrived."""

    requests: int = 0
    failed_requests: int = 0
    failed_s: int | None = None
    longest_gap_s: float | None = None
    longest_wait_s: float | None = None
    acknowledged_writes: int = 0
    duplicate_writes: int | None = None
    unacknowledged_writes: int | None = None
    """The orders that are stored although their request failed."""
    lost_writes: int | None = None
    lost_s: float = 0.0
    """The time from the first lost write to the last one."""
    incident_s: float | None = None
    notified_s: float | None = None
    missed_goals: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    @property
    def outage_s(self) -> float:
        return max(self.failed_s or 0, self.longest_gap_s or 0)


def score_writes(score: Score, acknowledged: dict[str, Request], stored: Counter[str] | None) -> None:
    score.acknowledged_writes = len(acknowledged)
    if stored is None:
        return
    score.duplicate_writes = stored.total() - len(stored)
    score.unacknowledged_writes = len(stored.keys() - acknowledged.keys())
    lost = list_lost_writes(acknowledged, stored)
    score.lost_writes = len(lost)
    if lost:
        score.lost_s = round(lost[-1].ended_s - lost[0].started_s, 1)


def check_visitor_goals(score: Score, outage_limit_s: float, loss_limit_s: float = 0) -> Iterator[str]:
    """Yield each missed goal."""
    if outage_limit_s and score.outage_s >= outage_limit_s:
        yield f"The site was interrupted for {score.outage_s:g} s."
    if not outage_limit_s and score.failed_requests:
        yield f"{score.failed_requests} of {score.requests} requests failed."
    if score.duplicate_writes:
        yield f"{score.duplicate_writes} writes were duplicates."
    if score.lost_writes is None:
        yield "The writes could not be read back."
    elif score.lost_writes and score.lost_s >= loss_limit_s:
        yield f"{score.lost_writes} of {score.acknowledged_writes} acknowledged writes were lost."
