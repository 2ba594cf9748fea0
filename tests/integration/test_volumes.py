"""Data in a persistent volume survives failures of tasks, agents and leaders until a user deletes it."""

import subprocess
from pathlib import Path

import pytest

from cloudless.client.transport.rpc_catalog import (
    DELETE_VOLUME,
    DELETE_WORKLOAD,
    LIST_VOLUMES,
    MOVE_VOLUME,
    RELEASE_VOLUME,
)
from cloudless.rpc.v1.volume_pb2 import (
    DeleteVolumeRequest,
    ListVolumesRequest,
    MoveVolumeRequest,
    ReleaseVolumeRequest,
)
from cloudless.rpc.v1.workload_pb2 import DeleteWorkloadRequest
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_timers
from tests.integration.timers import FAST_NODE_TIMEOUT
from tests.live_files import glob_live

pytestmark = [pytest.mark.integration, pytest.mark.root]

# One that finds another's lock would write to the same data: it says so and ends.
SERVER = """
exec 9>/mnt/lock; flock -n 9 || { echo two >> "$SEEN.bad"; exit 1; }
echo "$VERSION" >> /mnt/rows; cp /mnt/rows "$SEEN.new"; mv "$SEEN.new" "$SEEN"; exec sleep 1000000
"""


def test_a_database_keeps_its_rows_until_its_volume_is_deleted(cluster, tmp_path):
    seen = tmp_path / "seen"

    def run(version):
        cluster.apply(
            manifest_of(
                "db",
                command=["sh", "-c", SERVER],
                env={"SEEN": str(seen), "VERSION": version},
                volumes=[{"name": "data", "mountPath": "/mnt", "persistent": True}],
                securityContext={"runAsNonRoot": False},
            )
        )

    def wait_for(*rows):
        cluster.until(lambda: seen.exists() and seen.read_text().split() == list(rows), f"rows {rows}")

    def volumes():
        return cluster.call(LIST_VOLUMES, ListVolumesRequest(workload="db")).volumes

    run("1")
    wait_for("1")
    run("2")
    wait_for("1", "2")
    (volume,) = volumes()
    assert (volume.name, volume.state) == ("db.data.0", "IN_USE")
    cluster.kill(volume.node_id)
    cluster.kill_tasks(volume.node_id)  # the power has failed
    cluster.kill(cluster.leader())
    run("3")
    cluster.start(volume.node_id)
    cluster.until(lambda: seen.read_text().split()[-1] == "3", "the new version runs")
    assert seen.read_text().split()[:2] == ["1", "2"]
    assert not Path(f"{seen}.bad").exists()

    # Its node is wanted for something else: the data and the task go to another.
    home = volumes()[0].node_id
    target = next(agent.name for agent in cluster.agents if agent.name != home)
    cluster.call(MOVE_VOLUME, MoveVolumeRequest(name="db.data.0", node_id=target))
    cluster.until(lambda: [(one.node_id, one.state) for one in volumes()] == [(target, "IN_USE")], "it moved")
    cluster.until(lambda: seen.read_text().split()[-2:] == ["3", "3"], "it goes on there")
    assert seen.read_text().split()[:2] == ["1", "2"]
    assert not Path(f"{seen}.bad").exists()
    cluster.until(lambda: not glob_live(cluster.root, f"**/volumes/{volume.id}"), "the old data are deleted")
    (volume,) = volumes()

    cluster.call(DELETE_WORKLOAD, DeleteWorkloadRequest(name="db"))
    cluster.until(lambda: [one.state for one in volumes()] == ["FREE"], "the volume has stayed")
    directories = glob_live(cluster.root, f"**/volumes/{volume.id}")
    assert len(directories) == 1
    cluster.call(DELETE_VOLUME, DeleteVolumeRequest(name="db.data.0", purge=True))
    cluster.until(lambda: not directories[0].exists(), "its agent has deleted it")
    assert not volumes()


@pytest.fixture
def drive(tmp_path):
    """A tmpfs simulates the network drive, because all nodes of the test are on one machine."""
    path = tmp_path / "nas"
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", path], check=True)
    yield path
    subprocess.run(["umount", "--lazy", path], check=True)


@with_timers(FAST_NODE_TIMEOUT)
def test_a_task_with_a_network_drive_moves_when_an_operator_releases_its_volume(cluster, drive):
    def volume():
        (found,) = cluster.call(LIST_VOLUMES, ListVolumesRequest(workload="nas")).volumes
        return found

    data = {"name": "data", "mountPath": "/mnt", "hostPath": str(drive), "networkDrive": str(drive)}
    command = ["sh", "-c", "echo $CLOUDLESS_NODE_ID >> /mnt/nodes; exec sleep 1000000"]
    cluster.apply(manifest_of("nas", command=command, volumes=[data], securityContext={"runAsNonRoot": False}))
    nodes = drive / "nodes"
    cluster.until(nodes.exists, "it writes to the drive")
    home = volume().node_id
    cluster.kill(home)
    cluster.until(lambda: volume().state == "OFFLINE", "its node is silent")
    assert nodes.read_text().split() == [home]
    cluster.call(RELEASE_VOLUME, ReleaseVolumeRequest(name="nas.data.0"))
    cluster.until(lambda: len(nodes.read_text().split()) == 2, "another node goes on")
    assert volume().node_id != home
    cluster.start(home)
    cluster.call(DELETE_WORKLOAD, DeleteWorkloadRequest(name="nas"))
