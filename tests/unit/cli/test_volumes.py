"""`volume …`, and what other commands say of volumes: which stay, which keep a task on its node."""

import io
import json
import tarfile

import click
import pytest

from cloudless.cli.main import cli
from cloudless.client.operations.volumes import volume_import
from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import node_pb2, objects_pb2, volume_pb2, workload_pb2
from cloudless.rpc.v1.volume_backup_pb2 import ListVolumeBackupsResponse
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator

DATA = volume_pb2.PersistentVolume(
    namespace="default", name="db.data.0", id="v1", node_id="agent-1", state="IN_USE", task_ids=["db-a"], revision=7
)


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    yield made
    made.stop()


def test_volumes_are_listed_and_named(coordinator):
    coordinator.answer(rpc_catalog.LIST_VOLUMES, volume_pb2.ListVolumesResponse(volumes=[DATA]))
    line = run(coordinator, "volume", "list").stdout.splitlines()[1].split()
    assert line[:5] == ["default", "db.data.0", "IN_USE", "agent-1", "db-a"]
    assert run(coordinator, "volume", "list", "-o", "name").stdout == "volume/db.data.0\n"


def test_data_go_only_after_a_yes(coordinator):
    asked = []

    def delete(request):
        asked.append((request.namespace, request.name, request.id))
        return volume_pb2.DeleteVolumeResponse(node_ids=["agent-1"])

    coordinator.answer(rpc_catalog.DELETE_VOLUME, delete)
    coordinator.answer(rpc_catalog.RELEASE_VOLUME, volume_pb2.ReleaseVolumeResponse())
    of_team = volume_pb2.PersistentVolume()
    of_team.CopyFrom(DATA)
    of_team.namespace = "team"
    found = {"default": DATA, "team": of_team}
    coordinator.answer(
        rpc_catalog.GET_VOLUME, lambda request: volume_pb2.GetVolumeResponse(volume=found[request.namespace])
    )
    for order in ("delete", "release"):
        assert run(coordinator, "volume", order, "db.data.0", stdin="y\n").exit_code == 5
    assert not asked
    done = run(coordinator, "volume", "delete", "team/db.data.0", "--id", "v1", "--yes")
    assert asked == [("team", "db.data.0", "v1")]
    assert "removed from these nodes: agent-1" in done.stdout
    asking = run(coordinator, "volume", "delete", "db.data.0").stderr
    assert "db.data.0 (the volume itself on agent-1" in asking
    assert "A copy of the data remains" in run(coordinator, "volume", "release", "db.data.0").stderr
    assert run(coordinator, "volume", "release", "db.data.0", "-y").stdout == "volume/db.data.0 released\n"


def test_of_a_volume_and_its_copy_the_one_is_deleted_that_was_named(coordinator):
    asked = []

    def delete(request):
        asked.append((request.node_id, request.id))
        return volume_pb2.DeleteVolumeResponse(node_ids=[request.node_id], undoable=True)

    copy = volume_pb2.PersistentVolume(namespace="default", name="db.data.0", id="v0", node_id="agent-3", state="COPY")
    coordinator.answer(rpc_catalog.GET_VOLUME, volume_pb2.GetVolumeResponse(volume=DATA, copies=[copy]))
    coordinator.answer(rpc_catalog.DELETE_VOLUME, delete)
    order = ("volume", "delete", "db.data.0", "--yes")
    refused = run(coordinator, *order)
    assert (refused.exit_code, asked) == (5, [])
    for node in ("agent-1", "agent-3"):
        assert f"`cloudless volume delete db.data.0 --node {node}`" in refused.stderr
    assert run(coordinator, *order, "--node", "agent-3").stdout == (
        "volume/db.data.0 copy v0 on node agent-3 deleted; to recover it within 24 hours, run "
        "`cloudless volume undelete db.data.0 --id v0 --as NAME`\n"
    )
    assert asked == [("agent-3", "v0")]


def test_who_releases_a_network_drive_is_asked_whether_the_node_is_off(coordinator):
    drive = volume_pb2.PersistentVolume(name="db.data.0", node_id="agent-1", state="OFFLINE", drive="/nas/db")
    coordinator.answer(rpc_catalog.GET_VOLUME, volume_pb2.GetVolumeResponse(volume=drive))
    coordinator.answer(rpc_catalog.RELEASE_VOLUME, volume_pb2.ReleaseVolumeResponse())
    told = run(coordinator, "volume", "release", "db.data.0", "--yes")
    assert (told.exit_code, "Is node agent-1 powered off?" in told.stderr) == (5, True)
    assert "add --host-is-off" in told.stderr
    assert not any(isinstance(request, volume_pb2.ReleaseVolumeRequest) for request in coordinator.requests)
    assert run(coordinator, "volume", "release", "db.data.0", "--host-is-off").exit_code == 0


def test_a_copy_is_adopted_where_it_is(coordinator):
    coordinator.answer(rpc_catalog.GET_VOLUME, volume_pb2.GetVolumeResponse())
    coordinator.answer(rpc_catalog.ADOPT_VOLUME, volume_pb2.AdoptVolumeResponse(volume=DATA))
    assert run(coordinator, "volume", "adopt", "db.data.0").stdout == "volume/db.data.0 adopted on agent-1\n"


def test_deleting_a_workload_or_draining_a_node_reports_its_volumes(coordinator):
    coordinator.answer(rpc_catalog.DELETE_WORKLOAD, workload_pb2.DeleteWorkloadResponse(kept_volumes=["db.data.0"]))
    assert "these volumes are kept: db.data.0" in run(coordinator, "workload", "delete", "db", "--no-wait").stderr
    bound = node_pb2.BoundTask(task_id="db-a", namespace="default", volume="db.data.0")
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse(bound_tasks=[bound]))
    told = run(coordinator, "node", "drain", "agent-1", "--no-wait").stderr
    assert "db-a cannot be moved: its volume db.data.0" in told
    assert "cloudless volume move db.data.0 --to NODE" in told


@pytest.mark.usefixtures("_print_every_wait")
def test_a_volume_is_moved_and_waited_for_until_it_is_there_or_has_failed(coordinator):
    moving, there, failed = (volume_pb2.PersistentVolume() for _ in range(3))
    for volume in (moving, there, failed):
        volume.CopyFrom(DATA)
    moving.state, there.node_id, there.state = "MOVING", "agent-2", "FREE"
    moving.move.MergeFrom(objects_pb2.VolumeMove(node_id="agent-2", size_bytes=200, copied_bytes=50))
    failed.move.MergeFrom(objects_pb2.VolumeMove(node_id="agent-2", fault="node agent-2 is offline"))
    seen = iter([moving, there, moving, failed])
    coordinator.answer(rpc_catalog.MOVE_VOLUME, volume_pb2.MoveVolumeResponse(volumes=[moving]))
    coordinator.answer(rpc_catalog.GET_VOLUME, lambda request: volume_pb2.GetVolumeResponse(volume=next(seen)))
    coordinator.answer(rpc_catalog.CANCEL_VOLUME_MOVE, volume_pb2.CancelVolumeMoveResponse())
    coordinator.answer(rpc_catalog.LIST_WORKLOADS, rpc_catalog.LIST_WORKLOADS.response())
    order = ("volume", "move", "db.data.0", "--to", "agent-2", "--wait")
    done = run(coordinator, *order)
    assert done.exit_code == 0
    assert done.stdout.splitlines() == [
        "volume/db.data.0 is being moved from node agent-1 to node agent-2",
        "volume/db.data.0 is on agent-2",
    ]
    assert "25% to agent-2" in done.stderr
    ended = run(coordinator, *order)
    assert ended.exit_code != 0
    assert "could not be moved off its current node (agent-1): node agent-2 is offline" in ended.stderr
    assert "stays on its current node" in run(coordinator, "volume", "move", "db.data.0", "--cancel").stdout
    assert "either --to NODE or --cancel" in run(coordinator, "volume", "move", "db.data.0").stderr


def test_who_empties_or_removes_a_node_is_told_which_tasks_wait_for_its_disk(coordinator, monkeypatch):
    bound = node_pb2.BoundTask(task_id="db-a", namespace="default", volume="db.data.0")
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse(bound_tasks=[bound]))
    coordinator.answer(rpc_catalog.GET_NODE, node_pb2.GetNodeResponse())
    coordinator.answer(rpc_catalog.LIST_VOLUMES, volume_pb2.ListVolumesResponse(volumes=[DATA]))
    coordinator.answer(rpc_catalog.LIST_VOLUME_BACKUPS, ListVolumeBackupsResponse())
    coordinator.answer(rpc_catalog.REMOVE_NODE, node_pb2.RemoveNodeResponse())
    drained = run(coordinator, "node", "drain", "agent-1", "--deadline", "10s", "--wait")
    assert "db-a will be stopped when the drain deadline expires and will not be rescheduled" in drained.stderr
    assert (
        "the container that uses volume db.data.0 cannot run, because the volume is still on the drained node. "
        "To start it, run `cloudless node uncordon agent-1`"
    ) in drained.stderr
    removed = run(coordinator, "node", "remove", "agent-1", "--yes")
    assert (removed.exit_code, "node agent-1 has the only copy of these volumes: db.data.0" in removed.stderr) == (
        0,
        True,
    )
    assert not run(coordinator, "node", "remove", "agent-2").stderr


def test_removing_a_node_names_its_backups_and_its_restorable_volumes(coordinator):
    volume = {"namespace": "shop", "name": "db", "id": "v1", "node_id": "n1", "backup_target": "node:n2"}
    repository = {"namespace": "shop", "volume": "db", "target": "node:n2", "snapshots": [{"id": "s1"}]}
    listed = ListVolumeBackupsResponse(repositories=[{"repository": repository}])
    coordinator.answer(rpc_catalog.LIST_VOLUME_BACKUPS, listed)
    coordinator.answer(rpc_catalog.LIST_VOLUMES, volume_pb2.ListVolumesResponse(volumes=[volume]))
    coordinator.answer(rpc_catalog.REMOVE_NODE, node_pb2.RemoveNodeResponse())
    first, second = run(coordinator, "node", "remove", "n1", "n2", "--yes").stderr.splitlines()
    assert "node n1 has the current data of these volumes: shop/db" in first
    assert "node n2 stores backups of these volumes: shop/db" in second


@pytest.mark.parametrize(("terminal", "words", "code"), [(True, (), 130), (False, (), 5), (False, ("--yes",), 0)])
def test_the_user_is_prompted_before_a_node_with_data_is_removed(coordinator, monkeypatch, terminal, words, code):
    monkeypatch.setattr("cloudless.cli.options.confirmation.is_interactive", lambda: terminal)
    coordinator.answer(rpc_catalog.LIST_VOLUMES, volume_pb2.ListVolumesResponse(volumes=[DATA]))
    coordinator.answer(rpc_catalog.LIST_VOLUME_BACKUPS, ListVolumeBackupsResponse())
    coordinator.answer(rpc_catalog.REMOVE_NODE, node_pb2.RemoveNodeResponse())
    assert run(coordinator, "node", "remove", "agent-1", *words).exit_code == code
    assert any(isinstance(request, node_pb2.RemoveNodeRequest) for request in coordinator.requests) == (code == 0)


@pytest.mark.parametrize(
    "command",
    [
        "workload delete", "secret delete", "config delete", "volume adopt", "volume delete", "volume release",
        "node remove", "token revoke", "identity revoke", "context delete", "registry logout", "task stop", "dev down",
        "cluster remove", "agent uninstall", "coordinator uninstall", "workload rollout undo",
    ],
)  # fmt: skip
def test_yes_is_taken_wherever_something_is_ended_or_deleted(command):
    found = cli
    for word in command.split():
        found = found.get_command(click.Context(found), word)
    assert "--yes" in {option for param in found.params for option in param.opts}


@pytest.mark.parametrize("compression", ["gz", "bz2", "xz", ""])
def test_an_archive_is_imported_without_its_compression(coordinator, tmp_path, monkeypatch, compression):
    def take(client, namespace, claim, archive, node_id, **options):
        with tarfile.open(fileobj=io.BytesIO(b"".join(archive)), mode="r:") as files:
            assert (namespace, claim, files.getnames()) == ("shop", "rows", ["a"])
        return node_id

    monkeypatch.setattr(volume_import, "import_volume", take)
    with tarfile.open(tmp_path / "archive", f"w:{compression}") as files:
        files.addfile(tarfile.TarInfo("a"))
    result = run(coordinator, "volume", "import", "shop/rows", "-f", str(tmp_path / "archive"), "--node", "agent-2")
    assert "imported on agent-2" in result.stdout


def test_adopt_asks_at_a_terminal_before_a_copy_replaces_the_current_data(coordinator, monkeypatch):
    copy = volume_pb2.PersistentVolume(namespace="default", name="db.data.0", id="old", node_id="agent-3", state="COPY")
    current = volume_pb2.PersistentVolume(namespace="default", name="db.data.0", id="new", node_id="agent-1")
    coordinator.answer(rpc_catalog.GET_VOLUME, volume_pb2.GetVolumeResponse(volume=current, copies=[copy]))
    coordinator.answer(rpc_catalog.ADOPT_VOLUME, volume_pb2.AdoptVolumeResponse(volume=copy))
    assert run(coordinator, "volume", "adopt", "db.data.0").exit_code == 5
    monkeypatch.setattr("cloudless.cli.options.confirmation.is_interactive", lambda: True)
    assert run(coordinator, "volume", "adopt", "db.data.0").exit_code == 130
    assert not any(isinstance(request, volume_pb2.AdoptVolumeRequest) for request in coordinator.requests)
    result = run(coordinator, "volume", "adopt", "db.data.0", "--node", "agent-3")
    assert (result.exit_code, result.stderr) == (
        0,
        "note: the volume's previous data remains on node agent-1 as an unused copy\n",
    )
    current.standby.group.extend(["db.data.0", "db.log.0"])
    coordinator.answer(rpc_catalog.GET_VOLUME, volume_pb2.GetVolumeResponse(volume=current, copies=[copy]))
    assert "related volumes db.log.0 are unchanged" in run(coordinator, "volume", "adopt", "db.data.0", "-y").stderr
    copy.matching_volumes.append("uploads")
    coordinator.answer(rpc_catalog.GET_VOLUME, volume_pb2.GetVolumeResponse(volume=current, copies=[copy]))
    coordinator.answer(rpc_catalog.ADOPT_VOLUME, volume_pb2.AdoptVolumeResponse(volume=copy))
    assert "db.log.0, uploads are unchanged" in run(coordinator, "volume", "adopt", "db.data.0", "-y").stderr


@pytest.mark.parametrize(("terminal", "options", "code"), [(True, (), 130), (True, ("-y",), 0), (False, (), 5)])
def test_a_drain_first_names_the_tasks_that_restart_without_their_data(
    coordinator, monkeypatch, terminal, options, code
):
    def task(name, paths=(), **desired):
        desired |= {"id": name, "namespace": "default", "workload": name, "desired": "DESIRED_RUNNING"}
        return {"desired": desired, "observed": {"ephemeral_paths": paths}}

    tasks = [task("cache", ["/data"]), *(task(name, volume_ids={"image-volumes": name}) for name in ("files", "db"))]
    volumes = [
        {"id": "files", "namespace": "default", "name": "files.image-volumes.0", "has_data": True},
        {"id": "db", "database": "MySQL", "has_data": True},
    ]
    movable = workload_pb2.GetWorkloadResponse(workload={"record": {"spec": {"lost_after_s": 60}}})
    coordinator.answer(rpc_catalog.GET_WORKLOAD, movable)
    coordinator.answer(rpc_catalog.GET_STATUS, rpc_catalog.GET_STATUS.response(feature_level="0.15"))
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=tasks))
    coordinator.answer(rpc_catalog.GET_NODE, node_pb2.GetNodeResponse(node={"info": {"volumes": volumes}}))
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse())
    monkeypatch.setattr("cloudless.cli.options.confirmation.is_interactive", lambda: terminal)
    result = run(coordinator, "node", "drain", "agent-1", *options)
    assert ": cache of cache will lose the data in /data" in result.stderr
    assert "`cloudless volume move files.image-volumes.0 --to NODE`" in result.stderr
    assert (result.exit_code, "task db" in result.stderr) == (code, False)
    assert any(isinstance(request, node_pb2.UpdateNodeRequest) for request in coordinator.requests) == (code == 0)


@pytest.mark.parametrize(("level", "code"), [("0.14", 5), ("0.15", 0)])
def test_a_drain_warns_about_every_image_volume_until_the_upgrade_is_finished(coordinator, level, code):
    desired = {"id": "t", "workload": "app", "desired": "DESIRED_RUNNING", "volume_ids": {"image-volumes": "v"}}
    volume = {"id": "v", "namespace": "default", "name": "app.image-volumes.0", "has_data": True}
    coordinator.answer(rpc_catalog.GET_STATUS, rpc_catalog.GET_STATUS.response(feature_level=level))
    coordinator.answer(rpc_catalog.GET_WORKLOAD, workload_pb2.GetWorkloadResponse())
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=[{"desired": desired}]))
    coordinator.answer(rpc_catalog.GET_NODE, node_pb2.GetNodeResponse(node={"info": {"volumes": [volume]}}))
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse())
    result = run(coordinator, "node", "drain", "agent-1")
    assert (result.exit_code, "restart with an empty volume" in result.stderr) == (code, bool(code))


def test_a_dry_run_of_a_drain_only_requests_a_prediction(coordinator):
    method, command = rpc_catalog.PREDICT_DRAIN, ("node", "drain", "agent-1", "--dry-run")
    prediction = method.response(
        tasks=[{"namespace": "shop", "task_id": "db-a", "outcome": "stays"}],
        volumes=[{"namespace": "shop", "name": "uploads", "outcome": "moves", "to_node_id": "agent-2"}],
        interrupted_workloads=["shop/web"],
        data_warnings=["task cache-a loses /data"],
    )
    coordinator.answer(method, prediction)
    output = " ".join(run(coordinator, *command, "--wait", "-y").output.split())
    for part in (
        "keep services",
        "shop/db-a stays",
        "shop/uploads moves agent-2",
        "shop/web would",
        "loses /data",
    ):
        assert part in output
    document = json.loads(run(coordinator, *command, "--deadline", "1m", "-o", "json").stdout)
    assert document["tasks"][0]["outcome"] == "stays"
    assert "one node at a time" in run(coordinator, *command, "agent-2").stderr
    assert [request.has_deadline for request in coordinator.requests] == [False, True]


def test_a_prompt_without_input_suggests_yes(coordinator):
    coordinator.answer(rpc_catalog.GET_VOLUME, volume_pb2.GetVolumeResponse(volume=DATA))
    result = run(coordinator, "volume", "delete", "db.data.0")
    assert result.exit_code == 5
    assert "there is no terminal to ask" in result.stderr
    assert "--yes" in result.stderr
