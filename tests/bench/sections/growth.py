"""Measure a cluster of ten times the usual size: three coordinators with TLS, 200 simulated agents and 5,000 tasks."""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Callable

import psutil

from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD, LIST_WORKLOADS, PLAN_WORKLOAD, TRANSFER_LEADER
from cloudless.rpc.v1.cluster_pb2 import TransferLeaderRequest
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest, ListWorkloadsRequest, PlanWorkloadRequest
from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_most
from tests.bench.fleet import await_agents, fleet_of, trusted_cluster
from tests.integration.cluster import LocalCluster, manifest_of

NODES, WORKLOADS, REPLICAS = 200, 1_000, 5
_IDLE_S = 30.0
"""The leader plans all workloads again once in this time."""
_BATCH_SIZE = 100
_TIMEOUT_S, _POLL_S = 120.0, 0.005


async def measure(bench: Bench) -> list[Figure]:
    return await asyncio.to_thread(_measure, bench)  # The cluster's clients run their own event loops.


def _measure(bench: Bench) -> list[Figure]:
    nodes, workloads = bench.size(NODES), bench.size(WORKLOADS)
    tasks = workloads * REPLICAS
    with trusted_cluster() as cluster, fleet_of(cluster, nodes) as fleet:
        await_agents(bench, cluster, fleet, nodes)
        started_s = time.monotonic()
        _apply_workloads(cluster, workloads)
        placed = fleet.until(lambda status: status.acknowledged >= tasks, "all tasks run", _TIMEOUT_S)
        bench.say(f"{tasks:,} tasks are running")
        cluster.until(lambda: _is_idle(cluster, bench.slice_s), "all rollouts have finished", _TIMEOUT_S)
        figures = [
            Figure("start", f"time to start {tasks:,} tasks", "s", (placed.acknowledged_s - started_s,)),
            *_measure_resources(bench, cluster),
            *_measure_responses(bench, cluster, workloads),
        ]
        tasks += bench.rounds  # Each leadership transfer has added a task.
        final = fleet.until(lambda status: status.acknowledged >= tasks, "the new tasks run", _TIMEOUT_S)
    text = f"tasks that were rescheduled unnecessarily on {nodes} nodes"
    return [*figures, Figure("rescheduled", text, "", (final.started - tasks,), at_most(0))]


def _apply_workloads(cluster: LocalCluster, count: int) -> None:
    manifests = [manifest_of(f"w-{number}", replicas=REPLICAS, env={"NUMBER": str(number)}) for number in range(count)]
    for first in range(0, count, _BATCH_SIZE):
        request = ApplyWorkloadRequest(manifest="\n---\n".join(manifests[first : first + _BATCH_SIZE]))
        cluster.call(APPLY_WORKLOAD, request, timeout_s=_TIMEOUT_S)


def _is_idle(cluster: LocalCluster, duration_s: float) -> bool:
    revision = cluster.status().header.revision
    time.sleep(duration_s)
    return cluster.status().header.revision == revision


def _measure_resources(bench: Bench, cluster: LocalCluster) -> list[Figure]:
    processes = [psutil.Process(coordinator.pid) for coordinator in cluster.coordinators]
    for process in processes:
        process.cpu_percent()  # The first call starts the measurement.
    time.sleep(_IDLE_S * bench.scale)
    cpu_percent = statistics.mean(process.cpu_percent() for process in processes)
    memory_mb = max(cluster.rss_mb(coordinator.name) for coordinator in cluster.coordinators)
    return [
        Figure("idle", "mean CPU use of an idle coordinator", "% of a processor", (cpu_percent,)),
        Figure("memory", "memory used by the largest coordinator", "MB", (memory_mb,)),
    ]


def _measure_responses(bench: Bench, cluster: LocalCluster, workloads: int) -> list[Figure]:
    def list_workloads(_: int) -> None:
        listed = pages(cluster.client(), LIST_WORKLOADS, ListWorkloadsRequest(limit=1000))
        assert sum(len(page.workloads) for page in listed) == workloads

    def plan_rollout(number: int) -> None:
        cluster.call(PLAN_WORKLOAD, PlanWorkloadRequest(manifest=manifest_of(f"w-{number}", replicas=REPLICAS)))

    def transfer_leadership(number: int) -> None:
        cluster.call(TRANSFER_LEADER, TransferLeaderRequest(), timeout_s=_TIMEOUT_S)
        cluster.apply(manifest_of(f"new-{number}"))
        cluster.until(lambda: cluster.tasks(f"new-{number}"), "the new task is placed", _TIMEOUT_S, _POLL_S)

    return [
        Figure(name, text, "ms", tuple(_time_ms(action, number) for number in range(bench.rounds)))
        for name, text, action in (
            ("list", "time to list all workloads", list_workloads),
            ("plan", "time to preview a rollout", plan_rollout),
            ("takeover", "time from a leadership transfer until a new workload is placed", transfer_leadership),
        )
    ]


def _time_ms(action: Callable[[int], None], number: int) -> float:
    started_s = time.perf_counter()
    action(number)
    return 1000 * (time.perf_counter() - started_s)
