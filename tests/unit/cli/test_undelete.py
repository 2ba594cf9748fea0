"""The prompts of destructive volume commands, `volume undelete`, and `volume list --deleted`."""

import json
import time

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.errors import NotFound
from cloudless.rpc.v1 import volume_pb2 as pb
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator

DATA = pb.PersistentVolume(namespace="shop", name="db", id="v1", node_id="n1", state="FREE")
DELETED = pb.PersistentVolume(namespace="shop", name="db", id="v0", node_id="n1", state="DELETED")


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    made.answer(rpc_catalog.GET_VOLUME, pb.GetVolumeResponse(volume=DATA))
    made.answer(
        rpc_catalog.LIST_VOLUMES, lambda request: pb.ListVolumesResponse(volumes=[] if request.deleted else [DATA])
    )
    made.answer(rpc_catalog.LIST_VOLUME_BACKUPS, rpc_catalog.LIST_VOLUME_BACKUPS.response())
    yield made
    made.stop()


def answer_details(coordinator):
    details = pb.VolumeDetails(id="v1", node_id="n1", size_bytes=1_500_000_000, undoable=True)
    coordinator.answer(rpc_catalog.INSPECT_VOLUMES, pb.InspectVolumesResponse(volumes=[details]))


@pytest.mark.parametrize(
    "command",
    [
        "volume delete shop/db",
        "volume delete shop/db --purge",
        "volume delete shop/db --request-id r1",
        "volume release shop/db",
        "node remove n1",
    ],
)
def test_a_destructive_prompt_names_the_cluster_the_namespace_and_the_size(coordinator, monkeypatch, command):
    monkeypatch.setattr("cloudless.cli.options.confirmation.is_interactive", lambda: True)
    answer_details(coordinator)
    cluster, namespace, volume = run(coordinator, *command.split()).stderr.splitlines()[:3]
    assert (cluster, namespace) == (f"Cluster:   {coordinator.address}", "Project:   shop")
    assert (volume.split()[0], volume.endswith(": 1.5 GB")) == ("db", True)


def test_the_prompt_states_whether_the_deletion_can_be_undone(coordinator):
    old_cluster = run(coordinator, "volume", "delete", "shop/db").stderr
    assert all(words in old_cluster for words in ("size unknown", "cannot be undone", "Permanently delete"))
    answer_details(coordinator)
    assert "You can undo the deletion within 24 hours" in run(coordinator, "volume", "delete", "shop/db").stderr
    purging = run(coordinator, "volume", "delete", "shop/db", "--purge").stderr
    assert ("Permanently delete" in purging, "undone" in purging) == (True, False)


@pytest.mark.parametrize(("undoable", "words"), [(True, "`cloudless volume undelete shop/db`"), (False, "permanently")])
def test_the_result_states_whether_the_deletion_can_be_undone(coordinator, undoable, words):
    coordinator.answer(rpc_catalog.DELETE_VOLUME, pb.DeleteVolumeResponse(node_ids=["n1"], undoable=undoable))
    assert words in run(coordinator, "volume", "delete", "shop/db", "-y").stdout


def test_purge_selects_a_deleted_volume_only_if_that_is_unambiguous(coordinator):
    coordinator.answer(rpc_catalog.LIST_VOLUMES, pb.ListVolumesResponse(volumes=[DELETED]))
    coordinator.answer(rpc_catalog.DELETE_VOLUME, pb.DeleteVolumeResponse())
    command = ("volume", "delete", "shop/db", "--purge", "-y")
    assert "`cloudless volume delete shop/db --purge --id v0`" in run(coordinator, *command).stderr
    coordinator.answer(rpc_catalog.GET_VOLUME, NotFound("there is no volume db"))
    assert run(coordinator, *command).exit_code == 0
    assert (coordinator.requests[-1].id, coordinator.requests[-1].purge) == ("v0", True)


def test_deleted_volumes_are_listed_only_on_request(coordinator):
    assert "v1" not in run(coordinator, "volume", "list", "--deleted").stdout
    assert "expiresAtMs" not in json.dumps(json.loads(run(coordinator, "volume", "list", "-o", "json").stdout))
    expiring = pb.PersistentVolume(expires_at_ms=int(time.time() + 5.99 * 3600) * 1000)
    expiring.MergeFrom(DELETED)
    coordinator.answer(rpc_catalog.LIST_VOLUMES, pb.ListVolumesResponse(volumes=[expiring]))
    row = run(coordinator, "volume", "list", "--deleted").stdout.splitlines()[1]
    assert ("in 5h" in row, row.split()[-2:]) == (True, ["-", "v0"])
    details = pb.VolumeDetails(id="v0", node_id="n1", size_bytes=1_500_000_000)
    coordinator.answer(rpc_catalog.INSPECT_VOLUMES, pb.InspectVolumesResponse(volumes=[details]))
    assert run(coordinator, "volume", "list", "--deleted").stdout.split()[-3:] == ["1.5", "GB", "v0"]


def test_undelete_restores_within_the_namespace(coordinator):
    coordinator.answer(rpc_catalog.UNDELETE_VOLUME, pb.UndeleteVolumeResponse(volume=DATA))
    result = run(coordinator, "volume", "undelete", "shop/db", "--as", "shop/old", "--id", "v0")
    request = coordinator.requests[-1]
    assert (request.namespace, request.name, request.new_name, request.id) == ("shop", "db", "old", "v0")
    assert result.stdout == "volume/shop/old restored on n1\n"
    assert run(coordinator, "volume", "undelete", "shop/db", "--as", "other/old").exit_code == 2


@pytest.mark.parametrize(
    ("state", "cause"), [("LOST", "Node n1 has already lost the volume."), ("OFFLINE", "Node n1 is offline or has")]
)
def test_the_prompt_names_the_missing_node_or_disk_as_the_reason_for_a_permanent_deletion(coordinator, state, cause):
    volume = pb.PersistentVolume(namespace="shop", name="db", id="v1", node_id="n1", state=state)
    coordinator.answer(rpc_catalog.GET_VOLUME, pb.GetVolumeResponse(volume=volume))
    prompt = run(coordinator, "volume", "delete", "shop/db").stderr
    assert cause in prompt
    assert "upgrade" not in prompt


@pytest.mark.parametrize(
    ("state", "copy_id", "note"),
    [
        ("LOST", "v0", "Node n1 has already lost the data."),
        ("LOST", "v1", "A copy of the data remains on node n2."),
        ("OFFLINE", "v0", "If the disk of node n1 still works, a copy of the data remains there."),
    ],
)
def test_the_release_prompt_promises_a_copy_only_if_one_exists(coordinator, state, copy_id, note):
    volume = pb.PersistentVolume(namespace="shop", name="db", id="v1", node_id="n1", state=state)
    copy = pb.PersistentVolume(namespace="shop", name="db", id=copy_id, node_id="n2", state="COPY")
    coordinator.answer(rpc_catalog.GET_VOLUME, pb.GetVolumeResponse(volume=volume, copies=[copy]))
    prompt = run(coordinator, "volume", "release", "shop/db").stderr
    assert f"Recreate volume shop/db without its data? {note}" in prompt


def test_the_prompt_and_the_result_name_the_actual_reason_for_a_permanent_deletion(coordinator):
    reason = "node n1 is too low on disk space"
    details = pb.VolumeDetails(id="v1", node_id="n1", permanent_reason=reason)
    coordinator.answer(rpc_catalog.INSPECT_VOLUMES, pb.InspectVolumesResponse(volumes=[details]))
    coordinator.answer(rpc_catalog.DELETE_VOLUME, pb.DeleteVolumeResponse(node_ids=["n1"], permanent_reason=reason))
    prompt = run(coordinator, "volume", "delete", "shop/db").stderr
    assert "This deletion cannot be undone. Node n1 is too low on disk space.\n" in prompt
    assert f"deleted permanently, because {reason};" in run(coordinator, "volume", "delete", "shop/db", "-y").stdout
