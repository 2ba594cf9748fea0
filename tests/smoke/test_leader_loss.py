"""A real cluster runs a workload and survives the loss of its leader. It needs neither root nor Docker."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from cloudless.adapters.host import procfs
from cloudless.client.transport.rpc_catalog import SCALE_WORKLOAD
from cloudless.rpc.v1.workload_pb2 import ScaleWorkloadRequest
from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.cluster_spec import ClusterSpec, run_cluster

AGENTS = ("agent-1", "agent-2")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    with run_cluster(ClusterSpec(agents=AGENTS, zoned=True), tmp_path) as cluster:
        yield cluster


def wait_for_processes(cluster: LocalCluster, replicas: int, *via: str) -> dict[str, tuple[int, int]]:
    """Wait until exactly `replicas` tasks run. Return the PID and start time of each task's process by task ID."""

    def find_tasks():
        tasks = cluster.tasks("web", *via)
        return tasks if [task.state for task in tasks] == ["RUNNING"] * replicas else None

    processes = {}
    for task in cluster.until(find_tasks, f"{replicas} tasks run"):
        start_ticks = procfs.start_ticks(task.observed.pid)
        assert start_ticks is not None, f"task {task.desired.id} has no process"
        processes[task.desired.id] = (task.observed.pid, start_ticks)
    return processes


def test_a_workload_survives_the_loss_of_the_leader(cluster: LocalCluster) -> None:
    cluster.apply(manifest_of("web", replicas=2, placement={"spreadTopology": "node"}))
    original = wait_for_processes(cluster, 2)
    assert {task.desired.node_id for task in cluster.tasks("web")} == set(AGENTS)

    old = cluster.until(lambda: header if (header := cluster.status().header).leader_id else None, "a leader")
    survivors = [process.name for process in cluster.coordinators if process.name != old.leader_id]
    cluster.kill(old.leader_id, etcd=True)

    def survivors_agree_on_a_new_leader() -> bool:
        first, second = (cluster.status(name).header for name in survivors)
        agree = (first.leader_id, first.term) == (second.leader_id, second.term)
        return agree and first.leader_id in survivors and first.term > old.term

    cluster.until(survivors_agree_on_a_new_leader, "a new leader is elected")
    assert wait_for_processes(cluster, 2, *survivors) == original

    cluster.call(SCALE_WORKLOAD, ScaleWorkloadRequest(name="web", replicas=4), *survivors)
    scaled = wait_for_processes(cluster, 4, *survivors)
    assert original.items() <= scaled.items()

    cluster.start(old.leader_id)
    cluster.wait_ready()
    assert wait_for_processes(cluster, 4, old.leader_id) == scaled
    cluster.assert_one_cluster()
