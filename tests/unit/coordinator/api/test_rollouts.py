"""What coordinators answer about rollouts and nodes: handlers over a store in memory, with the leader's care beside."""

from __future__ import annotations

import pytest

from cloudless.core import keys
from cloudless.core.model import BackupRepository, VolumeSnapshot, WorkloadMode
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import node_pb2
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.api.rollouts_fixtures import serving
from tests.unit.coordinator.leading import CLOCK


@virtually
async def test_a_rollout_is_followed_paused_resumed_and_undone_through_the_api() -> None:
    async with serving() as made:
        assert (await made.apply("v1", replicas=3)).action == "created"
        assert not (await made.look()).HasField("rollout")
        await eventually(lambda: len(made.cluster.wanted()) == 3)
        await made.apply("v2", replicas=3)
        await made.phase("COMPLETED")
        assert (await made.look()).workload.summary.updated == 3
        again = await made.order("UNDO", "once")
        assert (again.record.task_generation, again.record.rollback_of) == (1, 2)
        assert (await made.order("UNDO", "once")).record.generation == again.record.generation, "one id, one effect"
        await made.phase("COMPLETED")
        listed = (await made.rollouts.ListRevisions(pb.ListRevisionsRequest(name="web"), None)).revisions
        assert [(revision.generation, revision.current) for revision in listed] == [(1, True), (2, False)]
        assert "v2" in listed[1].manifest
        assert listed[1].reason == "undone by a user"


@virtually
async def test_a_canary_awaits_its_promotion() -> None:
    async with serving() as made:
        canary = {"strategy": "CANARY", "canary": 1}
        await made.apply("v1", replicas=3, rollout=canary)
        await eventually(lambda: len(made.cluster.wanted()) == 3)
        await made.apply("v2", replicas=3, rollout=canary)
        await made.phase("AWAITING_PROMOTION")
        assert any("promote" in line for line in (await made.look()).waiting)
        await made.order("PROMOTE")
        await made.phase("COMPLETED")


@virtually
async def test_orders_that_make_no_sense_are_refused() -> None:
    async with serving() as made:
        await made.apply("v1")
        for action in ("PAUSE", "PROMOTE"):
            with pytest.raises(Conflict):
                await made.order(action)
        with pytest.raises(NotFound):
            await made.order("UNDO")
        with pytest.raises(InvalidSpec):
            await made.order("UNSPECIFIED")
        with pytest.raises(InvalidSpec):
            await made.order("PAUSE", generation=2)
        with pytest.raises(NotFound):
            await made.rollouts.GetRollout(pb.GetRolloutRequest(name="nobody"), None)


@virtually
async def test_a_workload_of_every_node_is_not_scaled_and_follows_the_nodes() -> None:
    async with serving() as made:
        await made.apply("v1", mode=WorkloadMode.PER_NODE.value)
        await eventually(lambda: sorted(made.cluster.wanted().values()) == ["n1", "n2"])
        await made.cluster.add_node("n3")
        await eventually(lambda: sorted(made.cluster.wanted().values()) == ["n1", "n2", "n3"], within_s=2)
        with pytest.raises(Conflict, match="one task on each eligible node"):
            await made.workloads.ScaleWorkload(pb.ScaleWorkloadRequest(name="web", replicas=9), None)


@virtually
async def test_a_node_can_get_its_labels_before_its_agent_connects() -> None:
    async with serving() as made:
        request = node_pb2.UpdateNodeRequest(node_id="n9", set_labels={"disk": "ssd"})
        with pytest.raises(NotFound):
            await made.nodes.UpdateNode(request, None)
        request.create = True
        assert (await made.nodes.UpdateNode(request, None)).node.phase == "ENROLLING"
        await made.cluster.add_node("n9")
        node = (await made.nodes.GetNode(node_pb2.GetNodeRequest(node_id="n9"), None)).node
        assert (node.phase, dict(node.spec.labels)) == ("READY", {"disk": "ssd"})
        with pytest.raises(InvalidSpec, match="node_id"):
            await made.nodes.UpdateNode(node_pb2.UpdateNodeRequest(node_id="a/b", create=True), None)


@virtually
async def test_a_drain_may_have_a_deadline_and_only_a_node_out_of_reach_is_removed() -> None:
    async with serving() as made:
        drain = node_pb2.UpdateNodeRequest(node_id="n1", draining=True, drain_deadline_s=60)
        spec = (await made.nodes.UpdateNode(drain, None)).node.spec
        assert spec.drain_until_ms == pytest.approx(CLOCK.wall_ms() + 60_000, abs=1_000)
        back = node_pb2.UpdateNodeRequest(node_id="n1", draining=False, cordoned=False)
        assert (await made.nodes.UpdateNode(back, None)).node.spec.drain_until_ms == 0
        for seconds in (-1, float("nan"), 1e12):
            bad = node_pb2.UpdateNodeRequest(node_id="n1", draining=True, drain_deadline_s=seconds)
            with pytest.raises(InvalidSpec):
                await made.nodes.UpdateNode(bad, None)
        with pytest.raises(InvalidSpec):
            await made.nodes.UpdateNode(node_pb2.UpdateNodeRequest(node_id="n1", drain_deadline_s=5), None)
        remove = node_pb2.RemoveNodeRequest(node_id="n1", options=WriteOptions(request_id="away"))
        with pytest.raises(Conflict, match="would register the node again"):
            await made.nodes.RemoveNode(remove, None)
        await made.apply("v1", replicas=2)
        await eventually(lambda: len(made.cluster.wanted()) == 2)
        await made.cluster.set_reachable("n1", False)
        await made.nodes.RemoveNode(remove, None)
        await made.nodes.RemoveNode(remove, None)
        assert set(made.cluster.replica.machine.nodes) == {"n2"}
        await eventually(lambda: set(made.cluster.wanted().values()) == {"n2"})


@virtually
async def test_removing_a_node_with_backups_records_their_loss() -> None:
    async with serving() as made:
        repository = BackupRepository(namespace="shop", id="v1", target="node:n1", snapshots=(VolumeSnapshot(id="s"),))
        await made.cluster.put(keys.backup_repository("shop", "v1"), repository)
        for node_id in ("n1", "n2"):
            await made.cluster.set_reachable(node_id, False)
            await made.nodes.RemoveNode(node_pb2.RemoveNodeRequest(node_id=node_id), None)
        events = made.cluster.replica.machine.events.values()
        assert [event.subject for event in events if event.kind == "VolumeBackupsLost"] == ["node/n1"]
