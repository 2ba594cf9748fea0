"""Wire up a coordinator's production components like `coordinator.components`, without gRPC or an etcd process.

`CoordinatorLife` is one run of the process. It observes its components from the outside and reports to the world
(`tell`) which revisions were applied and when the leader scope started and ended.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any, cast

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.sessions import Sessions, SessionSettings
from cloudless.coordinator.api.nodes import NodeHandlers
from cloudless.coordinator.api.rollouts.handlers import RolloutHandlers
from cloudless.coordinator.api.runs import RunHandlers
from cloudless.coordinator.api.secrets.service import SecretHandlers
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.api.volumes.volumes import VolumeHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.cluster.election.leadership import Leadership, LeadershipSettings
from cloudless.coordinator.cluster.membership.registration import register
from cloudless.coordinator.cluster.peers.heartbeat_connections import Peers, PeerSettings
from cloudless.coordinator.cluster.peers.heartbeat_stream import LinkBroken, PeerStream
from cloudless.coordinator.controllers.cluster_initializer import ClusterRecordController
from cloudless.coordinator.controllers.controller import Controller
from cloudless.coordinator.controllers.event_recorder import EventRecorder
from cloudless.coordinator.controllers.garbage_collector import GarbageCollector
from cloudless.coordinator.controllers.node_liveness import LivenessController
from cloudless.coordinator.controllers.node_reliability import ReliabilityController
from cloudless.coordinator.controllers.run_schedules import RunScheduleController
from cloudless.coordinator.controllers.service_addresses import AddressController
from cloudless.coordinator.controllers.volume_mover import VolumeMover
from cloudless.coordinator.controllers.workload_scheduler import WorkloadScheduler
from cloudless.coordinator.identity.secret_encryption import decrypt_value
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.expiry_leases import RecordLeases
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core.model import CoordinatorRecord
from cloudless.core.state import Applied
from cloudless.errors import MemberRemoved, Unavailable
from tests.harness.sim.clock import SimClock, SimIds
from tests.harness.sim.connections.streams import Connection, Ended
from tests.harness.sim.etcd.membership import SimMembership
from tests.harness.sim.etcd.store import SimStore
from tests.harness.sim.events import SawRevision, StartedLeading, StoppedLeading
from tests.harness.sim.loop import Process
from tests.harness.sim.surroundings import Surroundings
from tests.harness.sim.volumes import SimTransfers

CLOCK_CHECK_PERIOD_S = 0.2
"""Shorter than usual, because `schedules` moves the wall clocks about once per second."""
PEER_BEAT_PERIOD_S = 0.5
"""Twice the usual: links are most of what a quiet cluster does."""


class CoordinatorLife:
    """One life of a coordinator's process."""

    publishes_service_map = True

    def __init__(self, own_id: str, life: int, world: Surroundings, clock: SimClock, seed: str) -> None:
        self.id = own_id
        self.life = life
        self._world = world
        self.clock = clock
        self.process = Process(own_id, world.loop)
        self.ids = SimIds(seed)
        self.store = SimStore(world.loop, world.host, world.network, self.process, Random(seed + "-store"))
        self.replica = Replica(self.store, clock)
        self.committer = Committer(self.store, clock)
        self.heartbeats = HeartbeatTable(clock)
        self.leases = RecordLeases.of(self.store, clock)
        self.leadership = Leadership(
            own_id,
            self.store,
            self.replica,
            clock,
            self._lead,
            on_lease=self._register,
            is_only_member=lambda: True,  # leaves the decision to the registrations
            settings=LeadershipSettings(lease_ttl_s=world.lease_ttl_s),
        )
        issuer = world.find_issuer(self)
        self.sessions = Sessions(
            self.replica,
            self.committer,
            self.heartbeats,
            clock,
            SessionSettings(coordinator_id=own_id, heartbeat_period_s=world.heartbeat_period_s),
            self._list_coordinators,
            decrypt_secret=partial(decrypt_value, issuer) if issuer is not None else None,
        )
        self.peers = Peers(
            own_id,
            self.store,
            self.replica,
            self.heartbeats,
            clock,
            lease_id=lambda: self.leadership.lease_id,
            voters=lambda: self.care.members.voters() if self.care else world.peers,
            health_problem=lambda: self.care.health_problem() if self.care else "",
            dial=self._dial,
            settings=PeerSettings(beat_period_s=PEER_BEAT_PERIOD_S),
            maps=self.sessions.maps.progress,
        )
        self.orchestrator = WorkloadScheduler(self.replica, clock)
        self.access = StateAccess(own_id, self.replica, self.committer, self.leases, clock, self.ids)
        self.workloads = WorkloadHandlers(self.access)
        self.rollouts = RolloutHandlers(self.access)
        self.runs = RunHandlers(cast("Any", SimpleNamespace(access=self.access)))
        self.nodes = NodeHandlers(self.access, self.heartbeats.find_heartbeat_age_s)
        self.secrets = SecretHandlers(self.access, issuer) if issuer is not None else None
        self.transfers = SimTransfers(
            self.process, world.find_agent, world.network, Random(seed + "-copies"), world.tell
        )
        self.volumes = VolumeHandlers(self.access, self.transfers)
        self.care: SimMembership | None = world.find_care(self)
        self.certificates = world.find_certificates(self)
        if self.care is not None:
            self.care.directory.on_change = self.sessions.broadcast_coordinators
        self.scope_term = 0
        self.leaving = self.removed = False
        self.error: BaseException | None = None
        self._main: asyncio.Task[None] | None = None

    def start(self) -> None:
        self._main = self.process.spawn(self._run(), self.id)

    async def _run(self) -> None:
        self.replica.listen(self._on_applied)
        try:
            if self.certificates is not None:
                await self.certificates.obtain()
            if self.care is not None:
                await self._form(self.care)
            async with asyncio.TaskGroup() as group:
                for part in (self.replica, self.committer, self.peers, self.sessions, self.leadership):
                    group.create_task(part.run(), name=type(part).__name__.lower())
                if self.publishes_service_map:
                    group.create_task(self.sessions.maps.run(), name="service-map")
                group.create_task(self.leases.run(self.clock), name="leases")
                if self.certificates is not None:
                    group.create_task(self.certificates.run(), name="trust")
                if self.care is not None:
                    group.create_task(self.care.members.run(), name="members")
                    group.create_task(self.care.directory.run(), name="directory")
                    group.create_task(self.care.supervise(), name="member-supervision")
        except* MemberRemoved:
            self.removed = True
        except* Exception as error:
            self.error = error
        if self.removed and self.error is None:
            self._world.on_removed(self)

    async def _form(self, care: SimMembership) -> None:
        keeping = asyncio.create_task(self.certificates.keep()) if self.certificates is not None else None
        try:
            await care.form()
        finally:
            if keeping is not None:
                keeping.cancel()

    @property
    def serves(self) -> bool:
        """Whether it takes part: before it has an identity and its member votes it only says who it is."""
        return (self.care is None or self.care.done) and (self.certificates is None or self.certificates.ready)

    def _list_coordinators(self) -> dict[str, str]:
        if self.care is not None:
            return self.care.directory.addresses()
        return {id: self._world.address_of(id) for id in sorted(self._world.peers)}  # all are members for good

    def _controllers(self) -> tuple[Controller, ...]:
        world, replica, clock = self._world, self.replica, self.clock
        recorder = EventRecorder(self.id, replica, self.leases.events, clock, self.ids)
        return (
            ClusterRecordController(
                self.id,
                replica,
                clock,
                self.ids,
                lambda: self.certificates.issuer.cluster_id if self.certificates else "",
                world.feature_level,
            ),
            *((self.certificates.controller(),) if self.certificates else ()),
            LivenessController(replica, self.heartbeats, clock, world.node_timeout_s),
            self.orchestrator,
            GarbageCollector(replica, clock),
            ReliabilityController(replica, clock),
            *((self.care.autopilot,) if self.care else ()),
            *((VolumeMover(replica, self.transfers, clock),) if world.moving else ()),
            *((RunScheduleController(replica, clock, CLOCK_CHECK_PERIOD_S),) if world.has_schedules else ()),
            recorder,
            AddressController(replica, clock, recorder.record),
        )

    async def _lead(self, term: int, committer: Committer) -> None:
        """Run the controllers of a term, as the body does."""
        world = self._world
        self.scope_term = term
        world.tell(StartedLeading(self, term, self.replica.machine.revision))
        try:
            async with asyncio.TaskGroup() as group:
                for controller in self._controllers():
                    group.create_task(controller.run(term, committer), name=type(controller).__name__.lower())
        finally:
            self.scope_term = 0
            world.tell(StoppedLeading(self, term))

    async def _register(self, lease_id: int) -> None:
        await register(
            self.store, self.clock, self._describe, lease_id, is_held=lambda: self.leadership.lease_id == lease_id
        )

    async def _describe(self) -> CoordinatorRecord:
        return CoordinatorRecord(id=self.id, api_address=self._world.address_of(self.id))

    async def leave(self) -> None:
        """Hand over what others can take, then end, as after SIGTERM."""
        self.leaving = True
        self.sessions.shed_all("this coordinator is stopping")
        await self.leadership.step_down()
        if self.care is not None:
            await self.care.leave()
        assert self._main is not None
        self._main.cancel()

    def _on_applied(self, applied: Applied) -> None:
        self._world.tell(SawRevision(self, applied.revision, self.replica.machine.digest))

    # --- links and what is served ---

    def _dial(self, address: str) -> PeerStream:
        return _PeerStream(self._world.connect(self.process, address, "peers"))

    def serve(self, service: str) -> Callable[[AsyncIterator[Any], Any], AsyncGenerator[Any, None]]:
        served: Any = {"peers": self.peers.Link, "sessions": self.sessions.Session}[service]
        return served

    def find_method(self, service: str, method: str) -> Callable[[Any, Any], Any]:
        """Return what serves a call. Raises Unavailable before this coordinator's member votes."""
        parts: tuple[object, ...] = ()
        match service:
            case "ClusterService" if self.care is not None:
                parts = self.care.services
            case "IdentityService" if self.certificates is not None and self.certificates.ready:
                parts = self.certificates.services
        if method != "GetFormation" and not self.serves:
            raise Unavailable(f"coordinator {self.id} is not a voting member of a cluster yet")
        found: Callable[[Any, Any], Any] = next(getattr(part, method) for part in parts if hasattr(part, method))
        return found


class _PeerStream:
    """A PeerStream on a simulated connection."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self.ended = connection.ended

    async def write(self, beat: Any) -> None:
        try:
            await self._connection.write(beat)
        except Ended as error:
            raise LinkBroken(str(error)) from error

    async def read(self) -> Any:
        try:
            return await self._connection.read()
        except Ended as error:
            raise LinkBroken(str(error)) from error

    async def close(self) -> None:
        await self._connection.close()
