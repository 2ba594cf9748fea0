"""Upgrade, revert, drain and clone a protected volume with real coordinators, agents and Btrfs."""

from contextlib import suppress
from unittest.mock import patch

import pytest
from click.testing import CliRunner

import cloudless
from cloudless.adapters.btrfs.support import check_pool_support
from cloudless.cli.root_command import cli
from tests.architecture.tree import ROOT
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import ClusterSpec, declare_cluster, move_agents_to, start_cluster, wait_for_pools
from tests.integration.earlier_release import unpack_shared
from tests.processes.capture.node import mounted_filesystem

pytestmark = [pytest.mark.integration, pytest.mark.root]

NAME = "db.data.0"
SERVER = """
trap 'echo stopped >> /mnt/rows; exit' TERM
echo "$VERSION" >> /mnt/rows
sleep 1000000 & wait
"""


@pytest.fixture
def pooled_cluster(tmp_path, tmp_path_factory):
    """A cluster of the first release that supports protected volumes."""
    old_release = unpack_shared(tmp_path_factory, "0.10.0")
    if reason := check_pool_support(tmp_path):
        pytest.skip(reason)
    spec = ClusterSpec(coordinators=1, agents=("agent-1", "agent-2"))
    with mounted_filesystem(tmp_path, "btrfs", 8192) as disk, declare_cluster(spec, tmp_path) as cluster:
        move_agents_to(disk, cluster)
        for process in cluster.processes.values():
            process.tree = old_release
        start_cluster(cluster)
        wait_for_pools(cluster)
        yield cluster


def test_a_release_is_undone_and_a_drain_keeps_the_last_write(pooled_cluster):
    cluster = pooled_cluster

    def release(version):
        data = {"name": "data", "mountPath": "/mnt", "persistent": True, "protect": {"failover": "manual"}}
        spec = {"command": ["sh", "-c", SERVER], "env": {"VERSION": version}, "volumes": [data]}
        cluster.apply(manifest_of("db", securityContext={"runAsNonRoot": False}, **spec))

    def wait_for_rows(*rows):
        def has_rows():
            paths = (path for agent in cluster.agents for path in agent.data_dir.glob("volumes/*/rows"))
            with suppress(FileNotFoundError):  # A move deletes the old directory.
                return any(path.read_text().split() == list(rows) for path in paths)

        cluster.until(has_rows, f"rows {rows}")

    # The current client stands in for the client of the old release, which wrote this data.
    accept_old_level = patch("cloudless.client.transport.level_guard.require_supported_level")
    with accept_old_level, cloudless.connect(coordinators=cluster.api_addresses()) as connection:
        release("1")
        wait_for_rows("1")
        connection.volumes.protect(NAME)
        release("2")
        wait_for_rows("1", "stopped", "2")

    for process in cluster.processes.values():
        process.tree = ROOT
    cluster.stop("agent-1", "agent-2", "coordinator-1")
    cluster.start("coordinator-1")
    cluster.wait_formed()
    cluster.restart_agents("agent-1", "agent-2")
    cluster.wait_ready()

    with cloudless.connect(coordinators=cluster.api_addresses()) as connection:
        release("3")
        wait_for_rows("1", "stopped", "2", "stopped", "3")
        snapshot, _ = sorted(connection.volumes.snapshots(NAME), key=lambda snapshot: snapshot.number)
        node_id = connection.volumes.revert(NAME, snapshot.number).node_id
        wait_for_rows("1", "3")
        connection.nodes.drain(node_id)
        assert connection.volumes.get(NAME).node_id != node_id
        wait_for_rows("1", "3", "stopped", "3")
        connection.nodes.uncordon(node_id)
        connection.volumes.protect(NAME)

    def run(*words):
        result = CliRunner().invoke(cli, ["--coordinator", cluster.api_addresses()[0], *words])
        return result.exit_code, result.output

    clone = ("volume", "clone", NAME, f"staging/{NAME}", "--wait-timeout=120")
    assert f"cloned on node {node_id} from the standby" in run(*clone)[1]
    (origin,) = cluster.processes[node_id].data_dir.glob("pool/volumes/*/cloned-from")
    assert (origin.parent / "volume/rows").read_text().split()[:3] == ["1", "3", "stopped"]
