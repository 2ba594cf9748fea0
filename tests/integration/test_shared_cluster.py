"""A test finds the shared cluster in its initial state, whatever the previous test did."""

import pytest

from cloudless.core import keys
from cloudless.ports import Put
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of
from tests.integration.shared_cluster import read_records

pytestmark = pytest.mark.integration


def test_a_reset_undoes_changes_without_replacing_the_cluster(cluster, running_cluster, tmp_path):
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

    assert running_cluster.acquire() is cluster
    assert read_settings() == initial
    assert [key for key in read_records(cluster) if "leftover" in key] == []
    assert all(process.lives for process in cluster.processes.values())


def test_the_cluster_is_replaced_if_a_reset_leaves_a_difference(cluster, running_cluster):
    key = keys.PREFIX + "unknown-kind"
    cluster.write_raw("coordinator-1", Put(key, b"value"))

    replacement = running_cluster.acquire()

    assert key not in read_records(replacement)
    assert not any(process.lives for process in cluster.processes.values())
