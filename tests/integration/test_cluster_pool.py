"""A test finds the shared cluster in its initial state, whatever the previous test did."""

import pytest

from cloudless.core import keys
from cloudless.ports import Put
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of
from tests.integration.cluster_pool import read_records
from tests.integration.cluster_spec import STANDARD, ClusterSpec, Isolation, with_cluster

pytestmark = pytest.mark.integration
NAMESPACED = ClusterSpec(coordinators=1, agents=("agent-1",), isolation=Isolation.NAMESPACE)


def test_a_reset_undoes_changes_without_replacing_the_cluster(cluster, cluster_pool, tmp_path):
    def read_settings():
        return {key: value for key, value in read_records(cluster).items() if key.endswith("/spec")}

    initial = read_settings()
    (tmp_path / "value").write_text("content")
    cluster.apply(manifest_of("leftover", ports=[{"name": "http"}]))
    must(run_cli(cluster, "config", "set", "leftover", "--file", tmp_path / "value"))
    must(run_cli(cluster, "network", "set", "--proxy-labels", "leftover=true"))
    must(run_cli(cluster, "node", "label", "agent-1", "leftover=true"))
    must(run_cli(cluster, "node", "cordon", "agent-2"))
    cluster.kill(cluster.followers()[0])

    assert cluster_pool.acquire(STANDARD) is cluster
    assert read_settings() == initial
    assert [key for key in read_records(cluster) if "leftover" in key] == []
    assert all(process.lives for process in cluster.processes.values())


def test_the_cluster_is_replaced_if_a_reset_leaves_a_difference(cluster, cluster_pool):
    key = keys.PREFIX + "unknown-kind"
    cluster.write_raw("coordinator-1", Put(key, b"value"))

    replacement = cluster_pool.acquire(STANDARD)

    assert key not in read_records(replacement)
    assert not any(process.lives for process in cluster.processes.values())


@with_cluster(NAMESPACED)
def test_tests_in_namespaces_share_a_cluster_until_one_changes_its_settings(cluster, cluster_pool, tmp_path):
    (tmp_path / "value").write_text("content")
    cluster.apply(manifest_of("leftover"))
    must(run_cli(cluster, "config", "set", "kept", "--file", tmp_path / "value"))

    assert cluster_pool.acquire(NAMESPACED) is cluster
    assert cluster.tasks("leftover") == []
    assert must(run_cli(cluster, "config", "get", "kept")).strip() == "content"

    must(run_cli(cluster, "network", "set", "--proxy-labels", "leftover=true"))
    assert cluster_pool.acquire(NAMESPACED) is not cluster
