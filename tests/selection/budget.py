"""Select the system tests of a normal CI run, so that the whole run takes about `RUN_S` on the reference machine.

In this order, the selection contains:

1. the core, and all earlier releases if a recent commit has changed a stored format, regardless of the budget;
2. the suites without a recorded duration;
3. the suites that each commit affects, from HEAD backward, until those of a commit no longer fit;
4. a rotation, whose order is derived from the ID of HEAD. It gets the remaining time, and at least `ROTATION_S`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from tests.selection.history import Commit, list_recent
from tests.selection.subjects import Impact, SubjectMap
from tests.selection.suites import Durations, Suite, estimate_elapsed_s

RUN_S = 30 * 60
OTHER_STAGES_S = 6 * 60
"""The time that the installation, the static checks, the manual and the oldest Python add to a run."""
ROTATION_S = 3 * 60
CHANGES_MIN_S = 5 * 60
"""The changed subjects get this time even if the core and the earlier releases have used the budget."""


@dataclass
class Selection:
    recorded: Mapping[str, float]
    reasons: dict[Suite, str] = field(default_factory=dict)
    """Why each suite was selected, in the order of selection."""
    affected: set[Suite] = field(default_factory=set)
    """The suites that the examined changes affect, including those that did not fit."""
    oldest_commit: str = "HEAD"
    """The last commit that was examined."""

    @property
    def elapsed_s(self) -> float:
        return self.estimate_s(self.reasons)

    def estimate_s(self, suites: Iterable[Suite]) -> float:
        return sum(estimate_elapsed_s(str(suite), self.recorded) for suite in suites)

    def add(self, suites: Iterable[Suite], reason: str, limit_s: float = float("inf")) -> bool:
        """Add each suite with which the selection stays within the limit. Return whether all of them fit."""
        all_fit = True
        for suite in suites:
            if suite in self.reasons:
                continue
            if self.elapsed_s + self.estimate_s([suite]) <= limit_s:
                self.reasons[suite] = reason
            else:
                all_fit = False
        return all_fit


def compute_budget_s(durations: Durations) -> float:
    """Return the time that the other stages leave for the system tests."""
    other_tiers = (durations.get("fast", {}), durations.get("extended", {}))
    other_tiers_s = sum(estimate_elapsed_s(name, recorded) for recorded in other_tiers for name in recorded)
    return RUN_S - OTHER_STAGES_S - other_tiers_s


def select_within_budget(
    suites: Collection[Suite], subject_map: SubjectMap, commits: list[Commit], durations: Durations
) -> Selection:
    selection = Selection(durations.get("system", {}))
    for impact in subject_map.list_core(suites):
        selection.add(impact.suites, impact.reason)
    for commit in list_recent(commits):
        for impact in subject_map.list_impacts(commit.paths, suites):
            if impact.is_format_change:
                selection.add(impact.suites, f"{impact.reason}, commit {commit.id[:9]}")

    budget_s = compute_budget_s(durations)
    limit_s = max(budget_s - ROTATION_S, selection.elapsed_s + CHANGES_MIN_S)
    unrecorded = Impact(
        "no recorded duration", tuple(suite for suite in suites if str(suite) not in selection.recorded)
    )
    _add_impacts(selection, [unrecorded], "", limit_s)
    for commit in commits:
        selection.oldest_commit = commit.id
        impacts = subject_map.list_impacts(commit.paths, suites)
        if not _add_impacts(selection, impacts, f", commit {commit.id[:9]}", limit_s):
            break

    seed = commits[0].id if commits else ""
    rotation = sorted(suites, key=lambda suite: hashlib.sha256(f"{seed} {suite}".encode()).digest())
    selection.add(rotation, "rotation", max(budget_s, selection.elapsed_s + ROTATION_S))
    return selection


def _add_impacts(selection: Selection, impacts: list[Impact], origin: str, limit_s: float) -> bool:
    """Return whether everything fit. Narrow impacts are added first, because they are the most specific."""
    all_fit = True
    for impact in sorted(impacts, key=lambda impact: selection.estimate_s(impact.suites)):
        selection.affected.update(impact.suites)
        shortest_first = sorted(impact.suites, key=lambda suite: (selection.estimate_s([suite]), suite))
        all_fit &= selection.add(shortest_first, impact.reason + origin, limit_s)
    return all_fit
