"""Wire up a coordinator's membership components like `coordinator.components`, and simulate joining the cluster.

The member list, autopilot, admission, departure, replacement, address book and all calls between coordinators use
production code. `form` reimplements `coordinator.cluster.bootstrap.startup_mode` without files or an etcd process: it
queries the members, requests to join, starts as a learner and waits for promotion. A removed member that is allowed to
rejoin moves its data aside and requests to join again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, cast

from cloudless.adapters.etcd.admin_client import EtcdAdmin, MemberStatus
from cloudless.adapters.etcd_process.coordinator_address_cache import CoordinatorCache
from cloudless.coordinator.api.cluster.autopilot import AutopilotHandlers
from cloudless.coordinator.api.cluster.members import MemberHandlers
from cloudless.coordinator.cluster.membership.address_book import AddressBook
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.cluster.membership.self_removal import Departure
from cloudless.coordinator.cluster.peers.one_shot_rpc import call_once, query_bootstrap_status
from cloudless.coordinator.controllers.autopilot import Autopilot
from cloudless.coordinator.state.cluster_state_replica import STALE_S
from cloudless.core.cluster.membership.bootstrap import BootstrapStanding
from cloudless.core.cluster.membership.membership_queries import autopilot_status_of, replacements_of
from cloudless.errors import CloudlessError, MemberRemoved
from cloudless.rpc.v1 import cluster_pb2 as pb
from tests.harness.sim.connections.calls import CallUnary, SimOwn
from tests.harness.sim.etcd.admin import SimAdmin
from tests.harness.sim.etcd.cluster import CLUSTER_ID, EtcdCluster
from tests.harness.sim.parts import CoordinatorParts

PAUSE_S = 0.25
PAUSE_MAX_S = 2.0
VOTER_PAUSE_S = 0.3
ETCD_START_S = (0.1, 1.0)
JOIN_TIMEOUT_S = 10.0


@dataclass(slots=True)
class MemberDisk:
    """The member state that a host stores in addition to etcd's data. `voted` marks that the member has been a voter.

    `rejoins` means that the operator allows the member to rejoin after it was removed.
    """

    member_id: int = 0
    voted: bool = False
    rejoins: bool = True
    learned: CoordinatorCache = field(default_factory=CoordinatorCache)


class MemoryAddressBook(AddressBook):
    """A directory whose file is the host's `MemberDisk`."""

    def __init__(self, disk: MemberDisk, *args: Any) -> None:
        super().__init__(Path("/nowhere"), *args)
        self._disk = disk
        self._written = disk.learned
        self._known = disk.learned.coordinators

    async def _save(self, learned: CoordinatorCache) -> None:
        await asyncio.sleep(0)
        self._disk.learned = self._written = learned


class SimMembership:
    """See the module. `done`: its member votes, and the coordinator serves."""

    def __init__(
        self,
        life: CoordinatorParts,
        cluster: EtcdCluster,
        disk: MemberDisk,
        find_seeds: Callable[[], Sequence[str]],
        call: CallUnary,
        random: Random,
    ) -> None:
        self._life = life
        self._cluster = cluster
        self._disk = disk
        self._random = random
        self._find_seeds = find_seeds
        self.own = SimOwn(call)
        admin = cast(EtcdAdmin, SimAdmin(life.id, life.store, cluster))
        self._admin = admin
        self.members = Members(
            admin, life.replica, life.clock, life.peers.linked, health_problems=life.peers.health_problems, own=self.own
        )
        self.departure = Departure(life.id, life.replica, life.leadership, self.members, life.clock)
        self.autopilot = Autopilot(
            self.members,
            admin,
            life.replica,
            life.clock,
            query_status=partial(query_bootstrap_status, self.own.dialler),
        )
        self.directory = MemoryAddressBook(disk, life.replica, self.members, life.clock)
        calls = MemberHandlers(life.access, self.members, self.departure)
        self.services = (calls, AutopilotHandlers(life.access, self.members, calls), self)
        self.done = self._gives_up_data = False
        self._status: MemberStatus | None = None
        self._removed = asyncio.Event()

    def health_problem(self) -> str:
        """Return what goes with each beat, as `peers.store_health` says it."""
        if not self._cluster.up(self._life.id):
            return "has no running etcd"
        return "is disconnected from the cluster store" if self._life.replica.staleness_s > STALE_S else ""

    # --- what others may ask ---

    async def GetFormation(self, request: pb.GetFormationRequest, context: Any) -> pb.GetFormationResponse:
        answer = self.standing()
        if self.done:
            machine = self._life.replica.machine
            answer.awaited.extend(sorted({one.record.new_id for one in replacements_of(machine).values()} - {""}))
            answer.dropped_member_ids.extend(autopilot_status_of(machine).dropped_member_ids)
        return answer

    def standing(self) -> pb.GetFormationResponse:
        """Return what this node brings to a cluster (see `Formation.standing`)."""
        status = None if self.done else self._status
        return pb.GetFormationResponse(
            node_id=self._life.id,
            raft_address=f"{self._life.id}:2",
            phase=self._phase().value,
            etcd_cluster_id=f"{CLUSTER_ID:x}" if self._disk.voted else "",
            member_id=0 if self._gives_up_data else self._disk.member_id,
            raft_index=status.raft_applied_index if status else 0,
            serves=self.done,
        )

    def _phase(self) -> BootstrapStanding:
        if self.done:
            return BootstrapStanding.MEMBER
        if self._gives_up_data or (self._disk.voted and not self._disk.member_id):
            return BootstrapStanding.LOST if self._disk.voted or self._disk.member_id else BootstrapStanding.FRESH
        if self._disk.voted:
            return BootstrapStanding.MEMBER
        return BootstrapStanding.FORMING if self._disk.member_id else BootstrapStanding.FRESH

    # --- the way in ---

    async def form(self) -> None:
        """Return when our member votes; wait as long as it takes. Raises MemberRemoved if it may not come back."""
        while True:
            if not self._disk.member_id:
                await self._join()
            await asyncio.sleep(0 if self._cluster.up(self._life.id) else self._random.uniform(*ETCD_START_S))
            self._cluster.start(self._life.id)
            try:
                await self._await_vote()
                break
            except MemberRemoved:
                if not self._disk.rejoins:
                    raise
                self._cluster.forget(self._life.id)
                self._disk.member_id = 0
                self._status = None
                self._gives_up_data = True
        self._disk.voted = self.done = True

    async def _await_vote(self) -> None:
        while True:
            if self._is_removed():
                raise MemberRemoved(f"the cluster has removed the member of {self._life.id}")
            try:
                status = self._status = await self._admin.status()
                if not status.is_learner and status.leader_id:
                    return
            except CloudlessError:
                self._status = None
            await asyncio.sleep(VOTER_PAUSE_S)

    async def _join(self) -> None:
        request = pb.JoinRaftClusterRequest(
            node_id=self._life.id,
            raft_address=f"{self._life.id}:2",
            empty=True,
            etcd_version="3.5.33",
            api_address=f"{self._life.id}:1",
        )
        pause_s = PAUSE_S
        self._gives_up_data = True
        while True:
            answers = await query_bootstrap_status(self.own.dialler, self._addresses())
            members = [address for address, answer in answers.items() if answer.phase == BootstrapStanding.MEMBER.value]
            for address in self._random.sample(members, len(members)):
                try:
                    answer = await call_once(
                        self.own.dialler, address, lambda stub: stub.JoinRaftCluster(request, timeout=JOIN_TIMEOUT_S)
                    )
                    self._cluster.take_place(self._life.id, answer.member_id)
                except CloudlessError:
                    continue
                self._disk.member_id = answer.member_id
                self._disk.voted = False
                self._gives_up_data = False
                return
            await asyncio.sleep(self._random.uniform(pause_s / 2, pause_s))
            pause_s = min(pause_s * 1.3, PAUSE_MAX_S)

    def _addresses(self) -> list[str]:
        learned = [one.address for one in self._disk.learned.coordinators if one.id != self._life.id]
        return [a for a in dict.fromkeys((*self._find_seeds(), *learned)) if a != f"{self._life.id}:1"]

    # --- while it serves ---

    async def supervise(self) -> None:
        """Raises MemberRemoved once etcd has learned that it was removed."""
        while not self._is_removed():
            await self._removed.wait()
            self._removed.clear()
        raise MemberRemoved(f"the cluster has removed the member of {self._life.id}")

    def hear_of_removal(self) -> None:
        self._removed.set()

    def _is_removed(self) -> bool:
        seat = self._cluster.seats.get(self._life.id)
        return seat is None or seat.told

    async def leave(self) -> None:
        """Hand etcd's leadership over and stop the member, as the last of an orderly stop."""
        try:
            async with asyncio.timeout(1.5):
                await self.members.transfer_raft_leadership()
        except (CloudlessError, TimeoutError):
            pass
        self._cluster.stop(self._life.id)
