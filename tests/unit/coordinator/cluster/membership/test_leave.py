"""Leaving and promotion succeed although etcd drops proposals, loses answers or changes its leader meanwhile."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from typing import cast

import pytest

from cloudless.adapters.etcd.admin_client import EtcdAdmin, NotRaftLeader, ReconfigurationUnsafe
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.cluster.membership.self_removal import Departure
from cloudless.errors import CloudlessError, CommitUncertain, Conflict, NoQuorum, Unavailable
from cloudless.rpc.v1 import cluster_pb2 as pb
from tests.harness.faulty_store import ANSWER_LOST, REFUSED, REQUEST_LOST, always, script
from tests.harness.sim.connections.calls import SimOwn
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.coordinators import CLOCK, Election, electing
from tests.unit.coordinator.scripted_etcd import ScriptedEtcd, build_member

NO_ANSWER = CommitUncertain("no answer")


class LeavingCluster:
    """Coordinators with a real election and a scripted etcd. The coordinator `c0` owns member 1 and leaves."""

    def __init__(self, election: Election) -> None:
        self.election = election
        self.leaver = election.all[0]
        self.etcd = ScriptedEtcd(*(coordinator.id for coordinator in election.all))
        self.members = self._build_members()
        self.departure = Departure("c0", self.leaver.replica, self.leaver.leadership, self.members, CLOCK)

    def _build_members(self) -> Members:
        admin = cast(EtcdAdmin, self.etcd)
        return Members(admin, self.leaver.replica, CLOCK, lambda _: True, own=SimOwn(self._serve_removal))

    async def _serve_removal(self, address, service, method, request, timeout_s):
        await self._build_members().remove(request.coordinator_id, force=request.force)
        return pb.RemoveMemberResponse()

    @property
    def leader_id(self) -> str:
        return self.leaver.leadership.leader().record.coordinator_id


@asynccontextmanager
async def leaving_cluster(size: int = 3, *, leader: str = "c0") -> AsyncIterator[LeavingCluster]:
    async with electing(size) as election:
        await eventually(lambda: len(election.memory_queue()) == size)
        await asyncio.sleep(1)
        cluster = LeavingCluster(election)
        if cluster.leader_id != leader:
            await cluster.leaver.leadership.transfer(leader, timeout_s=1)
            await asyncio.sleep(1)
        yield cluster


@pytest.mark.parametrize("fault", [REFUSED, REQUEST_LOST, ANSWER_LOST], ids=["dropped", "request-lost", "answer-lost"])
@virtually
async def test_leave_succeeds_when_the_handover_fails_at_first(fault):
    async with leaving_cluster(2) as cluster:
        cluster.leaver.store.choose = script(fault, fault)
        await cluster.departure.leave()
        assert (cluster.leader_id, cluster.etcd.changes) == ("c1", ["remove c0"])


@virtually
async def test_leadership_is_not_transferred_to_a_coordinator_that_has_left():
    async with leaving_cluster() as cluster:
        _, gone, remaining = (c.record.coordinator_id for c in cluster.leaver.replica.machine.candidates())
        transfer = cluster.leaver.leadership.transfer
        with pytest.raises(Unavailable, match=f"{gone} is not a candidate for leader"):
            await transfer(gone, timeout_s=1, is_available=lambda name: name != gone)
        with pytest.raises(Unavailable, match="no other coordinator is a candidate for leader"):
            await transfer("", timeout_s=1, is_available=lambda name: name == "c0")
        assert cluster.leader_id == "c0"
        await transfer("", timeout_s=1, is_available=lambda name: name != gone)
        await eventually(lambda: cluster.leader_id != "c0")
        assert cluster.leader_id == remaining


@pytest.mark.parametrize(("unhealthy_s", "changes"), [(2, ["remove c2"]), (60, [])])
@virtually
async def test_a_removal_waits_briefly_for_the_remaining_voters_to_recover(unhealthy_s, changes):
    async with leaving_cluster() as cluster:
        recovers_s = CLOCK.monotonic_s() + unhealthy_s
        members = Members(
            cluster.etcd, cluster.leaver.replica, CLOCK, lambda name: name != "c1" or CLOCK.monotonic_s() > recovers_s
        )
        with (
            nullcontext() if changes else pytest.raises(Conflict, match="only 1 of the 2 remaining voters are healthy")
        ):
            await members.remove("c2")
        assert cluster.etcd.changes == changes


@pytest.mark.parametrize(("size", "persist_calls"), [(2, 1), (3, 0)])
@virtually
async def test_the_last_voter_persists_a_removal_that_another_coordinator_served(size, persist_calls):
    async with leaving_cluster(size) as cluster:
        await cluster.members.refresh()
        await cluster.etcd.remove(2)
        await cluster.members.refresh()
        await cluster.members.refresh()
        assert cluster.etcd.persist_calls == persist_calls


@virtually
async def test_the_last_voter_cannot_leave():
    async with leaving_cluster(1) as cluster:
        with pytest.raises(Conflict, match="would leave the cluster without a voting member") as raised:
            await cluster.departure.leave()
        assert raised.value.hint.startswith("add another coordinator")
        assert cluster.etcd.changes == []


@virtually
async def test_an_unanswered_handover_is_reported_as_safe_to_repeat():
    async with leaving_cluster() as cluster:
        cluster.leaver.store.choose = always(REQUEST_LOST)
        with pytest.raises(Unavailable, match="c0 could not transfer its leadership"):
            await cluster.departure.leave()
        assert (cluster.etcd.changes, cluster.departure.in_progress) == ([], False)


@virtually
async def test_leave_can_be_repeated_after_an_unanswered_raft_leadership_transfer():
    async with leaving_cluster(2, leader="c1") as cluster:
        cluster.etcd.leader_id = 1
        cluster.etcd.lose_next = True
        with pytest.raises(Unavailable):
            await cluster.departure.leave()
        await cluster.departure.leave()
        assert cluster.etcd.changes == ["move c1", "remove c0"]


@virtually
async def test_leave_continues_when_the_raft_leadership_has_already_moved():
    async with leaving_cluster(leader="c1") as cluster:
        cluster.etcd.leader_id = 1
        cluster.etcd.failures = [NotRaftLeader("not leader")]
        await cluster.departure.leave()
        assert cluster.etcd.changes == ["remove c0"]


@pytest.mark.parametrize(("raft_leader_id", "successor"), [(2, "c2"), (3, "c1")])
@virtually
async def test_the_successor_is_not_on_the_host_of_the_raft_leader(raft_leader_id, successor):
    async with leaving_cluster() as cluster:
        cluster.etcd.leader_id = raft_leader_id
        await cluster.departure.leave()
        assert (cluster.leader_id, cluster.etcd.changes) == (successor, ["remove c0"])


@pytest.mark.parametrize(("leader", "raft_successor"), [("c1", "c2"), ("c2", "c1")])
@virtually
async def test_the_raft_leadership_does_not_go_to_the_host_of_the_leader(leader, raft_successor):
    async with leaving_cluster(leader=leader) as cluster:
        cluster.etcd.leader_id = 1
        await cluster.departure.leave()
        assert cluster.etcd.changes == [f"move {raft_successor}", "remove c0"]


@pytest.mark.parametrize("error", [NO_ANSWER, NoQuorum("no leader")], ids=["dropped", "no-leader"])
@virtually
async def test_a_failed_removal_is_retried(error):
    async with leaving_cluster(2) as cluster:
        cluster.etcd.failures = [error, error]
        await cluster.departure.leave()
        assert (cluster.etcd.changes, cluster.departure.in_progress) == (["remove c0"], True)


@virtually
async def test_a_removal_whose_answer_is_lost_counts_as_done():
    async with leaving_cluster(2) as cluster:
        cluster.etcd.lose_next = True
        await cluster.departure.leave()
        assert (cluster.etcd.changes, cluster.departure.in_progress) == (["remove c0"], True)


@pytest.mark.parametrize(
    ("failures", "expected", "under_way"),
    [
        ([NO_ANSWER] * 1000, CommitUncertain, True),
        ([NO_ANSWER] + [NoQuorum("no leader")] * 1000, CommitUncertain, True),
        ([NO_ANSWER] + [Conflict("no majority")] * 1000, CommitUncertain, True),
        ([ReconfigurationUnsafe("too few members")] * 1000, ReconfigurationUnsafe, False),
        ([Conflict("no majority")] * 2, Conflict, False),
    ],
)
@virtually
async def test_a_departure_stays_under_way_only_if_the_removal_may_still_take_effect(failures, expected, under_way):
    async with leaving_cluster() as cluster:
        cluster.etcd.failures = list(failures)
        with pytest.raises(CloudlessError) as raised:
            await cluster.departure.leave()
        assert (type(raised.value), cluster.departure.in_progress) == (expected, under_way)


@virtually
async def test_promoting_a_learner_succeeds_when_the_autopilot_promotes_it_first():
    async with leaving_cluster(2) as cluster:
        etcd, promote = cluster.etcd, cluster.etcd.promote
        etcd.members_now[3] = build_member(3, "c2", learner=True)

        async def promote_after_the_autopilot(member_id):
            await promote(member_id)
            await promote(member_id)

        etcd.promote = promote_after_the_autopilot
        assert await cluster.members.promote("c2") == 3
        assert etcd.changes == ["promote c2"]
