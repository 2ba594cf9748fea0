"""Stop signals on a live cluster: they wait for a node that follows another coordinator."""

import signal

import pytest

from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import ClusterSpec, declare_cluster, start_cluster

pytestmark = pytest.mark.integration


@pytest.fixture
def cluster(tmp_path):
    with declare_cluster(ClusterSpec(agents=("near", "far")), tmp_path) as cluster:
        for agent, coordinator in zip(cluster.agents, cluster.coordinators, strict=False):
            agent.settings |= {"COORDINATOR_ADDR": coordinator.address(), "LABELS": f"name={agent.name}"}
        start_cluster(cluster)
        yield cluster


def count_drains(cluster, outcome):
    lines = cluster.metrics_text("near").splitlines()
    return next(float(line.split()[-1]) for line in lines if f'task_drains_total{{outcome="{outcome}"}}' in line)


def test_a_stop_signal_waits_for_all_nodes_but_not_for_ever(cluster):
    def find_running(after=0):
        return next((one for one in cluster.tasks("web") if one.observed.pid and one.observed.attempt > after), None)

    def restart():
        task = cluster.until(find_running, "it runs")
        must(run_cli(cluster, "task", "restart", task.desired.id))
        return cluster.until(lambda: find_running(task.observed.attempt), "it runs again")

    cluster.apply(
        manifest_of("web", replicas=1, ports=[{"name": "http"}], placement={"nodeSelector": {"name": "near"}})
    )
    cluster.until(lambda: restart() and count_drains(cluster, "drained"), "all nodes have answered in time")
    timeouts = count_drains(cluster, "timeout")
    cluster.signal("far", signal.SIGSTOP)
    restart()
    assert count_drains(cluster, "timeout") == timeouts + 1
