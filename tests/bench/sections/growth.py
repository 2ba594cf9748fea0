"""How cost grows with workloads and with nodes: three coordinators over mTLS, and simulated agents.

Every workload has one running task. Workloads grow on 100 nodes, and nodes under 100 workloads. *Memory* is the largest
coordinator's, *idle* the processor time of one coordinator on average while only heartbeats come. *Takeover*: from the
order to hand leadership over until the new leader has placed a new workload. *List*: all pages of what grows. *Plan*:
the preview of one workload's rollout. The largest size is ten times the one before, so it may cost ten times as much.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import (
    APPLY_WORKLOAD,
    DELETE_WORKLOAD,
    LIST_NODES,
    LIST_WORKLOADS,
    PLAN_WORKLOAD,
    TRANSFER_LEADER,
)
from cloudless.rpc.v1.cluster_pb2 import TransferLeaderRequest
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.workload_pb2 import (
    ApplyWorkloadRequest,
    DeleteWorkloadRequest,
    ListWorkloadsRequest,
    PlanWorkloadRequest,
)
from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_most
from tests.bench.fleet import Fleet, await_agents, fleet_of, processor_shares, start_profiles, trusted_cluster
from tests.integration.cluster import LocalCluster, manifest_of

WORKLOADS, NODES = (100, 1_000, 10_000), (3, 100, 1_000)
UNITS = {"memory": "MB", "idle": "% of a processor", "takeover": "ms", "list": "ms", "plan": "ms"}
_DESCRIPTIONS = {
    "memory": "memory used by a coordinator",
    "idle": "CPU use of an idle coordinator",
    "takeover": "time from a leadership transfer until a new workload is placed",
    "list": "time to list all entries",
    "plan": "time to preview a rollout",
}
QUIET_S = {"workloads": 30.0, "nodes": 10.0}
"""The leader plans all workloads again twice a minute."""
TAKEOVERS_MAX = 3
_AT_ONCE = 100
_PLACED_S, _CALL_S, _LOOK_S = 300.0, 60.0, 0.005

Costs = dict[str, tuple[float, ...]]


async def measure(bench: Bench) -> list[Figure]:
    return await asyncio.to_thread(_measure, bench)  # the cluster's own parts have loops of their own


def _measure(bench: Bench) -> list[Figure]:
    figures: list[Figure] = []
    if bench.wants("workloads"):
        with _stage(bench, bench.size(NODES[1])) as stage:
            costs = {size: stage.measure(bench.size(size), "workloads") for size in WORKLOADS}
        figures += _figures(bench, "workloads", costs)
    if bench.wants("nodes"):
        costs = {}
        for size in NODES:
            with _stage(bench, bench.size(size)) as stage:
                costs[size] = stage.measure(bench.size(WORKLOADS[0]), "nodes")
        figures += _figures(bench, "nodes", costs)
    return figures


def _figures(bench: Bench, what: str, costs: dict[int, Costs]) -> Iterator[Figure]:
    *_, middle, largest = costs
    for cost, unit in UNITS.items():
        text = _DESCRIPTIONS[cost]
        for size, found in costs.items():
            yield Figure(f"{cost}_{size}_{what}", f"{bench.size(size):,} {what}: {text}", unit, found[cost])
        factor = statistics.median(costs[largest][cost]) / statistics.median(costs[middle][cost])
        yield Figure(
            f"{cost}_by_{what}", f"increase with ten times as many {what}: {text}", "ratio", (factor,), at_most(10)
        )


@contextmanager
def _stage(bench: Bench, nodes: int) -> Iterator[_Stage]:
    with trusted_cluster(bench.profile_dir) as cluster, fleet_of(cluster, nodes) as fleet:
        await_agents(bench, cluster, fleet, nodes)
        if bench.profile_dir:
            start_profiles(cluster)
        yield _Stage(bench, cluster, fleet)


class _Stage:
    """A cluster whose workloads only get more."""

    def __init__(self, bench: Bench, cluster: LocalCluster, fleet: Fleet) -> None:
        self._bench = bench
        self._cluster = cluster
        self._fleet = fleet
        self._workloads = 0

    def measure(self, workloads: int, growing: str) -> Costs:
        list_all = self._list_nodes if growing == "nodes" else self._list_workloads
        self._grow(workloads)
        coordinators, rounds = self._cluster.coordinators, range(self._bench.rounds)
        idle = processor_shares(self._cluster, self._fleet, QUIET_S[growing] * self._bench.slice_s)["coordinators"]
        costs = {
            "idle": (100 * idle / len(coordinators),),
            "memory": (max(self._cluster.rss_mb(process.name) for process in coordinators),),
            "list": tuple(_time_ms(list_all) for _ in rounds),
            "plan": tuple(_time_ms(self._plan) for _ in rounds),
            "takeover": tuple(self._take_over() for _ in rounds[:TAKEOVERS_MAX]),
        }
        self._bench.say(", ".join(f"{name} {statistics.median(found):.1f}" for name, found in costs.items()))
        return costs

    def _list_workloads(self) -> None:
        assert self._count_workloads() == self._workloads

    def _count_workloads(self) -> int:
        listed = pages(self._cluster.client(), LIST_WORKLOADS, ListWorkloadsRequest(limit=1000))
        return sum(len(page.workloads) for page in listed)

    def _list_nodes(self) -> None:
        listed = pages(self._cluster.client(), LIST_NODES, ListNodesRequest(limit=1000))
        assert sum(len(page.nodes) for page in listed)

    def _grow(self, count: int) -> None:
        for first in range(self._workloads, count, _AT_ONCE):
            text = "\n---\n".join(_manifest(f"w-{number}") for number in range(first, min(first + _AT_ONCE, count)))
            self._cluster.call(APPLY_WORKLOAD, ApplyWorkloadRequest(manifest=text), timeout_s=_CALL_S)
        self._workloads = count
        self._fleet.until(lambda news: news.acknowledged == count, "all tasks run", _PLACED_S)
        self._cluster.until(self._is_rolled_out, "all are rolled out", _PLACED_S)
        self._bench.say(f"{count:,} workloads are running")

    def _is_rolled_out(self) -> bool:
        """Return whether nothing was written for a second."""
        revision = self._cluster.status().header.revision
        time.sleep(1)
        return self._cluster.status().header.revision == revision

    def _plan(self) -> None:
        self._cluster.call(PLAN_WORKLOAD, PlanWorkloadRequest(manifest=_manifest("w-0", CHANGED="yes")))

    def _take_over(self) -> float:
        def take_over() -> None:
            self._cluster.call(TRANSFER_LEADER, TransferLeaderRequest(), timeout_s=_CALL_S)
            self._cluster.apply(_manifest("new"))
            self._cluster.until(lambda: self._cluster.tasks("new"), "it is placed", _PLACED_S, _LOOK_S)

        took_ms = _time_ms(take_over)
        self._cluster.call(DELETE_WORKLOAD, DeleteWorkloadRequest(name="new"))
        self._cluster.until(lambda: not self._cluster.tasks("new", all=True), "it is gone", _PLACED_S)
        self._cluster.until(lambda: self._count_workloads() == self._workloads, "the workload is deleted", _PLACED_S)
        return took_ms


def _manifest(name: str, **env: str) -> str:
    return manifest_of(name, env={"NAME": name, **env})


def _time_ms(do: Callable[[], object]) -> float:
    began_s = time.perf_counter()
    do()
    return 1000 * (time.perf_counter() - began_s)
