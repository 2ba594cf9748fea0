"""Measure how much time a restore point adds to a one-line release of a shop, while a visitor places orders.

The shop runs on one node, whose volumes are in the temporary directory and outside the pool. A point adds the time from
the release's commit to the start of its rollout, because the gate holds everything else meanwhile.

`--only small` and `--only large` select a database size. `--quick` reduces the large database to 100 MB.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

from cloudless.agent.state.volumes import RESTORE_POINTS
from cloudless.client.transport.rpc_catalog import GET_ROLLOUT, LIST_RELEASES
from cloudless.rpc.v1.release_pb2 import ListReleasesRequest
from cloudless.rpc.v1.workload_pb2 import GetRolloutRequest
from tests.bench.bench import Bench, Lacking
from tests.bench.deploy.laptop import LAPTOP, prepare_tools
from tests.bench.deploy.shop import VOLUMES, Shop, Visit
from tests.bench.figures import Figure, at_most
from tests.bench.peers.engines import NODES, Engines, wait_until_idle
from tests.bench.peers.isolation import require_engines, run_with_engines
from tests.bench.peers.ours import Ours
from tests.bench.peers.rounds import Command
from tests.integration.cluster import LocalCluster
from tests.integration.cluster_spec import enable_proxy
from tests.processes.capture.database_image import import_image

SMALL_MB, LARGE_MB, QUICK_LARGE_MB = 15, 5000, 100
"""The size of the tables. An empty PostgreSQL takes about 40 MB."""
GOALS = {"small": at_most(1.0), "large": at_most(20.0)}
_COPIES_ON_DISK = 8
_LARGE_ROUNDS = 2
_CALM_S = 2.0


class Release(NamedTuple):
    waiting_s: float
    serving_s: float
    visits: list[Visit]


async def measure(bench: Bench) -> list[Figure]:
    require_engines()
    if not all(map(shutil.which, ("initdb", "mariadbd"))):
        raise Lacking("this section builds an image from the machine's PostgreSQL and MariaDB servers")
    sizes_mb = {"small": SMALL_MB, "large": LARGE_MB if bench.scale == 1 else QUICK_LARGE_MB}
    sizes_mb = {name: size_mb for name, size_mb in sizes_mb.items() if bench.wants(name)}
    needed_mb = _COPIES_ON_DISK * sum(sizes_mb.values())
    if shutil.disk_usage(tempfile.gettempdir()).free < needed_mb * 1e6:
        raise Lacking(f"this section needs {needed_mb / 1000:.0f} GB of free space in {tempfile.gettempdir()}")
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as directory:
        tools = prepare_tools(Path(directory))
        return await run_with_engines((*NODES, LAPTOP), partial(_measure_inside, bench, sizes_mb, tools))


def _measure_inside(
    bench: Bench, sizes_mb: dict[str, int], tools: dict[str, str], engines: Engines, cluster: LocalCluster
) -> list[Figure]:
    with closing(cluster):
        ours, laptop, agent = Ours(engines, cluster, _CALM_S), engines.daemons[LAPTOP], cluster.processes[NODES[0]]
        enable_proxy(agent)
        ours.start()
        for node in NODES[1:]:
            cordon = ours.command("node", "cordon", node)
            subprocess.run(cordon.words, env=cordon.environment, capture_output=True, check=True)
        import_image(laptop)
        cloudless = ours.command("compose", **tools, DOCKER_HOST=laptop.host)
        compose = Command(engines.net.command_at(LAPTOP, list(cloudless.words)), cloudless.environment)
        proxy, figures = (engines.net.host_of(NODES[0]), agent.ports["http"]), []
        for name, size_mb in sizes_mb.items():
            releases = _measure_shop(bench, cluster, name, Shop(laptop.root / name, compose, proxy), size_mb)
            figures += _build_figures(name, size_mb, releases)
        return figures


def _measure_shop(bench: Bench, cluster: LocalCluster, name: str, shop: Shop, size_mb: int) -> list[Release]:
    """The shops use the same route, so only one of them exists at a time."""
    shop.deploy()
    shop.fill_database(size_mb)
    releases, copies_dir = [], cluster.processes[NODES[0]].data_dir / RESTORE_POINTS
    for _ in range(1 + (_LARGE_ROUNDS if name == "large" else bench.rounds)):
        earlier = set(copies_dir.glob("*@*"))
        os.sync()
        wait_until_idle()
        with shop.take_orders() as visits:
            deployment = shop.deploy()
        if len(set(copies_dir.glob("*@*")) - earlier) != len(VOLUMES):
            raise RuntimeError(f"the release did not copy all volumes:\n{deployment.output}")
        if bench.verbose:
            bench.say(f"output:\n{deployment.output}")
        order_count = sum(visit.has_succeeded for visit in visits)
        waiting_s = _measure_wait_s(cluster, name)
        bench.say(f"{name}: the point took {waiting_s:.2f} s, {order_count} of {len(visits)} orders taken")
        releases.append(Release(waiting_s, deployment.serving_s, visits))
    shop.run("down", "--volumes", "--purge", "--yes")
    return releases


def _measure_wait_s(cluster: LocalCluster, namespace: str) -> float:
    release = cluster.call(LIST_RELEASES, ListReleasesRequest(namespace=namespace)).releases[0]
    rollout = cluster.call(GET_ROLLOUT, GetRolloutRequest(namespace=namespace, name="migrate")).rollout
    return (rollout.started_at_ms - release.created_at_ms) / 1000


def _build_figures(name: str, size_mb: int, releases: list[Release]) -> list[Figure]:
    first_s, *later_s = (release.waiting_s for release in releases)
    serving_s = tuple(release.serving_s for release in releases[1:])
    failures = sum(not visit.has_succeeded for release in releases for visit in release.visits)
    longest_s = tuple(max(visit.duration_s for visit in release.visits) for release in releases)
    tables = f"{size_mb:,} MB of tables"
    return [
        Figure(f"{name}_first", f"time that the first restore point adds, {tables}", "s", (first_s,), GOALS[name]),
        Figure(f"{name}_later", f"time that a later restore point adds, {tables}", "s", tuple(later_s), GOALS[name]),
        Figure(f"{name}_serving", f"time until a later release is served, {tables}", "s", serving_s),
        Figure(f"{name}_failures", f"failed orders during the releases, {tables}", "", (failures,), at_most(0)),
        Figure(f"{name}_longest", f"slowest order during a release, {tables}", "s", longest_s),
    ]
