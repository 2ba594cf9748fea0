"""The scorecard's rows for PostgreSQL. Each has its own cluster, and uses the images of `scripts/faults apps`."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from tests.faults.hosts.host import HostSize
from tests.faults.scorecard.databases import costs, host_loss, restores, upgrades
from tests.faults.scorecard.row import Score
from tests.faults.scorecard.testbed import Testbed

HOST_SIZE = HostSize(disk_mib=16384, memory_mib=4096)


@dataclass(frozen=True)
class DatabaseRow:
    description: str
    goal: str
    measure: Callable[[Testbed, Score], None]
    host_count: int = 3
    host_size: HostSize = HOST_SIZE


DATABASE_ROWS = {
    **{
        f"pg{major}-restores": DatabaseRow(
            f"PostgreSQL {major} is restored to times around a failover, a restore and a `DROP DATABASE`",
            "exactly the commits up to that second",
            partial(restores.measure_restores, major),
        )
        for major in (15, 18)
    },
    "pg-power-cuts": DatabaseRow(
        "The database's host, which is also the leader, loses power ten times",
        "less than 1 s of commits lost, and at most 5 s more outage",
        host_loss.measure_failovers,
    ),
    "pg-server-lost": DatabaseRow(
        "The only server is wiped, shortly before an upload",
        "less than 120 s of commits lost",
        host_loss.measure_recovery,
        host_count=1,
    ),
    "pg-upgrade": DatabaseRow(
        "Synapse's database goes from 15 to 18, and the client, the leader or the agent is killed at each step",
        "no acknowledged write lost",
        upgrades.measure_upgrades,
    ),
    "pg-large": DatabaseRow(
        "A 10 GB database is restored from an archive that lists a synthesized week of uploads",
        "the agent's usual memory",
        costs.measure_large_restore,
        host_count=1,
        host_size=HostSize(disk_mib=30720, memory_mib=4096),
    ),
    "pg-idle": DatabaseRow(
        "The traffic of a small database to an S3 target is counted",
        "no request while idle",
        costs.measure_idle_cost,
        host_count=1,
    ),
}
_SECTION = """
### PostgreSQL

These rows use [point-in-time recovery](../../docs/guides/postgresql.md) with an SFTP target and
[rebuilt images](#real-applications). pgbench sends 50 transactions per second to a published port, and a second client
records its commits. Each restored copy must start under plain Docker and pass `pg_amcheck`. In `pg-power-cuts`, a
visitor also requests an HTTPS page that writes to the database, twice per second.

| Row | Incident | Goal | Result |
|---|---|---|---|
"""


def render_database_section(results: dict[str, Any]) -> str:
    lines = []
    for name, row in DATABASE_ROWS.items():
        score = Score(**results[name]["score"]) if name in results else Score(missed_goals=["not measured"])
        result = " ".join((*(f"**{goal}**" for goal in score.missed_goals), *score.notes))
        lines.append(f"| `{name}` | {row.description} | {row.goal} | {result} |\n")
    return _SECTION + "".join(lines)
