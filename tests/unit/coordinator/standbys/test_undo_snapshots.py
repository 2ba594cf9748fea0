"""A snapshot precedes each release, and a user can revert to the recent snapshots."""

import json
from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.standbys import volume_undo
from cloudless.coordinator.standbys.release_gate import DELAY_MAX_S
from cloudless.core.model import SwitchPhase
from cloudless.core.orchestration.status_summary import explain_workload
from cloudless.core.standbys.undo_snapshots import warn_about_move
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1 import volume_undo_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import DATA, LOG, NAME, protected_cluster


async def release(cluster, version, namespace="default", **spec):
    """Deploy an application that mounts no volume."""
    metadata, spec = {"name": "app", "namespace": namespace}, {"command": [version], **spec}
    manifest = json.dumps({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec})
    await cluster.workloads.ApplyWorkload(ApplyWorkloadRequest(manifest=manifest), None)
    await CLOCK.sleep(3)


def delay_captures(cluster, delay_s):
    capture = cluster.pools.capture

    async def delayed(disk, snapshots, *, final=False):
        await CLOCK.sleep(delay_s)
        await capture(disk, snapshots, final=final)

    cluster.pools.capture = delayed


def build_handlers(cluster, monkeypatch):
    monkeypatch.setattr(volume_undo, "AgentStandbyStorage", lambda view, dialer: cluster.pools)
    return volume_undo.UndoHandlers(SimpleNamespace(access=cluster.workloads._access, dialer=None))


async def list_numbers(handlers):
    response = await handlers.ListUndoSnapshots(pb.ListUndoSnapshotsRequest(name=NAME), None)
    return [snapshot.number for snapshot in response.snapshots]


def count_tasks(cluster):
    return len(cluster.view.tasks_of("default", "app"))


@pytest.mark.parametrize("spec", [{}, {"preDeploy": [{"command": ["migrate"]}]}])
@virtually
async def test_no_task_of_a_release_starts_before_the_snapshot(spec):
    async with protected_cluster() as cluster:
        await release(cluster, "v1")
        delay_captures(cluster, 5)
        await release(cluster, "v2", **spec)
        await cluster.restart_leader()
        await CLOCK.sleep(4)
        assert count_tasks(cluster) == 1
        await eventually(lambda: count_tasks(cluster) == 2)
        assert [snapshot.label for snapshot in cluster.volume.undo_snapshots] == [
            "app generation 1",
            "app generation 2",
        ]


@virtually
async def test_scaling_restarts_rollbacks_and_other_namespaces_take_no_snapshot():
    async with protected_cluster() as cluster:
        await release(cluster, "v1")
        await cluster.apply("v2", volumes=[DATA])
        await release(cluster, "v1", replicas=2)
        await release(cluster, "v1", namespace="other")
        for action in ("UNDO", "RESTART"):
            await cluster.order(action)
            await CLOCK.sleep(5)
        assert len(cluster.volume.undo_snapshots) == 2


@pytest.mark.parametrize("delay_s", [0, 600])
@virtually
async def test_a_failed_snapshot_is_reported_and_the_release_starts(delay_s):
    async with protected_cluster() as cluster:
        cluster.pools.failing.add("capture")
        delay_captures(cluster, delay_s)
        await release(cluster, "v1")
        await eventually(lambda: count_tasks(cluster), within_s=20)
        assert not cluster.volume.undo_snapshots
        assert "VolumeSnapshotFailed" in {event.kind for event in cluster.view.events.values()}


@pytest.mark.extended
@pytest.mark.parametrize(
    "spec",
    [{"rollout": {"requireSnapshot": True}}, {"rollout": {"rollbackRelease": True}, "preDeploy": [{"command": ["m"]}]}],
)
@pytest.mark.parametrize("is_repaired", [True, False])
@virtually
async def test_a_required_snapshot_blocks_until_it_succeeds_or_is_waived(spec, is_repaired):
    async with protected_cluster() as cluster:
        await release(cluster, "v1")
        cluster.pools.failing.add("capture")
        await cluster.stop_leader()
        await release(cluster, "v2", **spec)
        for _ in range(2):
            await CLOCK.sleep(DELAY_MAX_S + 5)
            await cluster.restart_leader()
        assert count_tasks(cluster) == 1
        assert explain_workload(cluster.view, "default", "app", CLOCK.wall_ms()).blocked_by
        if is_repaired:
            cluster.pools.failing.clear()
        else:
            await release(cluster, "v2", **{**spec, "rollout": {**spec["rollout"], "requireSnapshot": False}})
        await eventually(lambda: count_tasks(cluster) == 2 and not cluster.volume.snapshot_error, within_s=30)
        assert len(cluster.volume.undo_snapshots) == 1 + is_repaired


@virtually
async def test_a_release_starts_even_if_the_controller_is_down():
    async with protected_cluster() as cluster:
        await cluster.stop_leader()
        await release(cluster, "v1")
        await eventually(lambda: count_tasks(cluster), within_s=DELAY_MAX_S)


@virtually
async def test_five_snapshots_are_kept_and_an_incomplete_snapshot_is_not_offered(monkeypatch):
    async with protected_cluster(volumes=(DATA, LOG)) as cluster:
        handlers = build_handlers(cluster, monkeypatch)
        for version in range(7):
            await release(cluster, f"v{version}")
        assert sum(snapshot.undo for snapshot in cluster.pools.snapshots["n1"].values()) == 2 * 5
        del cluster.pools.snapshots["n1"][cluster.group.ids[1], cluster.volume.undo_snapshots[0].id]
        assert await list_numbers(handlers) == [4, 5, 6, 7]
        with pytest.raises(NotFound, match="no snapshot 3"):
            await handlers.RevertVolume(pb.RevertVolumeRequest(name=NAME, number=3), None)


@virtually
async def test_a_group_can_be_reverted_repeatedly_and_keeps_the_replaced_data(monkeypatch):
    async with protected_cluster(volumes=(DATA, LOG)) as cluster:
        handlers = build_handlers(cluster, monkeypatch)
        for version in ("v1", "v2"):
            await release(cluster, version)
        for snapshot in reversed(cluster.volume.undo_snapshots):
            options = WriteOptions(request_id=f"revert-{snapshot.number}")
            request = pb.RevertVolumeRequest(options=options, name=NAME, number=snapshot.number)
            response = await handlers.RevertVolume(request, None)
            with pytest.raises(Conflict, match="being reverted"):
                await handlers.RevertVolume(pb.RevertVolumeRequest(name=NAME, number=1, dry_run=True), None)
            await eventually(lambda: cluster.volume.switch.phase is SwitchPhase.COMPLETED)
            assert (await handlers.RevertVolume(request, None)).order == response.order
            assert [cluster.pools.origins[id] for id in cluster.group.ids] == [snapshot.id] * 2
            await cluster.wait_for_standby("n3")
        assert len(cluster.pools.directories["n1"]) == 3 * 2


@virtually
async def test_a_move_warns_about_the_snapshot_of_a_release_from_the_last_day():
    async with protected_cluster() as cluster:
        await release(cluster, "v1")
        assert "snapshot from before app generation 1" in warn_about_move(cluster.volume, CLOCK.wall_ms())
        assert warn_about_move(cluster.volume, CLOCK.wall_ms() + 86_400_000) == ""
