"""Store the results of `scripts/faults apps`, and format them for the fault reference.

The results file maps the name of a row to its `outcomes`, `date`, `machine` and `versions`.
"""

from __future__ import annotations

import datetime
import json
from pathlib import Path
from typing import Any

from tests.faults.apps.rows import ROWS, Row
from tests.faults.hosts.directory_lock import lock_directory
from tests.faults.scorecard.report import read_scores

RESULTS = "tests/results/apps.json"
PASSED = "ok"
Outcomes = dict[str, dict[str, str]]
"""For each application and each step that it reached, `PASSED` or the error."""

_SECTION = """
## Real applications

`sudo scripts/faults apps ROW` deploys the Compose projects in `examples/`. After each step, a client reads all earlier
records through the application's own interface, and writes another. **The results come from rebuilt images**, which
use Debian, PyPI, npm and conda-forge packages with the official images' users, paths and variables. The official
images were not tested. Each row is a single run.

| Row | Application | Hosts | Result |
|---|---|--:|---|
{table}
| Step | What happens |
|---|---|
| `up` | The project is deployed to the first host, and set up as its Compose file describes. |
| `protect` | The volumes get backups on an SFTP server, and standbys if there are three hosts. |
| `crash` | Every container is killed with SIGKILL. |
| `release` | A changed variable replaces every container. Meanwhile, WordPress gets four page views per second and a \
post with an upload every two seconds, and no request may fail. |
| `typo` | Two releases have a typo in a writable mounted file: one stops Apache, and one breaks every page. Each \
time, the site must be back within two minutes without a command, and the database must keep running. |
| `power-cut` | The host with the volumes and the leader loses power and its unflushed writes. With three hosts, every \
replicated record must be available while it is off. A single host boots again, and must have every flushed record. |
| `restore` | `backup restore` restores every volume. A record from after the backup must be gone. |
| `total-loss` | All hosts and the client's credentials are erased, and `cluster create --restore` runs on new hosts. |
| `login` | The admin signs in over SSH, in the existing context and in a new one. |
| `new-key` | The recovery key is replaced. With plain restic, only the new key must open the repositories. |
| `leaked-key` | The same after the procedure for a leak. No exposed master key may encrypt a later backup. |
| `checkouts` | Three commits are released, from two checkouts and a shallow clone, without a question or a rollback. |
| `random` | For 30 minutes, one host after another loses its power, network, disk or Docker, during releases and \
backups. Everything must then work without a command. A flushed record may be lost only in a reported failover. \
A Celery job that a fault interrupts need not run again. |
| `mistakes` | Nine [risky commands](../../docs/guides/safeguards.md#risks) run without flags or a terminal. \
None may change anything. |
| `errors` | A release answers with 500. It must fail, and no visitor's request may fail. |
| `advice` | With the printed options, an older commit is deployed, and a new password repairs a site that is down. |

`wordpress-folders` mounts only relative paths. `shop` is the quick start's Compose file with PostgreSQL 15.
Its image for version 16 differs only in `PG_MAJOR`.

A file that an application has not flushed can be empty after the power cut. Synapse never completes the download of
such an upload, so the client skips that record. On one host, the cut can damage the append-only file of Redis in
`django`, and the step then applies the [repair](../../docs/guides/recovery.md#redis-does-not-start-after-a-power-cut).

The row `upgrade` deploys RabbitMQ without `hostname` on the latest release. The upgrade and the next `up` must not
restart it, and its queue must then survive `protect` and `power-cut`. `lost-key` also starts on that release.
Their recorded results started on 0.12. `old-backups` recovers from the backups and the key of cloudless 0.12.
"""


def save_outcomes(path: Path, row: Row, outcomes: Outcomes, environment: dict[str, Any]) -> None:
    result = {"outcomes": outcomes, "date": datetime.datetime.now(datetime.UTC).date().isoformat(), **environment}
    with lock_directory(path.parent):
        path.write_text(json.dumps(read_scores(path) | dict.fromkeys(row.name.split("+"), result), indent=1) + "\n")


def render_section(results: dict[str, Any]) -> str:
    lines = []
    for row in ROWS:
        outcomes = results.get(row.name, {}).get("outcomes", {})
        for name in row.examples:
            summary = _summarize(row, outcomes.get(name, {}))
            if len(outcomes) > len(row.examples):
                summary += f", with {len(outcomes)} applications in the cluster (`--together`)"
            lines.append(f"| `{row.name}` | {name} | {row.host_count} | {summary} |\n")
    return _SECTION.format(table="".join(lines))


def _summarize(row: Row, outcomes: dict[str, str]) -> str:
    if not outcomes:
        return "**not measured**"
    for step in row.steps:
        if outcomes.get(step) != PASSED:
            return f"**{'failed' if step in outcomes else 'interrupted'} at `{step}`**"
    return f"passed all {len(row.steps)} steps"
