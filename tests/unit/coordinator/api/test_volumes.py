"""VolumeService over a store in memory, with a leader beside it."""

import pytest

from cloudless.coordinator.api.volumes.volume_undelete_handler import VolumeUndeleteHandler
from cloudless.coordinator.api.volumes.volumes import VolumeHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import HeldVolume, Role, TrashedVolume
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import node_pb2, workload_pb2
from cloudless.rpc.v1 import volume_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.harness.builders import build_node
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.api.rollouts_fixtures import serving
from tests.unit.coordinator.api.volumes_fixtures import NAME, Sizes, begin


async def see(volumes):
    return [(one.name, one.state) for one in (await volumes.ListVolumes(pb.ListVolumesRequest(), None)).volumes]


@virtually
async def test_a_volume_outlives_its_workload_until_it_is_deleted():
    async with serving() as made:
        volumes = await begin(made)
        assert await see(volumes) == [(NAME, "IN_USE")]
        delete = pb.DeleteVolumeRequest(options=WriteOptions(request_id="once"), name=NAME)
        with pytest.raises(Conflict, match="is in use by container"):
            await volumes.DeleteVolume(pb.DeleteVolumeRequest(name=NAME), None)
        gone = await made.workloads.DeleteWorkload(workload_pb2.DeleteWorkloadRequest(name="web"), None)
        assert list(gone.kept_volumes) == [NAME]
        await eventually(lambda: not made.cluster.replica.machine.tasks)
        assert await see(volumes) == [(NAME, "FREE")]
        for _ in range(2):
            response = await volumes.DeleteVolume(delete, None)
            assert (len(response.node_ids), response.undoable, response.permanent_reason) == (1, True, "")
        assert not await see(volumes)


@virtually
async def test_a_drain_names_the_tasks_that_need_the_disk():
    async with serving() as made:
        await begin(made)
        ((task_id, node_id),) = made.cluster.wanted().items()
        answer = await made.nodes.UpdateNode(node_pb2.UpdateNodeRequest(node_id=node_id, draining=True), None)
        assert [(one.task_id, one.volume) for one in answer.bound_tasks] == [(task_id, NAME)]


@virtually
async def test_what_is_no_volume_is_refused_with_the_right_name():
    async with serving() as made:
        volumes = await begin(made)
        with pytest.raises(InvalidSpec, match=r"WORKLOAD\.VOLUME\.SLOT"):
            await volumes.ReleaseVolume(pb.ReleaseVolumeRequest(name="web."), None)
        with pytest.raises(NotFound):
            await volumes.GetVolume(pb.GetVolumeRequest(name="web.data.7"), None)


@virtually
async def test_who_is_bound_to_another_namespace_sees_none():
    async with serving() as made:
        volumes = await begin(made)
        set_current_caller(AuthenticatedCaller(Caller("bob", Role.VIEWER, ("team-b",)), None))
        assert not await see(volumes)
        set_current_caller(None)


@virtually
async def test_a_volume_is_moved_only_where_there_is_room():
    async with serving() as made:
        volumes = await begin(made)
        home = (await volumes.GetVolume(pb.GetVolumeRequest(name=NAME), None)).volume.node_id
        target = sorted(made.cluster.replica.machine.nodes.keys() - {home})[0]
        order = pb.MoveVolumeRequest(options=WriteOptions(request_id="once"), name=NAME, node_id=target)
        Sizes.free_bytes -= 1
        with pytest.raises(Conflict, match=r"needs 1.1 GB of disk space, but node \w+ has only 1.1 GB"):
            await volumes.MoveVolume(pb.MoveVolumeRequest(name=NAME, node_id=target), None)
        Sizes.free_bytes += 1
        (planned,) = (await volumes.MoveVolume(pb.MoveVolumeRequest(name=NAME, dry_run_node_id=target), None)).volumes
        assert (planned.node_id, planned.HasField("move")) == (home, False)
        for _ in range(2):
            (moving,) = (await volumes.MoveVolume(order, None)).volumes
            assert (moving.state, moving.move.node_id, moving.move.size_bytes) == ("MOVING", target, 1 << 30)
        await eventually(lambda: not made.cluster.wanted())
        await volumes.CancelVolumeMove(pb.CancelVolumeMoveRequest(name=NAME), None)
        await eventually(lambda: list(made.cluster.wanted().values()) == [home])


@virtually
async def test_a_size_is_reported_only_for_a_reachable_node_and_the_named_namespace():
    async with serving() as made:
        volumes = await begin(made)
        volume = (await volumes.GetVolume(pb.GetVolumeRequest(name=NAME), None)).volume

        async def inspect(namespace=""):
            request = pb.InspectVolumesRequest(namespace=namespace, ids=[volume.id])
            return list((await volumes.InspectVolumes(request, None)).volumes)

        details = {"id": volume.id, "node_id": volume.node_id, "undoable": True}
        assert await inspect() == [pb.VolumeDetails(**details, size_bytes=1 << 30)]
        assert await inspect("other") == []
        await made.cluster.set_reachable(volume.node_id, False)
        assert await inspect() == [pb.VolumeDetails(**details)]


async def report_trash(made):
    entry = TrashedVolume(volume=HeldVolume(id="v1", namespace="default", name=NAME))
    await made.cluster.put(keys.node_info("n1"), build_node("n1", trash=(entry,)))


@virtually
async def test_deleted_volumes_are_hidden_from_other_namespaces():
    async with serving() as made:
        await report_trash(made)
        volumes = VolumeHandlers(made.rollouts._access, Sizes())
        for namespace, count in (("default", 1), ("team-b", 0)):
            set_current_caller(AuthenticatedCaller(Caller("bob", Role.OPERATOR, (namespace,)), None))
            listed = await volumes.ListVolumes(pb.ListVolumesRequest(deleted=True), None)
            node = (await made.nodes.GetNode(node_pb2.GetNodeRequest(node_id="n1"), None)).node
            set_current_caller(None)
            assert (len(listed.volumes), len(node.info.trash)) == (count, count)


@virtually
async def test_no_record_is_written_if_the_agent_has_purged_the_volume_first():
    class PurgingAgent:
        async def restore(self, node_id, volume_id, restored, timeout_s):
            raise NotFound("already purged")

    async with serving() as made:
        await report_trash(made)
        service = VolumeUndeleteHandler(made.rollouts._access, PurgingAgent())
        with pytest.raises(NotFound, match="already purged"):
            await service.UndeleteVolume(pb.UndeleteVolumeRequest(name=NAME), None)
        with pytest.raises(InvalidSpec, match="new_name"):
            await service.UndeleteVolume(pb.UndeleteVolumeRequest(name=NAME, new_name="../A.b"), None)
        assert not await see(VolumeHandlers(made.rollouts._access, Sizes()))
