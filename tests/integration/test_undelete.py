"""Delete and undelete volumes on a real cluster, and check that other users cannot access them."""

import json
import subprocess

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.errors import AlreadyExists, Conflict, NotFound
from cloudless.rpc.v1 import volume_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.event_pb2 import ListEventsRequest
from cloudless.rpc.v1.workload_pb2 import DeleteWorkloadRequest
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of
from tests.live_files import glob_live

pytestmark = [pytest.mark.integration, pytest.mark.root]

NAME = "ledger.data.0"
DATA = {"name": "data", "mountPath": "/mnt", "persistent": True}


class Ledger:
    """A job-like workload that appends a row to its volume and reports all rows."""

    def __init__(self, cluster, seen):
        self.cluster, self.seen = cluster, seen

    def append(self, row, volume=DATA):
        script = f'echo {row} >> /mnt/rows; cp /mnt/rows "$SEEN.new"; mv "$SEEN.new" "$SEEN"; exec sleep 1000000'
        self.seen.unlink(missing_ok=True)
        self.cluster.apply(
            manifest_of(
                "ledger",
                command=["sh", "-c", script],
                env={"SEEN": str(self.seen)},
                volumes=[volume],
                securityContext={"runAsNonRoot": False},
            )
        )
        self.cluster.until(self.seen.exists, f"row {row} is written")
        self.cluster.call(rpc_catalog.DELETE_WORKLOAD, DeleteWorkloadRequest(name="ledger"))
        self.cluster.until(lambda: not self.cluster.tasks("ledger", all=True), "the task is removed")
        return self.seen.read_text().split()

    def volumes(self, deleted=False):
        found = self.cluster.call(rpc_catalog.LIST_VOLUMES, pb.ListVolumesRequest(deleted=deleted)).volumes
        return [volume for volume in found if volume.name.startswith("ledger")]

    def delete(self, name=NAME, **fields):
        return self.cluster.call(rpc_catalog.DELETE_VOLUME, pb.DeleteVolumeRequest(name=name, **fields))

    def undelete(self, **fields):
        return self.cluster.call(rpc_catalog.UNDELETE_VOLUME, pb.UndeleteVolumeRequest(name=NAME, **fields)).volume

    def directories(self, volume_id):
        return glob_live(self.cluster.root, f"**/volumes/{volume_id}")


def test_deleted_volumes_are_restored_with_their_rows(cluster, tmp_path):
    ledger = Ledger(cluster, tmp_path / "seen")
    assert ledger.append("a") == ["a"]
    (first,) = ledger.volumes()
    (details,) = cluster.call(rpc_catalog.INSPECT_VOLUMES, pb.InspectVolumesRequest(ids=[first.id])).volumes
    assert (details.undoable, details.size_bytes > 0) == (True, True)

    # An immediate undelete works, and so does a retry of the same request.
    assert ledger.delete().undoable
    once = WriteOptions(request_id="undelete-once")
    assert [ledger.undelete(options=once).state for _ in range(2)] == ["FREE", "FREE"]
    assert not ledger.volumes(deleted=True)
    assert ledger.append("b") == ["a", "b"]

    # The name is free at once, and an undelete does not replace the new volume.
    (old,) = ledger.volumes()
    ledger.delete()
    assert ledger.append("c") == ["c"]
    with pytest.raises(AlreadyExists, match="exists on node"):
        ledger.undelete()
    (new,) = ledger.volumes()
    ledger.delete()
    with pytest.raises(Conflict, match="2 deleted volumes have that name"):
        ledger.undelete()

    # The trash survives a crash of the agent, and a per-slot volume can become a claim.
    cluster.until(lambda: all(volume.expires_at_ms for volume in ledger.volumes(deleted=True)), "both are retained")
    cluster.kill(old.node_id)
    cluster.restart_agents(old.node_id)
    cluster.wait_ready()
    assert ledger.undelete(id=old.id, new_name="ledger-old").node_id == old.node_id
    assert ledger.append("d", {**DATA, "claim": "ledger-old"}) == ["a", "b", "d"]

    (directory,) = ledger.directories(new.id)
    denied = subprocess.run(["ls", directory.name], cwd=directory.parent, user=65_534, capture_output=True, check=False)
    assert b"Permission denied" in denied.stderr

    assert not ledger.delete(purge=True).undoable
    cluster.until(lambda: not directory.exists(), "the deleted volume is purged")
    with pytest.raises(NotFound):
        ledger.undelete()
    ledger.delete("ledger-old", purge=True)


def test_a_node_that_is_short_of_space_purges_and_records_an_event(cluster, tmp_path):
    ledger = Ledger(cluster, tmp_path / "seen")
    ledger.append("a")
    (volume,) = ledger.volumes()
    (directory,) = ledger.directories(volume.id)
    # Replace the node's volume directory with a small disk that has this volume on it.
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=100m,mode=700", "none", directory.parent], check=True)
    try:
        directory.mkdir()
        (directory / "rows").write_bytes(bytes(20 << 20))
        ledger.delete()
        cluster.until(lambda: [each for each in ledger.volumes(deleted=True) if each.expires_at_ms], "it is retained")
        (directory.parent / "filler").write_bytes(bytes(20 << 20))

        def find_event():
            events = cluster.call(rpc_catalog.LIST_EVENTS, ListEventsRequest(subject=f"volume/default/{NAME}")).events
            return next((event for event in events if event.kind == "VolumePurged"), None)

        assert "B of free space" in cluster.until(find_event, "the purge is recorded").message
        cluster.until(lambda: not directory.exists(), "the data are removed")
        with pytest.raises(NotFound, match="purged the data before the end of the retention period"):
            ledger.undelete()
    finally:
        subprocess.run(["umount", "--lazy", directory.parent], check=True)


def test_the_disk_usage_lists_a_deleted_volume_with_the_command_that_frees_it(cluster, tmp_path):
    def find_items(kind):
        items = json.loads(must(run_cli(cluster, "node", "top", "--disk", "-o", "json")))
        return [item for item in items if (item["kind"], item["name"]) == (kind, f"default/{NAME}")]

    ledger = Ledger(cluster, tmp_path / "seen")
    ledger.append("$(seq 200000)")
    (volume,), (item,) = ledger.volumes(), find_items("volume")
    assert 10**6 < int(item["sizeBytes"]) < 2 * 10**6
    ledger.delete()
    cluster.until(lambda: find_items("deleted-volume"), "the volume is in the trash")
    must(run_cli(cluster, *find_items("deleted-volume")[0]["remedy"].split()[1:], "-y"))
    cluster.until(lambda: not ledger.directories(volume.id), "the space is free")
