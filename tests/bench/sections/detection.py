"""How soon a real cluster with the production timers reacts to a stopped leader, a dead node and a dead task.

The tests in tests/integration check that each reaction happens. This section measures how long it takes, and how long
`/livez` takes while the coordinators plan the most expensive manifests.
"""

from __future__ import annotations

import asyncio
import os
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from itertools import cycle, islice
from pathlib import Path

from cloudless.client.transport.rpc_catalog import PLAN_WORKLOAD
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.workload_pb2 import PlanWorkloadRequest
from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_most
from tests.free_ports import free_ports
from tests.integration.cluster import COORDINATORS, HOST, LocalCluster, manifest_of
from tests.integration.cluster_spec import STANDARD, declare_cluster, start_cluster
from tests.integration.hostile_requests_fixtures import COSTLY, CROWD_S
from tests.integration.names_fixtures import listed, services
from tests.integration.timers import PRODUCTION
from tests.waiting import DEADLINE_S

CLIENTS = 20
REPLICAS = 3
_ROUNDS_MAX = 3


async def measure(bench: Bench) -> list[Figure]:
    return await asyncio.to_thread(_measure, bench)


def _measure(bench: Bench) -> list[Figure]:
    steps: tuple[tuple[str, str, Callable[[LocalCluster], float], float], ...] = (
        ("endpoint", "time until a killed task is removed from the endpoints and DNS", _kill_task, 3.0),
        ("replaced", "time until the task of a killed node runs on another node", _kill_node, 10.0),
        ("livez", f"slowest /livez response while {CLIENTS} clients plan expensive manifests", _probe_under_load, 3.0),
        ("handover", "time until there is a new leader after the leader receives SIGTERM", _stop_leader, 3.0),
    )
    rounds = []
    for _ in range(min(bench.rounds, _ROUNDS_MAX)):
        with _running_cluster() as cluster:
            rounds.append({name: step(cluster) for name, _, step, _ in steps})
    return [
        Figure(name, text, "s", tuple(times_s[name] for times_s in rounds), at_most(goal_s))
        for name, text, _, goal_s in steps
    ]


@contextmanager
def _running_cluster() -> Iterator[LocalCluster]:
    ports = dict(zip(COORDINATORS, free_ports(len(COORDINATORS)), strict=True))
    with (
        tempfile.TemporaryDirectory(prefix="cloudless-bench-") as root,
        declare_cluster(replace(STANDARD, timers=PRODUCTION), Path(root)) as cluster,
    ):
        for name, port in ports.items():
            cluster.processes[name].ports["dns"] = port
            cluster.processes[name].settings |= {"DNS_ADDR": f"{HOST}:{port}", "DNS_DOMAIN": "cluster.test"}
        start_cluster(cluster)
        spec = {"placement": {"spreadTopology": "node"}, "restartPolicy": {"policy": "ALWAYS", "backoff": "5s"}}
        cluster.apply(manifest_of("web", replicas=REPLICAS, ports=[{"name": "http"}], **spec))
        cluster.until(lambda: len(listed(cluster)) == REPLICAS, "all tasks are endpoints")
        yield cluster


def _kill_task(cluster: LocalCluster) -> float:
    victim = cluster.tasks("web")[0]
    remaining = {endpoint.port for endpoint in listed(cluster) if endpoint.task_id != victim.desired.id}
    started_s = time.monotonic()
    os.kill(victim.observed.pid, signal.SIGKILL)
    cluster.until(lambda: {endpoint.port for endpoint in listed(cluster)} == remaining, "the endpoint is removed")
    cluster.until(lambda: services(cluster, *COORDINATORS) == remaining, "the DNS record is removed")
    took_s = time.monotonic() - started_s
    cluster.until(lambda: len(listed(cluster)) == REPLICAS, "the task is restarted")
    return took_s


def _kill_node(cluster: LocalCluster) -> float:
    victim = cluster.tasks("web")[0].desired.node_id

    def count_elsewhere() -> int:
        return sum(task.state == "RUNNING" and task.desired.node_id != victim for task in cluster.tasks("web"))

    started_s = time.monotonic()
    cluster.kill(victim)
    cluster.kill_tasks(victim)
    cluster.until(lambda: count_elsewhere() == REPLICAS, "the task is replaced")
    return time.monotonic() - started_s


def _probe_under_load(cluster: LocalCluster) -> float:
    ends_s = time.monotonic() + CROWD_S

    def plan(number: int) -> None:
        manifests = islice(cycle(COSTLY), number, None)
        with closing(cluster.new_client(COORDINATORS[number % len(COORDINATORS)])) as client:
            while time.monotonic() < ends_s:
                with suppress(CloudlessError):
                    client.call(PLAN_WORKLOAD, PlanWorkloadRequest(manifest=next(manifests)))

    slowest_s = 0.0
    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(plan, number) for number in range(CLIENTS)]
        names = cycle(COORDINATORS)
        while not all(client.done() for client in clients):
            started_s = time.monotonic()
            assert cluster.http(next(names), "/livez", DEADLINE_S) == 200
            slowest_s = max(slowest_s, time.monotonic() - started_s)
            time.sleep(0.02)
        for client in clients:
            client.result()
    return slowest_s


def _stop_leader(cluster: LocalCluster) -> float:
    cluster.wait_formed()
    leader, follower = cluster.leader(), cluster.followers()[0]
    started_s = time.monotonic()
    cluster.signal(leader, signal.SIGTERM)
    cluster.until(lambda: cluster.status(follower).header.leader_id not in ("", leader), "another coordinator leads")
    return time.monotonic() - started_s
