"""Compare the diagnosis and the notifications of a slow route with the goals of its cause."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.faults.scorecard.alerting.notifications import Entry
from tests.faults.scorecard.slow_routes.causes import Cause
from tests.faults.scorecard.slow_routes.site import SCRIPT_DIRECTORY

PROBLEM_KIND = "route-slow"
WARNING_LIMIT_S = 600


@dataclass
class SlowdownScore:
    """None means that a value could not be measured."""

    verdict: str = ""
    message: str = ""
    usual_p95_s: float | None = None
    slow_p95_s: float | None = None
    """Both percentiles are those of the visitors."""
    warned_s: float | None = None
    warnings: int = 0
    all_clears: int = 0
    missed_goals: list[str] = field(default_factory=list)


def is_warning(entry: Entry) -> bool:
    """A notification does not name its problem's kind, so the measurement checks that in the cluster's status."""
    return entry.text.startswith("Warning")


def check_diagnosis(cause: Cause, project: str, diagnosis: dict[str, Any]) -> Iterator[str]:
    """Yield each missed goal. `diagnosis` is a route from `GET /v1/ingress/slow-routes`."""
    if diagnosis["verdict"] != cause.verdict:
        yield f"The verdict was `{diagnosis['verdict']}` instead of `{cause.verdict}`."
    if cause.services and diagnosis.get("service") not in [f"{project}/{service}" for service in cause.services]:
        yield f"The verdict did not name the service `{cause.services[0]}`."
    neighbors = [entry.get("name") for entry in diagnosis.get("coincidences", ()) if entry["kind"] == "neighbor"]
    if cause.neighbor and cause.neighbor not in neighbors:
        yield "The verdict did not name the neighbor."
    paths = [entry["path"] for entry in diagnosis.get("paths", ())]
    if cause.slowest_path and paths[:1] != [cause.slowest_path]:
        yield "The verdict did not list the slow path first."


def score_notifications(score: SlowdownScore, entries: Sequence[Entry], began_s: float, repaired_s: float) -> None:
    """Record the entries of one project. `repaired_s` is the time at which the repair started."""
    all_clears = [entry for entry in entries if entry.is_all_clear]
    warnings = [entry for entry in entries if is_warning(entry)]
    score.warnings, score.all_clears = len(warnings), len(all_clears)
    goals = score.missed_goals
    if warnings:
        score.warned_s = round(warnings[0].arrived_s - began_s, 1)
        if not 0 <= score.warned_s <= WARNING_LIMIT_S:
            goals.append(f"The warning arrived after {score.warned_s:g} s, and the limit is {WARNING_LIMIT_S} s.")
    if score.warnings != 1:
        goals.append(f"The number of warnings was {score.warnings} instead of 1.")
    if score.all_clears != 1:
        goals.append(f"The number of all-clears was {score.all_clears} instead of 1.")
    if any(entry.arrived_s < repaired_s for entry in all_clears):
        goals.append("An all-clear arrived before the repair.")
    if any(SCRIPT_DIRECTORY in entry.text for entry in entries):
        goals.append("A notification contained a path.")
    others = (entry for entry in entries if entry not in warnings + all_clears)
    goals += [f"The webhook received another notification: {entry.headline}" for entry in others]
