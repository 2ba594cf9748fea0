"""Store the scores, and format them for the terminal and for the fault reference.

The results file maps the name of a row to its `score` (`AnyScore`), `date`, `machine` and `versions`.
"""

from __future__ import annotations

import datetime
import json
import math
from collections.abc import Callable, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from tests.faults.hosts.directory_lock import lock_directory
from tests.faults.scorecard.alerting import report as alerting_report
from tests.faults.scorecard.alerting.row import AlertScore
from tests.faults.scorecard.databases.rows import DATABASE_ROWS, render_database_section
from tests.faults.scorecard.host_outage import OFF_S
from tests.faults.scorecard.measurement import NOTIFICATION_WAIT_S, QUIET_PERIOD_S
from tests.faults.scorecard.rolling_reboot import BOOT_DELAY_S
from tests.faults.scorecard.row import Row, Score
from tests.faults.scorecard.rows import INCIDENT_ROWS, PLANNED_ROWS, ROWS
from tests.faults.scorecard.shop import START_DELAY_S
from tests.faults.scorecard.slow_routes import report as slow_routes_report
from tests.faults.scorecard.slow_routes.goals import SlowdownScore
from tests.faults.scorecard.visitor import LATE_QUERY_S, PATIENT_TIMEOUT_S, READ_PAUSE_S, TIMEOUT_S, WRITE_PAUSE_S

RESULTS = "tests/results/site.json"
DESCRIPTIONS = {row.name: row.description for row in ROWS} | alerting_report.DESCRIPTIONS
DESCRIPTIONS |= {name: row.description for name, row in DATABASE_ROWS.items()} | slow_routes_report.DESCRIPTIONS
AnyScore = Score | AlertScore | SlowdownScore
_LINE = "{:22} {:>8} {:>12} {:>12} {:>9} {:>13} {:>11}  {}"
HEADER = _LINE.format("ROW", "FAILING", "LONGEST GAP", "WRITES LOST", "NOTIFIED", "LONGEST WAIT", "DUPLICATES", "GOALS")

_INTRODUCTION = """
## Site scorecard

The [method](#method) explains the site and the columns. To reproduce a row, run `sudo scripts/faults site ROW`.

| Row | Incident | Outage goal | Failing | Longest gap | Writes lost | Notified | Goals |
|---|---|---|--:|--:|--:|--:|---|
"""
_PLANNED_CHANGES = f"""
### Planned changes

In these rows, the web server has an uploads volume and needs {START_DELAY_S} s to start, so the proxy must hold
requests. On one server, the volume is the folder `./uploads`. The visitor waits up to {PATIENT_TIMEOUT_S:g} s, and
keeps sending while earlier requests wait. It adds one GET and one POST per second that run for {LATE_QUERY_S} s
before they connect to the database. No request may fail. In the `reboot-` rows, the volumes are protected, the host is
also the leader, and the visitor uses the other two hosts.

| Row | Change | Servers | Failed requests | Longest wait | Duplicates | Writes lost | Goals |
|---|---|--:|--:|--:|--:|--:|---|
"""
_METHOD = f"""
### Method

The site consists of one web server, one worker and PostgreSQL on three Debian hosts, which are Linux namespaces on one
machine. It is deployed from a registry with `cloudless compose up -d`, and its Compose file has no `deploy`
keys. A release changes the web server and the worker, but only the web server has the defect. If a row
kills the client or the leader's coordinator process, it sends SIGKILL when the new web container appears.
Encryption between the hosts is on, except in the upgrades from an earlier release.

From `power-cut` to `python-removed`, the database and an uploads volume are protected with automatic failover. In
`power-cut` and `reboot`, the database's host is also the leader. It stays off for {OFF_S} s, and the visitor uses only
the other two hosts. In `reboot`, the notification about the offline host may state that the standby waits for that
host. A power cut drops unflushed writes. The `docker-`, `disk-` and `system-` rows affect the same host. If the
database leaves, the notification must name the site and the cause, and no write after the repair may be lost.
In `cpu-saturation`, no container of the site may stop and no volume may fail over. The site's
containers get the same share of the CPUs as each busy container, so requests can time out.

In `reboot-all`, each host stays off for {BOOT_DELAY_S} s. Like a load balancer with a TCP health check, the visitor
skips a host while its port 443 is closed. During an upgrade, no container may restart. `upgrade-interrupted` kills the
client and its SSH connections during an installation, a coordinator's restart and an agent's restart. The recorded
results of these rows and of `python-removed` started on 0.11 or 0.12.

In the `dns-` rows, the cluster manages a zone in Knot with a TTL of 30 s. The visitor knows only the host name, and
always uses the oldest response that the TTL allows. `dns-power-cut` is otherwise the same as `power-cut`.

A visitor outside the cluster sends HTTPS requests to the three hosts in turn, each on a new connection and without
retries. The visitor pauses for {READ_PAUSE_S:g} s between reads and for {WRITE_PAUSE_S:g} s between writes. \
A request fails if its status is
not 200, if its connection fails, or after {TIMEOUT_S:g} s without a response, even if the proxy is still holding it.

| Column | Meaning |
|---|---|
| Failing | The number of seconds in which a failing request was in progress. |
| Longest gap | The longest time without a successful read, or without a successful write. |
| Longest wait | The longest time until a response, without the time that a slow request takes on purpose. |
| Duplicates | The additional database rows of writes that were delivered more than once. |
| Writes lost | The acknowledged writes whose database row or uploaded file is missing afterward. |
| Notified | The time from the start of the incident until a webhook receives the notification. "none" means that none \
had arrived {NOTIFICATION_WAIT_S} s after the incident ended, or {QUIET_PERIOD_S} s if none was due. |

Besides meeting its outage goal, a row must not lose or duplicate a write. Only a failover after a power cut or a failed
disk or agent may lose writes, within the worst case that `volume protect` prints. After a bad release, both services
must run the previous version, and `up` must name the cause and exit with an error unless it was killed.
`compose history` must show the failed release and a healthy rollback, and the webhook must be notified, unless `up`
refused the image without creating a release.

Each row is a single measurement in the [test environment](performance.md#test-environment).
"""


def read_scores(path: Path) -> dict[str, Any]:
    return json.loads(path.read_text()) if path.exists() else {}


def save_score(path: Path, name: str, score: AnyScore, environment: dict[str, Any]) -> None:
    """Replace the result of one row, and delete the results of rows that no longer exist."""
    date = datetime.datetime.now(datetime.UTC).date().isoformat()
    with lock_directory(path.parent):
        results = read_scores(path) | {name: {"score": asdict(score), "date": date, **environment}}
        path.write_text(json.dumps({row: results[row] for row in DESCRIPTIONS if row in results}, indent=1) + "\n")


def format_line(row: Row, score: Score) -> str:
    figures = (*_format_figures(score), *_format_hold_figures(score))
    line = _LINE.format(row.name, *figures, "MISSED" if score.missed_goals else "met")
    return "\n    ".join([line, *score.missed_goals, *score.notes])


def render_section(results: dict[str, Any]) -> str:
    return (
        _INTRODUCTION
        + _render_table(INCIDENT_ROWS, results, _render_row)
        + _PLANNED_CHANGES
        + _render_table(PLANNED_ROWS, results, _render_planned_row)
        + _METHOD
        + render_database_section(results)
        + alerting_report.render_section(results)
        + slow_routes_report.render_section(results)
    )


def _render_table(rows: Sequence[Row], results: dict[str, Any], render: Callable[[Row, Score | None], str]) -> str:
    scores = {row.name: Score(**results[row.name]["score"]) for row in rows if row.name in results}
    table = "".join(render(row, scores.get(row.name)) for row in rows)
    return table + "".join(f"\n`{name}`: {' '.join(score.notes)}\n" for name, score in scores.items() if score.notes)


def _render_planned_row(row: Row, score: Score | None) -> str:
    cells = ["", "", "", ""]
    if score:
        cells = [f"{score.failed_requests} of {score.requests}", *_format_hold_figures(score), _format_losses(score)]
    return f"| `{row.name}` | {row.description} | {row.host_count} | {' | '.join(cells)} | {_render_goals(score)} |\n"


def _render_row(row: Row, score: Score | None) -> str:
    goal = f"less than {row.outage_limit_s} s" if row.outage_limit_s else "no failed request"
    if math.isinf(row.outage_limit_s):
        goal = "no stop and no failover"
    if row.shorter_than:
        goal = f"less than `{row.shorter_than}`"
    cells = _format_figures(score) if score else ("", "", "", "")
    return f"| `{row.name}` | {row.description} | {goal} | {' | '.join(cells)} | {_render_goals(score)} |\n"


def _render_goals(score: Score | None) -> str:
    if score is None:
        return "**not measured**"
    return f"**{' '.join(score.missed_goals)}**" if score.missed_goals else "met"


def _format_figures(score: Score) -> tuple[str, ...]:
    no_notification = "unknown" if score.incident_s is None else "none"
    return (
        "unknown" if score.failed_s is None else f"{score.failed_s} s",
        "unknown" if score.longest_gap_s is None else f"{score.longest_gap_s:.1f} s",
        _format_losses(score),
        no_notification if score.notified_s is None else f"{score.notified_s:.0f} s",
    )


def _format_hold_figures(score: Score) -> tuple[str, ...]:
    return (
        "unknown" if score.longest_wait_s is None else f"{score.longest_wait_s:.1f} s",
        "unknown" if score.duplicate_writes is None else str(score.duplicate_writes),
    )


def _format_losses(score: Score) -> str:
    return "unknown" if score.lost_writes is None else f"{score.lost_writes} of {score.acknowledged_writes}"
