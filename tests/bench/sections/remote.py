"""Measure the everyday commands on a server that is 50 ms away, with cloudless and with Docker Compose over SSH.

All hosts run Debian's newest Docker with the containerd image store. cloudless builds on the laptop, and Docker Compose
builds on its server through a shared SSH connection. The tools take turns, and the order is reversed in every other
round. The project with one service is measured first.

`--only` takes a row (see `COMPARED` and `WITHOUT_PEER`), a size (`one`, `twenty`), or both: `--only "twenty ps"`.
`--quick` runs fewer rounds with a small base image. `--keep` leaves the hosts running for profiling.
"""

from __future__ import annotations

import math
import os
import signal
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import mock

from tests.bench.bench import Bench, Lacking
from tests.bench.deploy.laptop import describe_tools
from tests.bench.figures import Bar, Figure, at_most, ratio
from tests.bench.peers.engines import Engines, wait_until_idle
from tests.bench.peers.isolation import require_engines, run_with_engines
from tests.bench.remote import without_peer
from tests.bench.remote.project import Project
from tests.bench.remote.setup import HOSTS, Laptop, select_tools, set_up
from tests.integration.cluster import LocalCluster


@dataclass(frozen=True, slots=True)
class Row:
    """`goal` limits the ratio to Docker Compose for one service. A row that `deploys` gets fewer rounds."""

    text: str
    time_s: Callable[..., float]
    goal: Bar | None = None
    deploys: bool = False


BASE_MB = 450
SIZES = {"one": 1, "twenty": 20}
TOOLS = {"cloudless": "cloudless", "compose": "Docker Compose"}
COMPARED = {
    "ps": Row("time for `ps`", Project.time_ps, at_most(1.6)),
    "logs": Row("time for `logs --tail 20`", Project.time_logs, at_most(1.6)),
    "exec": Row("time for `exec -T`", Project.time_exec, at_most(1.1)),
    "cp": Row("time for `cp`", Project.time_cp, at_most(1.8)),
    "run": Row("time for `run --rm -T --no-deps`", Project.time_run, at_most(1.2)),
    "unchanged": Row("time for `up` without a change", Project.time_unchanged, at_most(0.5), deploys=True),
    "change": Row("time from a changed line until it runs", Project.time_change, at_most(0.65), deploys=True),
    "restart": Row("downtime of `restart`", Project.time_restart, at_most(1.5), deploys=True),
    "recreate": Row("downtime of `up --force-recreate`", Project.time_recreate, deploys=True),
}
WITHOUT_PEER = {
    "status": Row("time for `status`", without_peer.time_status),
    "plan": Row("time for `plan`", without_peer.time_plan),
    "backups": Row("time for `backup list`", without_peer.time_backups),
    "library": Row("time for `compose.ps` in the library", without_peer.time_library),
    "console": Row("time until the console shows the project", without_peer.time_console),
    "rollback": Row("time from `rollback` until the old code runs", without_peer.time_rollback, deploys=True),
}
GROWTH_GOAL = at_most(1.25)
_DEPLOYING_ROUNDS_SHARE = 0.6

Times = dict[tuple[str, str, str], list[float]]
"""The seconds of each round, by row, size and tool."""


async def measure(bench: Bench) -> list[Figure]:
    if not any(choose_rows(bench, size) for size in SIZES):
        names = ", ".join((*SIZES, *COMPARED, *WITHOUT_PEER))
        raise Lacking(f"no step matches {', '.join(bench.only)}; choose from {names}")
    with (
        TemporaryDirectory(prefix="cloudless-bench-") as config,
        mock.patch.dict(os.environ, select_tools(Path(config))),
    ):
        require_engines()
        bench.tool_versions.update(describe_tools(dict(os.environ)))
        return await run_with_engines(HOSTS, partial(_measure_inside, bench))


def choose_rows(bench: Bench, size: str) -> list[str]:
    """Match whole words, because `ps` is part of `backups` and `change` is part of `unchanged`."""
    selections = [set(selection.split()) for selection in bench.only] or [set()]
    return [row for row in (*COMPARED, *WITHOUT_PEER) if any(words <= {size, row} for words in selections)]


def _measure_inside(bench: Bench, engines: Engines, cluster: LocalCluster) -> list[Figure]:
    times: Times = defaultdict(list)
    with set_up(engines, cluster, bench.size(BASE_MB)) as laptop:
        for size in SIZES:
            if rows := choose_rows(bench, size):
                _measure_size(bench, laptop, size, rows, times)
        round_trips_ms = tuple(laptop.measure_round_trip_ms() for _ in range(bench.rounds))
        if bench.keep:
            bench.say(f"until you press Ctrl-C, `{laptop.write_launcher()} COMMAND` runs a command on the laptop")
            signal.pause()
    return [Figure("round_trip", "round trip to the server", "ms", round_trips_ms), *build_figures(times)]


def _measure_size(bench: Bench, laptop: Laptop, size: str, rows: list[str], times: Times) -> None:
    projects = laptop.create_projects(SIZES[size])
    for project in projects.values():
        project.deploy()
        bench.say(f"deployed {project.directory}")
    laptop.wait_for_backups(projects["cloudless"])
    os.sync()  # Otherwise, writing back the base image would slow down the first rounds.
    for name in rows:
        row = (COMPARED | WITHOUT_PEER)[name]
        if name in COMPARED:
            steps = {tool: partial(row.time_s, project) for tool, project in projects.items()}
        else:
            steps = {"cloudless": partial(row.time_s, laptop, projects["cloudless"])}
        rounds = math.floor(_DEPLOYING_ROUNDS_SHARE * bench.rounds) if row.deploys else bench.rounds
        wait_until_idle()
        for number in range(max(1, rounds)):
            for tool in reversed(steps) if number % 2 else steps:
                times[name, size, tool].append(steps[tool]())
                if row.deploys:
                    wait_until_idle()
        results = (f"{TOOLS[tool]} {' '.join(f'{s:.2f}' for s in times[name, size, tool])} s" for tool in steps)
        bench.say(f"{size} {name}: {', '.join(results)}")


def build_figures(times: Times) -> Iterator[Figure]:
    """Yield the figures ROW_SIZE_TOOL, and the ratios ROW_SIZE_ratio and ROW_growth."""
    for name, row in (COMPARED | WITHOUT_PEER).items():
        ratios = {}
        for size, count in SIZES.items():
            text = f"{row.text}, {size} service{'s' if count > 1 else ''} 50 ms away"
            found = {tool: times[name, size, tool] for tool in TOOLS if (name, size, tool) in times}
            for tool, values in found.items():
                yield Figure(f"{name}_{size}_{tool}", f"{text} ({TOOLS[tool]})", "s", tuple(values))
            if "compose" in found:
                text, goal = f"{text}, relative to Docker Compose", row.goal if count == 1 else None
                ratios[size] = ratio(f"{name}_{size}_ratio", text, found["cloudless"], found["compose"], goal)
                yield ratios[size]
        if len(ratios) == len(SIZES):
            text = f"{row.text}: the ratio for twenty services, relative to the ratio for one"
            yield ratio(f"{name}_growth", text, [ratios["twenty"].median], [ratios["one"].median], GROWTH_GOAL)
