"""Format the scores of the alerting rows for the terminal and for the fault reference."""

from __future__ import annotations

from typing import Any

from tests.faults.scorecard.alerting import ordinary_work
from tests.faults.scorecard.alerting.measurement import ALL_CLEAR_WAIT_S, DUPLICATE_WAIT_S
from tests.faults.scorecard.alerting.row import AlertScore
from tests.faults.scorecard.alerting.rows import FAULT_ROWS

DESCRIPTIONS = {row.name: row.description for row in FAULT_ROWS} | {ordinary_work.NAME: ordinary_work.DESCRIPTION}
_LINE = "{:22} {:33} {:>8} {:>13} {:>10}  {}"
HEADER = _LINE.format("ROW", "CAUSE NAMED BY", "NOTIFIED", "NOTIFICATIONS", "ALL-CLEARS", "GOALS")

_INTRODUCTION = f"""
### Alerting

These rows check that a fault is reported, with the default timings and a webhook. `cloudless status`, the console in
Chromium, `cloudless doctor` and the notification must all name the project and the cause. The fault is repaired
{DUPLICATE_WAIT_S} s after its notification. It must cause exactly one notification, and one all-clear within \
{ALL_CLEAR_WAIT_S} s of the repair.
A rollback must have no all-clear.

The faults run concurrently as separate BusyBox projects on one cluster, so one message can contain the notifications
of several rows. `{ordinary_work.NAME}` runs alone, and ends with a control fault that proves that the webhook works.

| Row | Incident | Notification goal | Cause named by | Notified | Notifications | All-clears | Goals |
|---|---|---|---|--:|--:|--:|---|
"""


def format_line(name: str, score: AlertScore) -> str:
    line = _LINE.format(name, *_format_figures(score), "MISSED" if score.missed_goals else "met")
    return "\n    ".join([line, *score.missed_goals, *score.notes])


def render_section(results: dict[str, Any]) -> str:
    goals = {row.name: f"within {row.limit_s} s of the {row.threshold or 'fault'}" for row in FAULT_ROWS}
    table = notes = ""
    for name, description in DESCRIPTIONS.items():
        cells = ["", "", "", "", "**not measured**"]
        if name in results:
            score = AlertScore(**results[name]["score"])
            cells = [*_format_figures(score), f"**{' '.join(score.missed_goals)}**" if score.missed_goals else "met"]
            notes += f"\n`{name}`: {' '.join(score.notes)}\n" if score.notes else ""
        table += f"| `{name}` | {description} | {goals.get(name, 'none')} | {' | '.join(cells)} |\n"
    return _INTRODUCTION + table + notes


def _format_figures(score: AlertScore) -> tuple[str, ...]:
    delay = "-" if score.notified_s is None else f"{score.notified_s:.0f} s"
    return ", ".join(score.causes) or "-", delay, str(score.notifications), str(score.all_clears)
