"""`volume snapshots`, `volume revert`, and the wait of `node drain` for protected volumes."""

import json

import pytest

from cloudless.client.operations.volumes import workload_readiness
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.rpc.v1 import node_pb2, objects_pb2, volume_pb2, workload_pb2
from cloudless.rpc.v1 import volume_undo_pb2 as pb
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator

SNAPSHOT = objects_pb2.UndoSnapshot(number=3, label="release 7", captured_at_ms=1_800_000_000_000)


@pytest.fixture
def coordinator():
    fake = FakeCoordinator()
    yield fake
    fake.stop()


def list_volume(**fields):
    volume = {"namespace": "shop", "name": "db", "id": "v1", "node_id": "n1", "protection": {"interval_s": 10}}
    return volume_pb2.ListVolumesResponse(volumes=[volume | fields])


def test_snapshots_are_listed_with_their_releases(coordinator):
    coordinator.answer(rpc.LIST_UNDO_SNAPSHOTS, pb.ListUndoSnapshotsResponse(snapshots=[SNAPSHOT]))
    assert "release 7" in run(coordinator, "volume", "snapshots", "shop/db").stdout
    assert json.loads(run(coordinator, "volume", "snapshots", "shop/db", "-o", "json").stdout)[0]["number"] == 3


@pytest.mark.parametrize(("phase", "text"), [("COMPLETED", "was reverted"), ("FAILED", "was not reverted")])
def test_a_revert_needs_a_confirmation_and_reports_its_result(coordinator, phase, text):
    dry_runs, listed = [], list_volume(switch={"order": "o", "phase": f"SWITCH_PHASE_{phase}"})

    def revert(request):
        dry_runs.append(request.dry_run)
        return pb.RevertVolumeResponse(volumes=listed.volumes, snapshot=SNAPSHOT, order="o")

    coordinator.answer(rpc.REVERT_VOLUME, revert)
    coordinator.answer(rpc.LIST_VOLUMES, listed)
    coordinator.answer(rpc.LIST_WORKLOADS, workload_pb2.ListWorkloadsResponse())
    assert "All later writes are undone" in run(coordinator, "volume", "revert", "shop/db", "3").stderr
    result = run(coordinator, "volume", "revert", "shop/db", "3", "-y", "--wait")
    assert dry_runs == [True, False]
    assert text in result.stdout + result.stderr
    assert (result.exit_code == 0) == (phase == "COMPLETED")


@pytest.mark.parametrize(("final", "fails"), [({"ready": 1}, False), ({"state": "FAILED"}, True)])
def test_a_revert_waits_for_the_workloads_that_mount_the_volume(coordinator, monkeypatch, final, fails):
    monkeypatch.setattr(workload_readiness, "SETTLE_S", 0)
    listed, summaries = list_volume(switch={"order": "o", "phase": "SWITCH_PHASE_COMPLETED"}), [final, {}, {}]
    database = {"name": "postgres", "spec": {"volumes": [{"persistent": True, "claim": "db"}]}}
    unrelated, network_waits = {"record": {"name": "web"}, "summary": {"desired": 1}}, []

    def list_workloads(request):
        workload = {"record": database, "summary": {"desired": 1} | summaries.pop()}
        return workload_pb2.ListWorkloadsResponse(workloads=[workload, unrelated])

    def get_workload(request):
        network_waits.append(request.wait_for_network)
        return workload_pb2.GetWorkloadResponse()

    coordinator.answer(rpc.REVERT_VOLUME, pb.RevertVolumeResponse(snapshot=SNAPSHOT, order="o"))
    coordinator.answer(rpc.LIST_VOLUMES, listed)
    coordinator.answer(rpc.LIST_WORKLOADS, list_workloads)
    coordinator.answer(rpc.GET_WORKLOAD, get_workload)
    coordinator.answer(rpc.LIST_TASKS, workload_pb2.ListTasksResponse())
    result = run(coordinator, "volume", "revert", "shop/db", "3", "-y", "--wait")
    assert (result.exit_code, summaries, network_waits) == ((10, [], []) if fails else (0, [], [True]))
    assert ("workload explain shop/postgres" in result.stderr) == fails
    assert ("shop/postgres is ready" in result.stderr) != fails


def test_a_wait_ends_when_the_database_accepts_connections_and_its_clients_are_ready(coordinator, monkeypatch):
    probes, web_counts = [False, False, True], [1, 0, 1]
    database = {"name": "db", "spec": {"volumes": [{"persistent": True, "claim": "db", "mount_path": "/pg"}]}}
    tasks = [{"state": state, "observed": {"ready": True}} for state in ("UNKNOWN", "RUNNING")]
    web = {"name": "web", "spec": {"after": [{"workload": "db"}]}}

    def list_workloads(request):
        counts = (database, 1), (web, web_counts.pop())
        workloads = [{"record": record, "summary": {"desired": 1, "ready": ready}} for record, ready in counts]
        return workload_pb2.ListWorkloadsResponse(workloads=workloads)

    monkeypatch.setattr(workload_readiness, "SETTLE_S", 0)
    monkeypatch.setattr(workload_readiness, "is_database_starting", lambda client, task_id, paths: probes.pop())
    coordinator.answer(rpc.REVERT_VOLUME, pb.RevertVolumeResponse(snapshot=SNAPSHOT, order="o"))
    coordinator.answer(rpc.LIST_VOLUMES, list_volume(switch={"order": "o", "phase": "SWITCH_PHASE_COMPLETED"}))
    coordinator.answer(rpc.LIST_WORKLOADS, list_workloads)
    coordinator.answer(rpc.GET_WORKLOAD, workload_pb2.GetWorkloadResponse())
    coordinator.answer(rpc.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=tasks))
    result = run(coordinator, "volume", "revert", "shop/db", "3", "-y", "--wait")
    assert (result.exit_code, probes, web_counts) == (0, [], [])
    assert "shop/web is ready" in result.stderr


def test_a_drain_waits_for_a_protected_volume_whose_task_has_stopped(coordinator):
    node = node_pb2.Node(id="n1", phase="DRAINING", info={"volumes": [{"id": "v1", "pooled": True}]})
    pending = [list_volume(move={"node_id": "n2", "incremental": True, "final_snapshot_id": "s"})]
    coordinator.answer(rpc.UPDATE_NODE, node_pb2.UpdateNodeResponse(node=node))
    coordinator.answer(rpc.GET_NODE, node_pb2.GetNodeResponse(node=node))
    coordinator.answer(rpc.LIST_TASKS, workload_pb2.ListTasksResponse())
    coordinator.answer(rpc.LIST_VOLUMES, lambda request: pending.pop() if pending else list_volume(node_id="n2"))
    result = run(coordinator, "node", "drain", "n1", "--wait")
    assert "waiting for volume shop/db (switching to n2)" in result.stderr
    assert result.exit_code == 0
