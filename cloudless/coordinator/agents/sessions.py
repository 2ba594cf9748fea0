"""Sessions with agents: take heartbeats and reports, hand out assignments from replicated state.

::

    admission ──► session ──┬─► heartbeats, usage
                     ▲      └─► reports ──► the store
                     └── assignments ◄───── the state

No decision is made here. What a node has to run is what the state says, with its revision and the leader's term, so any
coordinator can serve any agent. One that is cut off from its store says so: its agents go to another if they have one,
and stay if not, so that all being slow at once, or no quorum, does not make all agents come again.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass
from typing import Any

from loguru import logger

from cloudless.coordinator.agents.admission import CATCH_UP_TIMEOUT_S, AgentAdmission, OnNamesake
from cloudless.coordinator.agents.agent_session import AgentSession
from cloudless.coordinator.agents.assignments import build_assignments
from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.map.publisher import MapPublisher
from cloudless.coordinator.agents.node_info import check_info
from cloudless.coordinator.agents.purge_events import PurgeEvents
from cloudless.coordinator.agents.reach import Reach
from cloudless.coordinator.agents.registry_logins import build_registries
from cloudless.coordinator.agents.reports import ReportWriter
from cloudless.coordinator.agents.secrets import WANTED_MAX, OpenSealed, answer_wanted
from cloudless.coordinator.agents.usage import UsageDesk
from cloudless.coordinator.state.commit import Committer
from cloudless.coordinator.state.replica import Replica
from cloudless.core import keys
from cloudless.core.heartbeat_period import heartbeat_period_s
from cloudless.core.identity.enrolled import list_coordinators
from cloudless.core.identity.names import IdentityKind
from cloudless.core.keys import Kind
from cloudless.core.model import NodeInfo, NodeSpec, TaskDesired, TaskObserved
from cloudless.core.state import Applied
from cloudless.core.state.machine import Transition
from cloudless.core.state.view import feature_level_of
from cloudless.core.versions import has_reached
from cloudless.errors import Conflict, InvalidSpec, Problem, Unavailable
from cloudless.ports import Clock
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.service_map_pb2 import HeldMap

SESSIONS_MAX = 10_000
HELLO_TIMEOUT_S = 5.0
REPORTS_A_MESSAGE_MAX = 1_000
RESTARTING_LEVEL = "0.2"
"""Before this feature level a leader does not wait for a node whose agent restarts."""
CUT_OFF_AFTER_STALE_S = 5.0
BEHIND_LEAST_S = 1.5
"""A copy that is younger is as good as new: no node is given up within that time."""
_COORDINATOR_IDENTITIES = keys.identity(IdentityKind.COORDINATOR.value, "")


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionSettings:
    """`heartbeat_period_s` is told to agents, a longer one in large clusters. `coordinator_id` is ours.

    `admissions_max`: how many agents are being let in at once. Each may wait for the store; beyond that they are sent
    away and come back after a random pause, here or elsewhere, so that a store that is slow after a failover does not
    face all of them.
    """

    coordinator_id: str
    heartbeat_period_s: float = 1.0
    admissions_max: int = 500
    dns_domain: str = "cloudless"


class Sessions:
    """Serves AgentService. `run` watches the state for it, and `maps` is to be run beside it.

    `list_coordinators` returns id → API address of all who belong to the cluster; whoever gives it also calls
    `tell_coordinators` when that changes. Without it agents are told of the living ones. `reach` looks whether agents
    can be connected to (None: nobody does). `open_sealed` opens secrets (None: they are not handed over).
    """

    def __init__(
        self,
        replica: Replica,
        committer: Committer,
        heartbeats: HeartbeatTable,
        clock: Clock,
        settings: SessionSettings,
        list_coordinators: Callable[[], Mapping[str, str]] | None = None,
        on_namesake: OnNamesake = lambda node_id, words: None,
        reach: Reach | None = None,
        open_sealed: OpenSealed | None = None,
        purge_events: PurgeEvents | None = None,
    ) -> None:
        self._replica = replica
        self._committer = committer
        self._heartbeats = heartbeats
        self._clock = clock
        self._settings = settings
        self._list_coordinators = list_coordinators or self._list_living
        self._lists_living = list_coordinators is None
        self._reach = reach or Reach(find_fault=None)
        self._open_sealed = open_sealed
        self._admission = AgentAdmission(
            replica,
            committer,
            heartbeats,
            clock,
            at_once_max=settings.admissions_max,
            period_least_s=settings.heartbeat_period_s,
            require_place=self._require_place,
            on_namesake=on_namesake,
            purge_events=purge_events,
        )
        self._sessions: dict[str, AgentSession] = {}
        self._enrolled: list[objects_pb2.IdentityRecord] | None = None
        self._stopping = ""
        self._cut_off = False
        self.heartbeats_missed_total = 0
        self.usage = UsageDesk()
        self.maps = MapPublisher(replica, clock, settings.dns_domain, open_sealed)

    @property
    def count(self) -> int:
        return len(self._sessions)

    def shed_all(self, reason: str) -> None:
        """Send every agent to another coordinator, now and from now on ("" takes new ones again)."""
        self._stopping = reason
        if reason:
            for session in list(self._sessions.values()):
                session.end(reason)

    async def run(self) -> None:
        """Hand state changes to the sessions; tell agents while this coordinator is stale."""
        stop_listening = self._replica.listen(self._on_applied)
        enrolling = asyncio.create_task(self._admission.run(self._sessions), name="node-facts")
        self.maps.take_coordinators(self._list_coordinators())
        self._tell_enrolled()
        try:
            while True:
                self._tell_service(self._replica.loaded.is_set() and self._replica.staleness_s > CUT_OFF_AFTER_STALE_S)
                await self._clock.sleep(0.5)
        finally:
            stop_listening()
            enrolling.cancel()

    def _tell_service(self, cut_off: bool) -> None:
        """Tell every agent whether this coordinator can serve it, if that has changed."""
        if cut_off == self._cut_off:
            return
        self._cut_off = cut_off
        if cut_off:
            logger.warning("cut off from the store: its {} agents shall use another coordinator", self.count)
        else:
            logger.info("the store is back: {} agents have stayed", self.count)
        for session in self._sessions.values():
            session.service_due = True
            session.wake.set()

    def _on_applied(self, applied: Applied) -> None:
        for transition in applied.transitions:
            if transition.kind is Kind.TASK_DESIRED:
                for record in (transition.before, transition.after):
                    if isinstance(record, TaskDesired) and (session := self._sessions.get(record.node_id)):
                        session.changed[record.id] = None
                        session.wake.set()
            elif transition.kind is Kind.NODE_SPEC:
                self._tell_deleted_volumes(transition)
            elif transition.kind is Kind.CLUSTER:
                self._send_feature_level()
            elif transition.kind is Kind.REGISTRY_LOGIN:
                self._tell_logins()
            elif isinstance(transition.after, NodeInfo):
                self._end_former(transition.after)
            elif transition.kind is Kind.COORDINATOR and self._lists_living:
                self.tell_coordinators()
            elif transition.kind is Kind.IDENTITY and transition.key.startswith(_COORDINATOR_IDENTITIES):
                self._tell_enrolled()

    def _send_feature_level(self) -> None:
        """Send assignments to every agent, even if no task has changed: they carry the feature level."""
        for session in self._sessions.values():
            session.volumes_due = True
            session.wake.set()

    def _tell_deleted_volumes(self, transition: Transition) -> None:
        """Have the node's agent told which volumes it is to delete, if there are more than before."""
        before, after = transition.before, transition.after
        sent = before if isinstance(before, NodeSpec) else NodeSpec()
        parsed = keys.parse(transition.key)
        session = self._sessions.get(parsed.parts[0]) if parsed is not None else None
        if session is None or not isinstance(after, NodeSpec):
            return
        to_purge = set(after.deleted_volumes) - set(sent.deleted_volumes)
        if to_purge or set(after.trashed_volumes) - set(sent.trashed_volumes):
            session.volumes_due = True
            session.wake.set()

    def _end_former(self, info: NodeInfo) -> None:
        """End the session of an agent whose node another one has taken, wherever that was let in."""
        session = self._sessions.get(info.id)
        if session is not None and (session.agent_id, session.life) != (info.agent_id, info.incarnation):
            session.end(f"another agent of node {info.id}, at {info.address}, took its place")

    def tell_coordinators(self) -> None:
        """Send every agent the list of coordinators: it has changed."""
        self.maps.take_coordinators(self._list_coordinators())
        for session in self._sessions.values():
            session.addresses_due = True
            session.wake.set()

    def _tell_logins(self) -> None:
        """Have every agent told the registry logins of its tasks: one has changed."""
        for session in self._sessions.values():
            session.logins_due = True
            session.wake.set()

    def _tell_enrolled(self) -> None:
        """Send every agent the coordinators' identity records: one has changed."""
        self._enrolled = None
        for session in self._sessions.values():
            session.enrolled_due = True
            session.wake.set()

    def ask_usage(self, node_id: str) -> bool:
        """Ask a node's agent what it uses; `usage` gets the answer. False: its primary session is not here."""
        session = self._sessions.get(node_id)
        if session is None or not session.primary:
            return False
        session.usage_due = True
        session.wake.set()
        return True

    # --- one session ---

    async def Session(
        self, requests: AsyncIterator[pb.AgentMessage], context: Any
    ) -> AsyncIterator[pb.CoordinatorMessage]:
        """AgentService.Session."""
        hello = await self._first(requests)
        info = codec.from_message(hello.info, NodeInfo)
        await self._admission.admit(hello, info)
        session = self._open(info, hello.incarnation)
        session.become(hello.role)  # before anything is read: a change of role must not be undone
        self.maps.follow(session, HeldMap())
        writer = ReportWriter(info.id, self._committer, self._replica, self._clock, session.acknowledge)
        reading = asyncio.create_task(self._read(requests, session, writer), name=f"session-read-{info.id}")
        reaching = asyncio.create_task(self._reach.watch(session, info.address), name=f"session-reach-{info.id}")
        try:
            self._heartbeats.hear(info.id, own=True)
            yield self._welcome(session)
            async for message in self._outgoing(session):
                yield message
        finally:
            # An agent that hangs up while we end cancels us at the first await: nothing may be left to do after it.
            session.closed = True
            self.maps.forget(session)
            if self._sessions.get(info.id) is session:
                del self._sessions[info.id]
            reading.cancel()
            reaching.cancel()
            await asyncio.gather(reading, reaching, writer.close(), return_exceptions=True)

    async def _first(self, requests: AsyncIterator[pb.AgentMessage]) -> pb.AgentHello:
        try:
            async with asyncio.timeout(HELLO_TIMEOUT_S):
                message = await anext(requests)
        except (TimeoutError, StopAsyncIteration) as error:
            raise InvalidSpec([Problem("hello", "must be the first message of a session")]) from error
        if message.WhichOneof("body") != "hello":
            raise InvalidSpec([Problem("hello", "must be the first message of a session")])
        return message.hello

    def _require_place(self) -> None:
        self._refuse_if_useless()
        if len(self._sessions) >= SESSIONS_MAX:
            raise Unavailable(f"this coordinator serves {SESSIONS_MAX} agents already", hint="use another coordinator")

    def _refuse_if_useless(self) -> None:
        if why := self._stopping or ("it is cut off from the store" if self._cut_off else ""):
            raise Unavailable(f"this coordinator takes no agents: {why}")

    def _open(self, info: NodeInfo, incarnation: int) -> AgentSession:
        """Register the session; of two for one node the later life of the agent wins."""
        self._refuse_if_useless()
        held = self._sessions.get(info.id)
        if held is not None:
            if held.incarnation > incarnation:
                raise Conflict(f"a newer agent process of node {info.id} has a session here")
            held.end("a newer session of this node took its place")
        session = AgentSession(info, incarnation)
        self._sessions[info.id] = session
        return session

    async def _take_info(self, info: NodeInfo, session: AgentSession) -> None:
        """Write the facts that an agent says have changed. Raises InvalidSpec if they are not its own."""
        check_info(info)
        if (info.id, info.agent_id) != (session.node_id, session.agent_id):
            raise InvalidSpec([Problem("info.id", f"must be {session.node_id}, as in the hello, not {info.id}")])
        if info.restarting and not has_reached(feature_level_of(self._replica.machine), RESTARTING_LEVEL):
            return
        await self._admission.enrol(info)

    async def _read(
        self, requests: AsyncIterator[pb.AgentMessage], session: AgentSession, writer: ReportWriter
    ) -> None:
        try:
            async for message in requests:
                self._heartbeats.hear(session.node_id, own=True)
                self.heartbeats_missed_total += session.hear(self._clock.monotonic_s())
                match message.WhichOneof("body"):
                    case "heartbeat":
                        # Only the newest: an agent that beats and never reads must not fill our memory.
                        session.beat_due = max(session.beat_due, message.heartbeat.sequence)
                        session.wake.set()
                    case "reports":
                        for report in message.reports.reports[:REPORTS_A_MESSAGE_MAX]:
                            _take_report(report, session, writer)
                    case "change_role":
                        await self._replica.wait_for(message.change_role.revision_seen, timeout_s=CATCH_UP_TIMEOUT_S)
                        session.become(message.change_role.role)
                        self.maps.follow(session, message.change_role.held_map)
                    case "map_status":
                        self.maps.take_status(session, message.map_status)
                    case "info":
                        await self._take_info(codec.from_message(message.info, NodeInfo), session)
                    case "usage":
                        self.usage.take(session.node_id, message.usage)
                    case "secrets_wanted":
                        session.secrets_due = list(message.secrets_wanted.secrets[:WANTED_MAX])
                        session.wake.set()
            session.end("the agent closed the session")
        except asyncio.CancelledError:
            raise
        except Exception as error:  # whatever an agent sends ends its own session only
            logger.warning("session of {node} ends: {!r}", error, node=session.node_id)
            session.end(f"this coordinator could not go on: {error}")

    async def _outgoing(self, session: AgentSession) -> AsyncIterator[pb.CoordinatorMessage]:
        while True:
            await session.wake.wait()
            session.wake.clear()
            if session.beat_due or session.service_due or self._period_s() < session.period_told_s:
                sequence = session.beat_due
                session.beat_due = 0
                session.service_due = False
                yield pb.CoordinatorMessage(heartbeat_ack=self._heartbeat_ack(session, sequence))
            if session.acks:
                entries = [pb.ReportsAck.Entry(task_id=task_id, sequence=n) for task_id, n in session.acks.items()]
                session.acks.clear()
                yield pb.CoordinatorMessage(reports_ack=pb.ReportsAck(entries=entries))
            if session.shed_reason:
                yield pb.CoordinatorMessage(shed=pb.Shed(reason=session.shed_reason))
                return
            if session.addresses_due:
                session.addresses_due = False
                told = pb.CoordinatorList(addresses=self._addresses(), coordinators=self._known())
                yield pb.CoordinatorMessage(coordinators=told)
            if session.enrolled_due:
                session.enrolled_due = False
                yield pb.CoordinatorMessage(enrolled=self._list_enrolled())
            if session.usage_due:
                session.usage_due = False
                yield pb.CoordinatorMessage(usage_asked=pb.UsageAsked())
            while session.secrets_due:
                ref = session.secrets_due.pop()
                value = answer_wanted(self._replica, session.node_id, self._open_sealed, ref)
                yield pb.CoordinatorMessage(secret=value)
            # Before the assignments: a task that needs one may be among them, or come while these are on their way.
            while logins := build_registries(self._replica.machine, session, self._open_sealed):
                yield pb.CoordinatorMessage(registries=logins)
            for message in self._build_map_and_assignments(session):
                yield message

    # --- messages ---

    def _build_map_and_assignments(self, session: AgentSession) -> list[pb.CoordinatorMessage]:
        """Return what is due of both. Made without awaiting: the assignments are not newer than the map before them."""
        messages = self.maps.build_messages(session)
        due = session.primary and (session.complete_due or session.changed or session.volumes_due)
        if not self.maps.holds_up(session) and due:
            messages.append(pb.CoordinatorMessage(assignments=build_assignments(self._replica.machine, session)))
        return messages

    def _period_s(self) -> float:
        return heartbeat_period_s(len(self._replica.machine.nodes), self._settings.heartbeat_period_s)

    def _heartbeat_ack(self, session: AgentSession, sequence: int) -> pb.HeartbeatAck:
        """Return the answer to a heartbeat, or word without one: whether we can serve, and a new period for it."""
        ack = pb.HeartbeatAck(sequence=sequence, cut_off=self._cut_off, unreached=session.unreached)
        node = self._replica.machine.nodes.get(session.node_id)
        if node is not None:
            ack.cordoned = node.spec.cordoned or node.spec.draining
        if node is None or not node.reachable:
            ack.behind_s = float("inf")
        elif self._replica.staleness_s > BEHIND_LEAST_S:
            ack.behind_s = self._replica.staleness_s
        period_s = self._period_s()
        if period_s != session.period_told_s:
            ack.heartbeat_period_s = session.period_told_s = period_s
        return ack

    def _welcome(self, session: AgentSession) -> pb.CoordinatorMessage:
        session.period_told_s = self._period_s()
        cluster = self._replica.machine.cluster
        return pb.CoordinatorMessage(
            welcome=pb.Welcome(
                coordinator_id=self._settings.coordinator_id,
                cluster_id=cluster.id if cluster else "",
                heartbeat_period_s=session.period_told_s,
                coordinator_addresses=self._addresses(),
                coordinators=self._known(),
                enrolled=self._list_enrolled(),
            )
        )

    def _addresses(self) -> list[str]:
        return sorted(
            record.api_address for record in self._replica.machine.coordinators.values() if record.api_address
        )

    def _known(self) -> list[pb.KnownCoordinator]:
        return [pb.KnownCoordinator(id=id, address=address) for id, address in self._list_coordinators().items()]

    def _list_enrolled(self) -> pb.EnrolledCoordinators:
        machine = self._replica.machine
        if self._enrolled is None:  # not for each agent: there may be thousands of identities
            records = list_coordinators(machine.identities)
            self._enrolled = [codec.to_message(record, objects_pb2.IdentityRecord) for record in records]
        return pb.EnrolledCoordinators(revision=machine.revision, records=self._enrolled)

    def _list_living(self) -> dict[str, str]:
        return {record.id: record.api_address for record in self._replica.machine.coordinators.values()}


def _take_report(report: objects_pb2.TaskObserved, session: AgentSession, writer: ReportWriter) -> None:
    observed = codec.from_message(report, TaskObserved)
    if observed.node_id != session.node_id:
        raise InvalidSpec([Problem("reports.node_id", f"must be {session.node_id}, not {observed.node_id}")])
    writer.take(observed)
