"""Serve the gRPC session streams of agents. A session receives heartbeats and status reports, and sends task
assignments.

::

    admission ──► session ──┬─► heartbeats, usage
                     ▲      └─► reports ──► the store
                     └── assignments ◄───── the state

This module makes no scheduling decisions. Assignments come from the replicated state and carry its revision and the
leader's term, so any coordinator can serve any agent.

A coordinator that is disconnected from the store notifies its agents. They switch to another coordinator if one is
available, and otherwise stay connected. This prevents all agents from reconnecting when all coordinators are slow or
the quorum is lost.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass
from typing import Any

from loguru import logger

from cloudless.coordinator.agents.admission import CATCH_UP_TIMEOUT_S, AgentAdmission, OnDuplicateAgent
from cloudless.coordinator.agents.agent_session import AgentSession
from cloudless.coordinator.agents.assignments import build_assignments
from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.node_info import validate_node_info
from cloudless.coordinator.agents.reachability import ReachabilityProber
from cloudless.coordinator.agents.registry_logins import build_registry_credentials
from cloudless.coordinator.agents.resource_usage import UsageRequests
from cloudless.coordinator.agents.secrets import REQUESTED_SECRETS_MAX, DecryptSecret, resolve_secret_request
from cloudless.coordinator.agents.service_map.publisher import MapPublisher
from cloudless.coordinator.agents.standby_downloads import mark_downloads_due, refresh_downloads
from cloudless.coordinator.agents.task_status_writer import ReportWriter
from cloudless.coordinator.agents.volume_purge_events import PurgeEvents
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core import keys
from cloudless.core.cluster.heartbeat_period import heartbeat_period_s
from cloudless.core.identity.ca_rotation import list_trusted_authorities
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.identity.trusted_coordinators import list_coordinators
from cloudless.core.keys import Kind
from cloudless.core.model import AuthorityPurpose, NodeInfo, NodeSpec, TaskDesired, TaskObserved
from cloudless.core.state import Applied
from cloudless.core.state.state_machine import Transition
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, Unavailable
from cloudless.ports import Clock
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.service_map_pb2 import HeldMap

SESSIONS_MAX = 10_000
HELLO_TIMEOUT_S = 5.0
REPORTS_PER_MESSAGE_MAX = 1_000
CUT_OFF_AFTER_STALE_S = 5.0
REPORTED_LAG_MIN_S = 1.5
"""Staleness of the state replica below which no lag is reported to agents.

No node is declared unreachable within this time.
"""
_COORDINATOR_IDENTITIES = keys.identity(IdentityKind.COORDINATOR.value, "")


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionSettings:
    """Settings for the agent sessions of one coordinator.

    `coordinator_id` is the ID of this coordinator. `heartbeat_period_s` is the minimum heartbeat period that is sent to
    agents; large clusters use a longer period.

    `admissions_max` limits concurrent admissions, each of which may wait for the store. Further agents are rejected and
    retry at any coordinator after a random delay. This protects a store that is slow after a failover.
    """

    coordinator_id: str
    heartbeat_period_s: float = 1.0
    admissions_max: int = 500
    dns_domain: str = "cloudless"


class Sessions:
    """Implements the AgentService gRPC service.

    `run` watches the cluster state for changes, and `maps.run` must run concurrently.

    `list_coordinators` returns the API address of every coordinator in the cluster, keyed by ID. A caller that provides
    it must call `broadcast_coordinators` when the result changes. By default, agents receive only the coordinators that
    are alive.

    `prober` checks whether agents accept connections; None disables the check. `decrypt_secret` decrypts secrets; if it
    is None, secrets are not sent to agents.
    """

    def __init__(
        self,
        replica: Replica,
        committer: Committer,
        heartbeats: HeartbeatTable,
        clock: Clock,
        settings: SessionSettings,
        list_coordinators: Callable[[], Mapping[str, str]] | None = None,
        on_duplicate: OnDuplicateAgent = lambda node_id, message: None,
        prober: ReachabilityProber | None = None,
        decrypt_secret: DecryptSecret | None = None,
        purge_events: PurgeEvents | None = None,
    ) -> None:
        self._replica = replica
        self._committer = committer
        self._heartbeats = heartbeats
        self._clock = clock
        self._settings = settings
        self._list_coordinators = list_coordinators or self._list_live_coordinators
        self._uses_live_coordinators = list_coordinators is None
        self._prober = prober or ReachabilityProber(probe=None)
        self._decrypt_secret = decrypt_secret
        self._admission = AgentAdmission(
            replica,
            committer,
            heartbeats,
            clock,
            max_concurrent=settings.admissions_max,
            min_period_s=settings.heartbeat_period_s,
            require_capacity=self._require_capacity,
            on_duplicate=on_duplicate,
            purge_events=purge_events,
        )
        self._sessions: dict[str, AgentSession] = {}
        self._enrolled: list[objects_pb2.IdentityRecord] | None = None
        self._stopping = ""
        self._cut_off = False
        self.heartbeats_missed_total = 0
        self.usage = UsageRequests()
        self.maps = MapPublisher(replica, clock, settings.dns_domain, decrypt_secret)

    @property
    def count(self) -> int:
        return len(self._sessions)

    def shed_all(self, reason: str) -> None:
        """Redirect all agents to other coordinators. This also applies to agents that connect later.

        An empty `reason` makes this coordinator accept sessions again.
        """
        self._stopping = reason
        if reason:
            for session in list(self._sessions.values()):
                session.end(reason)

    async def run(self) -> None:
        """Forward cluster state changes to the connected agents. Also notify the agents while this coordinator's copy
        of the state is stale.
        """
        stop_listening = self._replica.listen(self._on_applied)
        enrolling = asyncio.create_task(self._admission.run(self._is_primary), name="node-facts")
        self.maps.set_coordinators(self._list_coordinators())
        self._broadcast_identities()
        try:
            while True:
                self._broadcast_store_status(
                    self._replica.loaded.is_set() and self._replica.staleness_s > CUT_OFF_AFTER_STALE_S
                )
                await self._clock.sleep(0.5)
        finally:
            stop_listening()
            enrolling.cancel()

    def _broadcast_store_status(self, cut_off: bool) -> None:
        """Notify all agents when this coordinator loses or regains its connection to etcd."""
        if cut_off == self._cut_off:
            return
        self._cut_off = cut_off
        if cut_off:
            logger.warning(
                "lost the connection to the cluster store; asking {} agents to use another coordinator", self.count
            )
        else:
            logger.info("reconnected to the cluster store; {} agents are still connected", self.count)
        for session in self._sessions.values():
            session.status_due = True
            session.wake.set()

    def _on_applied(self, applied: Applied) -> None:
        mark_downloads_due(self._replica.machine, applied, self._sessions.values())
        for transition in applied.transitions:
            if transition.kind is Kind.TASK_DESIRED:
                for record in (transition.before, transition.after):
                    if isinstance(record, TaskDesired) and (session := self._sessions.get(record.node_id)):
                        session.changed[record.id] = None
                        session.wake.set()
            elif transition.kind is Kind.NODE_SPEC:
                self._notify_deleted_volumes(transition)
            elif transition.kind is Kind.NODE_STATUS:
                self._confirm_fenced_tasks(transition)
            elif transition.kind is Kind.CLUSTER:
                self._send_feature_level()
            elif transition.kind is Kind.REGISTRY_LOGIN:
                self._broadcast_logins()
            elif isinstance(transition.after, NodeInfo):
                self._close_replaced_session(transition.after)
            elif transition.kind is Kind.COORDINATOR and self._uses_live_coordinators:
                self.broadcast_coordinators()
            elif transition.key.startswith((_COORDINATOR_IDENTITIES, keys.AUTHORITIES)):
                self._broadcast_identities()

    def _send_feature_level(self) -> None:
        """Send the current feature level to every agent.

        The assignment of a task depends on the feature level, so all of them are sent again.
        """
        for session in self._sessions.values():
            session.changed |= dict.fromkeys(sorted(self._replica.machine.tasks_on(session.node_id)))
            session.volumes_due = True
            session.wake.set()

    def _notify_deleted_volumes(self, transition: Transition) -> None:
        """Notify an agent when volumes on its node should be deleted or moved to the trash."""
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

    def _confirm_fenced_tasks(self, transition: Transition) -> None:
        """Send assignments after a node's status has changed, because its lease for volume fences depends on them."""
        view, parsed = self._replica.machine, keys.parse(transition.key)
        session = self._sessions.get(parsed.parts[0]) if parsed is not None else None
        if session is not None and any(view.tasks[task_id].desired.fence for task_id in view.tasks_on(session.node_id)):
            session.volumes_due = True
            session.wake.set()

    def _close_replaced_session(self, info: NodeInfo) -> None:
        """Close an agent's session if another agent has registered as the same node. The other agent may be connected
        to any coordinator.
        """
        session = self._sessions.get(info.id)
        if session is not None and (session.agent_id, session.node_incarnation) != (info.agent_id, info.incarnation):
            session.end(
                f"this agent was replaced because another agent (at address {info.address}) registered as "
                f"node {info.id}"
            )

    def broadcast_coordinators(self) -> None:
        """Send the updated list of coordinators to every agent."""
        self.maps.set_coordinators(self._list_coordinators())
        for session in self._sessions.values():
            session.addresses_due = True
            session.wake.set()

    def _broadcast_logins(self) -> None:
        """Notify all agent sessions that registry credentials have changed. Each session resends the credentials if
        necessary.
        """
        for session in self._sessions.values():
            session.logins_due = True
            session.wake.set()

    def _broadcast_identities(self) -> None:
        """Send the coordinators' identity records and the CA pins to every agent."""
        self._enrolled = None
        for session in self._sessions.values():
            session.enrolled_due = True
            session.wake.set()

    def request_usage(self, node_id: str) -> bool:
        """Request resource usage from a node's agent.

        The response is delivered to `usage`. Return False if the node's primary session is not on this coordinator.
        """
        session = self._sessions.get(node_id)
        if session is None or not session.primary:
            return False
        session.usage_due = True
        session.wake.set()
        return True

    def _is_primary(self, node_id: str) -> bool:
        return node_id in self._sessions and self._sessions[node_id].primary

    # --- session lifecycle ---

    async def Session(
        self, requests: AsyncIterator[pb.AgentMessage], context: Any
    ) -> AsyncIterator[pb.CoordinatorMessage]:
        """Handle the bidirectional AgentService.Session stream of one agent."""
        hello = await self._read_hello(requests)
        info = codec.from_message(hello.info, NodeInfo)
        await self._admission.admit(hello, info)
        session = self._open(info, hello.incarnation)
        session.set_role(hello.role)  # set before reading starts, so that a later role change is not overwritten
        self.maps.subscribe(session, HeldMap())
        writer = ReportWriter(info.id, self._committer, self._replica, self._clock, session.acknowledge)
        reader = asyncio.create_task(self._read(requests, session, writer), name=f"session-read-{info.id}")
        probe = asyncio.create_task(self._prober.watch(session, info.address), name=f"session-reach-{info.id}")
        try:
            self._heartbeats.record_heartbeat(info.id, own=True)
            yield self._build_welcome(session)
            async for message in self._outgoing(session):
                yield message
        finally:
            # If the agent disconnects during cleanup, this coroutine is canceled at its first await. All cleanup must
            # therefore happen before that await.
            session.closed = True
            self.maps.unsubscribe(session)
            if self._sessions.get(info.id) is session:
                del self._sessions[info.id]
            reader.cancel()
            probe.cancel()
            await asyncio.gather(reader, probe, writer.close(), return_exceptions=True)

    async def _read_hello(self, requests: AsyncIterator[pb.AgentMessage]) -> pb.AgentHello:
        try:
            async with asyncio.timeout(HELLO_TIMEOUT_S):
                message = await anext(requests)
        except (TimeoutError, StopAsyncIteration) as error:
            raise InvalidSpec([FieldViolation("hello", "must be the first message of a session")]) from error
        if message.WhichOneof("body") != "hello":
            raise InvalidSpec([FieldViolation("hello", "must be the first message of a session")])
        return message.hello

    def _require_capacity(self) -> None:
        self._require_available()
        if len(self._sessions) >= SESSIONS_MAX:
            raise Unavailable(
                f"this coordinator already serves the maximum of {SESSIONS_MAX} agents", hint="use another coordinator"
            )

    def _require_available(self) -> None:
        if reason := self._stopping or ("the connection to the cluster store was lost" if self._cut_off else ""):
            raise Unavailable(f"this coordinator is not accepting agents: {reason}")

    def _open(self, info: NodeInfo, incarnation: int) -> AgentSession:
        """Register a new session for a node.

        If the node already has a session, the session of the newer agent process wins.
        """
        self._require_available()
        existing = self._sessions.get(info.id)
        if existing is not None:
            if existing.incarnation > incarnation:
                raise Conflict(
                    f"cannot open a session for node {info.id}: a newer instance of the agent is already connected"
                )
            existing.end("this session was closed because the same node opened a newer session")
        session = AgentSession(info, incarnation)
        self._sessions[info.id] = session
        return session

    async def _update_node_info(self, info: NodeInfo, session: AgentSession) -> None:
        """Store the updated node information that an agent has sent.

        Raises InvalidSpec if the information is invalid or belongs to another node.
        """
        validate_node_info(info)
        if (info.id, info.agent_id) != (session.node_id, session.agent_id):
            raise InvalidSpec(
                [
                    FieldViolation(
                        "info.id", f"must match the ID in the hello message ({session.node_id}), but is {info.id}"
                    )
                ]
            )
        await self._admission.enroll(info)

    async def _read(
        self, requests: AsyncIterator[pb.AgentMessage], session: AgentSession, writer: ReportWriter
    ) -> None:
        try:
            async for message in requests:
                self._heartbeats.record_heartbeat(session.node_id, own=True)
                self.heartbeats_missed_total += session.record_contact(self._clock.monotonic_s())
                match message.WhichOneof("body"):
                    case "heartbeat":
                        # Keep only the latest heartbeat, so that an agent that never reads cannot exhaust memory.
                        session.heartbeat_due = max(session.heartbeat_due, message.heartbeat.sequence)
                        session.wake.set()
                    case "reports":
                        for report in message.reports.reports[:REPORTS_PER_MESSAGE_MAX]:
                            _handle_report(report, session, writer)
                    case "change_role":
                        await self._replica.wait_for(message.change_role.revision_seen, timeout_s=CATCH_UP_TIMEOUT_S)
                        session.set_role(message.change_role.role)
                        self.maps.subscribe(session, message.change_role.held_map)
                    case "map_status":
                        self.maps.handle_status(session, message.map_status)
                    case "info":
                        await self._update_node_info(codec.from_message(message.info, NodeInfo), session)
                    case "usage":
                        self.usage.handle_response(session.node_id, message.usage)
                    case "secrets_wanted":
                        session.secrets_due = list(message.secrets_wanted.secrets[:REQUESTED_SECRETS_MAX])
                        session.wake.set()
            session.end("the agent closed the session")
        except asyncio.CancelledError:
            raise
        except Exception as error:  # a bad message must terminate only the session of its sender
            logger.warning("closing the session of node {node} because of an error: {!r}", error, node=session.node_id)
            session.end(f"the coordinator failed to process a message from the agent: {error}")

    async def _outgoing(self, session: AgentSession) -> AsyncIterator[pb.CoordinatorMessage]:
        while True:
            await session.wake.wait()
            session.wake.clear()
            if session.heartbeat_due or session.status_due or self._period_s() < session.sent_period_s:
                sequence = session.heartbeat_due
                session.heartbeat_due = 0
                session.status_due = False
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
                coordinators = pb.CoordinatorList(coordinators=self._list_known_coordinators())
                yield pb.CoordinatorMessage(coordinators=coordinators)
            if session.enrolled_due:
                session.enrolled_due = False
                yield pb.CoordinatorMessage(enrolled=self._list_enrolled())
            if session.usage_due:
                session.usage_due = False
                yield pb.CoordinatorMessage(usage_asked=pb.UsageAsked())
            while session.secrets_due:
                ref = session.secrets_due.pop()
                value = resolve_secret_request(self._replica, session.node_id, self._decrypt_secret, ref)
                yield pb.CoordinatorMessage(secret=value)
            refresh_downloads(self._replica.machine, session)
            # Send registry logins before assignments, because a new task may need them. The loop covers tasks that are
            # assigned while the logins are being sent.
            while logins := build_registry_credentials(self._replica.machine, session, self._decrypt_secret):
                yield pb.CoordinatorMessage(registries=logins)
            for message in self._build_map_and_assignments(session):
                yield message

    # --- messages ---

    def _build_map_and_assignments(self, session: AgentSession) -> list[pb.CoordinatorMessage]:
        """Build the messages that carry an agent's pending service discovery updates and task assignments.

        The method does not await, so the assignments are never newer than the map that precedes them.
        """
        messages = self.maps.build_messages(session)
        due = session.primary and (session.complete_due or session.changed or session.volumes_due)
        if not self.maps.blocks_assignments(session) and due:
            messages.append(pb.CoordinatorMessage(assignments=build_assignments(self._replica.machine, session)))
        return messages

    def _period_s(self) -> float:
        return heartbeat_period_s(len(self._replica.machine.nodes), self._settings.heartbeat_period_s)

    def _heartbeat_ack(self, session: AgentSession, sequence: int) -> pb.HeartbeatAck:
        """Build the response to an agent's heartbeat. It contains this coordinator's status and any change to the
        heartbeat interval.

        The message is also sent without a preceding heartbeat when the status changes or the period becomes shorter.
        """
        ack = pb.HeartbeatAck(sequence=sequence, cut_off=self._cut_off, unreached=session.connect_error)
        ack.wall_ms = self._clock.wall_ms()
        node = self._replica.machine.nodes.get(session.node_id)
        if node is not None:
            ack.cordoned = node.spec.cordoned or node.spec.draining
        if node is None or not node.reachable:
            ack.behind_s = float("inf")
        elif self._replica.staleness_s > REPORTED_LAG_MIN_S:
            ack.behind_s = self._replica.staleness_s
        if node is not None and node.reachable and node.info is not None and node.info.agent_id == session.agent_id:
            ack.reachable_revision, ack.reachable_age_s = node.status_revision, self._replica.staleness_s
        period_s = self._period_s()
        if period_s != session.sent_period_s:
            ack.heartbeat_period_s = session.sent_period_s = period_s
        return ack

    def _build_welcome(self, session: AgentSession) -> pb.CoordinatorMessage:
        session.sent_period_s = self._period_s()
        cluster = self._replica.machine.cluster
        return pb.CoordinatorMessage(
            welcome=pb.Welcome(
                coordinator_id=self._settings.coordinator_id,
                cluster_id=cluster.id if cluster else "",
                heartbeat_period_s=session.sent_period_s,
                coordinators=self._list_known_coordinators(),
                enrolled=self._list_enrolled(),
            )
        )

    def _list_known_coordinators(self) -> list[pb.KnownCoordinator]:
        return [pb.KnownCoordinator(id=id, address=address) for id, address in self._list_coordinators().items()]

    def _list_enrolled(self) -> pb.EnrolledCoordinators:
        machine = self._replica.machine
        if self._enrolled is None:  # cached for all agents, because there may be thousands of identities
            records = list_coordinators(machine.identities)
            self._enrolled = [codec.to_message(record, objects_pb2.IdentityRecord) for record in records]
        authorities = (authority.record for authority in machine.authorities.values())
        pins = [record.pin for record in list_trusted_authorities(authorities, AuthorityPurpose.CLUSTER)]
        return pb.EnrolledCoordinators(revision=machine.revision, records=self._enrolled, ca_pins=pins)

    def _list_live_coordinators(self) -> dict[str, str]:
        return {record.id: record.api_address for record in self._replica.machine.coordinators.values()}


def _handle_report(report: objects_pb2.TaskObserved, session: AgentSession, writer: ReportWriter) -> None:
    observed = codec.from_message(report, TaskObserved)
    if observed.node_id != session.node_id:
        raise InvalidSpec([FieldViolation("reports.node_id", f"must be {session.node_id}, not {observed.node_id}")])
    writer.enqueue(observed)
