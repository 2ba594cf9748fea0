"""Format the scores of the slow-route rows for the terminal and for the fault reference."""

from __future__ import annotations

from typing import Any

from tests.faults.scorecard.alerting.measurement import ALL_CLEAR_WAIT_S
from tests.faults.scorecard.slow_routes.causes import CAUSES
from tests.faults.scorecard.slow_routes.goals import WARNING_LIMIT_S, SlowdownScore
from tests.faults.scorecard.slow_routes.measurement import USUAL_TRAFFIC_S
from tests.faults.scorecard.slow_routes.site import PAUSE_S, VISITORS

DESCRIPTIONS = {cause.name: cause.description for cause in CAUSES}
_LINE = "{:22} {:13} {:>9} {:>9} {:>7} {:>9} {:>10}  {}"
HEADER = _LINE.format("ROW", "VERDICT", "USUAL P95", "SLOW P95", "WARNED", "WARNINGS", "ALL-CLEARS", "GOALS")

_INTRODUCTION = f"""
### Slow routes

These rows check that cloudless names the [bottleneck](../../docs/guides/requests.md#bottlenecks) of a slow route.
To run all of them, use
`sudo scripts/faults site slow-routes`. Each row has its own web server and PostgreSQL, and all share one Debian host.
Each site has {VISITORS} visitors, who pause for {PAUSE_S:g} s between pages and measure the percentiles.

The causes start after {USUAL_TRAFFIC_S // 60} minutes of traffic. They run concurrently, except that
`slow-neighbor` runs last. Each must get its verdict and exactly one `route-slow` warning within {WARNING_LIMIT_S} s.
It is then repaired, and the warning must end within {ALL_CLEAR_WAIT_S} s and get one all-clear.
No notification may contain a path.

| Row | Cause | Expected verdict | Verdict | Usual p95 | Slow p95 | Warned | Warnings | All-clears | Goals |
|---|---|---|---|--:|--:|--:|--:|--:|---|
"""


def format_line(name: str, score: SlowdownScore) -> str:
    line = _LINE.format(name, *_format_figures(score), "MISSED" if score.missed_goals else "met")
    return "\n    ".join(filter(None, [line, *score.missed_goals, score.message]))


def render_section(results: dict[str, Any]) -> str:
    table = ""
    for cause in CAUSES:
        cells = ["", "", "", "", "", "", "**not measured**"]
        if cause.name in results:
            score = SlowdownScore(**results[cause.name]["score"])
            cells = [*_format_figures(score), f"**{' '.join(score.missed_goals)}**" if score.missed_goals else "met"]
        table += f"| `{cause.name}` | {cause.description} | {cause.verdict} | {' | '.join(cells)} |\n"
    return _INTRODUCTION + table


def _format_figures(score: SlowdownScore) -> tuple[str, ...]:
    percentiles = ("-" if p95_s is None else f"{p95_s:.2f} s" for p95_s in (score.usual_p95_s, score.slow_p95_s))
    delay = "-" if score.warned_s is None else f"{score.warned_s:.0f} s"
    return score.verdict or "-", *percentiles, delay, str(score.warnings), str(score.all_clears)
