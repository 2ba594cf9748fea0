"""What can be done while the store refuses every put: deleting, once, however often it is asked for."""

from __future__ import annotations

import asyncio
import json
from itertools import count
from types import SimpleNamespace
from unittest import mock

import pytest

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.api.nodes import NodeHandlers
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.cluster.peers.heartbeat_connections import HeartbeatPayload
from cloudless.coordinator.cluster.peers.raft_progress import ProgressTable
from cloudless.coordinator.state.expiry_leases import RecordLeases, RollingLease
from cloudless.coordinator.state.idempotency_record_buffer import ATTEMPT_SHARE_S, UnrecordedRequests
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.model import RequestRecord
from cloudless.core.orchestration.etcd_nospace_cleanup import plan_full_store_cleanup
from cloudless.errors import CommitUncertain, Conflict, NoSpace, NotFound
from cloudless.ports import Delete, Txn
from cloudless.rpc.v1 import node_pb2, peer_pb2
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.harness.faulty_store import ANSWER_LOST, script
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.leading import CLOCK, Cluster, leading

MANIFEST = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web"}, "spec": {"command": ["run"]}}
IDS = count(1)


class Coordinator:
    """The handlers of one coordinator over the shared store, and what it remembers itself."""

    def __init__(self, cluster: Cluster) -> None:
        self.leases = RecordLeases(RollingLease(cluster.store, CLOCK), RollingLease(cluster.store, CLOCK))
        self.unrecorded = UnrecordedRequests(cluster.committer, self.leases, CLOCK)
        ids = SimpleNamespace(new=lambda: f"id{next(IDS):06d}")
        self.access = StateAccess(
            "c1", cluster.replica, cluster.committer, self.leases, CLOCK, ids, unrecorded=self.unrecorded
        )
        self.workloads = WorkloadHandlers(self.access)
        self.nodes = NodeHandlers(self.access, lambda node_id: None)

    async def apply(self, **spec: object) -> None:
        manifest = {**MANIFEST, "spec": {**MANIFEST["spec"], **spec}}
        await self.workloads.ApplyWorkload(pb.ApplyWorkloadRequest(manifest=json.dumps(manifest)), None)

    async def delete(self, request_id: str, name: str = "web") -> int:
        request = pb.DeleteWorkloadRequest(name=name, options=WriteOptions(request_id=request_id))
        return (await self.workloads.DeleteWorkload(request, None)).header.revision

    def news(self, name: str) -> HeartbeatPayload:
        return HeartbeatPayload(
            name, HeartbeatTable(CLOCK), ProgressTable(), str, CLOCK, 2.0, unrecorded=self.unrecorded
        )

    def names(self) -> set[str]:
        return {name for _, name in self.access.view.workloads}


def tell(one: Coordinator, other: Coordinator) -> None:
    """Let one coordinator's next beat reach the other."""
    other.news("c2").process(one.news("c1").fill(peer_pb2.PeerBeat(), 1, "c2"))


@virtually
async def test_a_workload_is_deleted_from_a_full_store_and_its_tasks_with_it() -> None:
    async with leading() as cluster:
        one = Coordinator(cluster)
        await one.apply()
        await cluster.add_task("web-1", "n1")
        cluster.memory.full = True
        with pytest.raises(NoSpace):
            await one.apply(replicas=5)
        await one.delete("r1")
        assert one.names() == set()
        await commit_changes(cluster.committer, cluster.replica, plan_full_store_cleanup(one.access.view))
        assert not one.access.view.tasks


@virtually
async def test_a_coordinator_without_a_lease_deletes_too() -> None:
    async with leading() as cluster:
        await Coordinator(cluster).apply()
        cluster.memory.full = True
        restarted = Coordinator(cluster)
        await restarted.delete("r1")
        assert restarted.names() == set()


@virtually
async def test_a_deletion_that_is_asked_for_again_deletes_no_later_workload_of_the_name() -> None:
    async with leading() as cluster:
        one, other = Coordinator(cluster), Coordinator(cluster)
        await one.apply()
        cluster.memory.full = True
        first = await one.delete("r1")
        assert await one.delete("r1") == first
        with pytest.raises(Conflict):
            await one.delete("r1", name="other")
        cluster.memory.full = False
        await one.apply()
        assert await one.delete("r1") == first
        async with running(one.unrecorded.run()):
            await eventually(lambda: not tuple(one.unrecorded.unwritten()))
        assert await other.delete("r1") >= first, "the store knows of it now"
        assert other.names() == {"web"}
        await eventually(lambda: any(event.kind == "WorkloadDeleted" for event in other.access.view.events.values()))


@virtually
async def test_one_request_that_can_never_be_written_down_holds_up_no_other() -> None:
    async with leading() as cluster:
        one, other = Coordinator(cluster), Coordinator(cluster)
        await one.apply()
        cluster.memory.full = True
        await one.delete("r1")
        cluster.memory.full = False
        await other.apply()
        again = pb.ScaleWorkloadRequest(name="web", replicas=2, options=WriteOptions(request_id="r1"))
        await other.workloads.ScaleWorkload(again, None)
        cluster.memory.full = True
        await one.delete("r2")
        cluster.memory.full = False
        async with running(one.unrecorded.run()):
            await eventually(lambda: not tuple(one.unrecorded.unwritten()), within_s=30)
        assert await other.delete("r2") > 0, "the store knows of it"


@virtually
async def test_a_request_is_written_down_though_the_lease_of_before_is_gone() -> None:
    async with leading() as cluster:
        one = Coordinator(cluster)
        await one.apply()
        cluster.memory.full = True
        await one.delete("r1")
        await cluster.memory.revoke(one.leases.requests.lease_id, timeout_s=1)
        cluster.memory.full = False
        async with running(one.unrecorded.run()):
            await eventually(lambda: not tuple(one.unrecorded.unwritten()), within_s=30)


@virtually
async def test_a_deletion_recorded_before_the_store_was_full_is_not_done_again() -> None:
    async with leading() as cluster:
        one = Coordinator(cluster)
        await one.apply()
        await one.delete("r1")
        await cluster.memory.txn(Txn(then=(Delete(keys.workload("default", "web")),)), timeout_s=1)
        await one.apply()
        cluster.memory.full = True
        await Coordinator(cluster).delete("r1")
        assert one.names() == {"web"}


@virtually
async def test_a_deletion_whose_response_was_lost_is_reported_as_done() -> None:
    async with leading() as cluster:
        one = Coordinator(cluster)
        await one.apply()
        cluster.memory.full = True
        cluster.store.choose = script(*[ANSWER_LOST] * 3)
        await one.delete("r1")
        assert one.names() == set()
        with pytest.raises(NotFound):
            await one.delete("r2")


@virtually
async def test_a_node_is_removed_from_a_full_store() -> None:
    async with leading() as cluster:
        one = Coordinator(cluster)
        await cluster.add_node("n1")
        await cluster.set_reachable("n1", False)
        cluster.memory.full = True
        await one.nodes.RemoveNode(node_pb2.RemoveNodeRequest(node_id="n1"), None)
        assert not one.access.view.nodes


@virtually
async def test_what_another_coordinator_has_done_is_not_done_again_here() -> None:
    async with leading() as cluster:
        one, other = Coordinator(cluster), Coordinator(cluster)
        await one.apply()
        cluster.memory.full = True
        first = await one.delete("r1")
        tell(one, other)
        assert await other.delete("r1") == first
        assert not tuple(other.unrecorded.unwritten()), "one coordinator writes it down"


@virtually
async def test_a_deletion_that_another_coordinator_got_no_response_to_is_reported_as_done() -> None:
    async with leading() as cluster:
        one, other = Coordinator(cluster), Coordinator(cluster)
        await one.apply()
        cluster.memory.full = True
        commit = cluster.committer.commit

        async def commit_without_answer(change, **options):
            await commit(change, **options)
            raise CommitUncertain("no answer")

        with mock.patch.object(cluster.committer, "commit", commit_without_answer), pytest.raises(CommitUncertain):
            await one.delete("r1")
        await eventually(lambda: not other.names())
        assert one.news("c1").is_urgent()
        tell(one, other)
        await other.delete("r1")
        with pytest.raises(NotFound):
            await other.delete("r2")
        assert not other.news("c2").is_urgent(), "what was heard is not passed on"
        await asyncio.sleep(ATTEMPT_SHARE_S + 1)
        assert not one.news("c1").is_urgent()


@virtually
async def test_a_request_that_was_heard_of_as_tried_counts_as_done_once_it_is() -> None:
    async with leading() as cluster:
        held, request = Coordinator(cluster).unrecorded, RequestRecord(id="r1", fingerprint="x", answer="{}")
        held.add_from_peer(request, 0)
        assert held.find("r1", "x") is None
        for revision in (7, 0):
            held.add_from_peer(request, revision)
            assert held.find("r1", "x").revision == 7


@virtually
async def test_what_is_remembered_is_bounded_and_forgotten_in_time() -> None:
    async with leading() as cluster:
        held = Coordinator(cluster).unrecorded
        for number in range(3_000):
            held.add_from_peer(RequestRecord(id=f"r{number}", fingerprint="x", answer="{}"), 5)
        assert held.find("r0", "x") is None
        assert held.find("r2999", "x") is not None
        async with running(held.run()):
            await asyncio.sleep(700)
        assert held.find("r2999", "x") is None
