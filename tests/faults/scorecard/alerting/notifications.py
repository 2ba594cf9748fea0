"""Split the webhook's messages into entries, and compare them with a row's goals.

The cluster batches the problems of concurrent rows into one message, so rows count entries instead of messages.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from tests.faults.scorecard.alerting.row import AlertScore, FaultRow


class Entry(NamedTuple):
    """One paragraph of a message: a problem with its consequences, an event or an all-clear."""

    arrived_s: float
    text: str

    @property
    def is_all_clear(self) -> bool:
        return self.text.startswith("Resolved")

    @property
    def headline(self) -> str:
        return self.text.partition("\n")[0]


def list_entries(arrivals: Iterable[tuple[float, dict[str, str]]], since_s: float) -> list[Entry]:
    entries = (Entry(at_s, text) for at_s, message in arrivals for text in re.split(r"\n\s*\n", message["message"]))
    return [entry for entry in entries if entry.arrived_s >= since_s and not entry.text.startswith("Sent by ")]


def find_cause(text: str, project: str, cause: str) -> str | None:
    """Return the first line that names both the project and the cause. A fix or an ID does not count."""
    lines = (line.strip() for line in text.splitlines() if project in line)
    return next(
        (line for line in lines if not line.lower().startswith(("fix:", "problem id:")) and re.search(cause, line)),
        None,
    )


def score_entries(
    score: AlertScore, row: FaultRow, project: str, entries: Sequence[Entry], began_s: float, repaired_s: float
) -> None:
    """Record the entries of one project. `repaired_s` is the time at which the repair started."""
    alerts = [entry for entry in entries if not entry.is_all_clear]
    score.notifications, score.all_clears = len(alerts), len(entries) - len(alerts)
    if alerts:
        score.notified_s = round(alerts[0].arrived_s - began_s, 1)
        if line := find_cause(alerts[0].text, project, row.cause):
            score.causes["webhook"] = line
        else:
            score.missed_goals.append(f"The notification did not name the cause: {alerts[0].headline}")
    if any(entry.is_all_clear and entry.arrived_s < repaired_s for entry in entries):
        score.missed_goals.append("An all-clear arrived before the repair.")
    score.missed_goals.extend(_check_figures(score, row))


def _check_figures(score: AlertScore, row: FaultRow) -> Iterator[str]:
    if score.notified_s is not None and not 0 <= score.notified_s <= row.limit_s:
        yield f"The notification arrived after {score.notified_s:g} s, and the limit is {row.limit_s} s."
    if score.notifications != 1:
        yield f"The number of notifications was {score.notifications} instead of 1."
    if score.all_clears != row.all_clears:
        yield f"The number of all-clears was {score.all_clears} instead of {row.all_clears}."
