"""Run a session between the agent and one coordinator. A session is either PRIMARY or WARM (standby).

A session starts as WARM. After the handshake, `session_pool` promotes it if there is no other primary. `run` can be
called only once, and returns the reason why the session ended:

- The stream broke.
- The coordinator sent nothing for several heartbeat periods. TCP can stay connected while a process is frozen.
- The coordinator asked the agent to disconnect.
- The agent rejected a message.

The agent leaves a coordinator that has lost its connection to etcd only if another coordinator is available. If all
coordinators are slow because of overload or a loss of quorum, mass reconnection would make the problem worse.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from typing import Any, ClassVar, Protocol

from loguru import logger

from cloudless.agent.coordinators.addresses import parse_coordinator_list
from cloudless.agent.coordinators.assignments import Cursor, MessageRejected
from cloudless.agent.coordinators.service_map_receiver import MapUpdates
from cloudless.agent.coordinators.session_dependencies import SessionDependencies
from cloudless.agent.coordinators.session_stream import SessionStream, StreamBroken
from cloudless.agent.state.secrets import SecretRef
from cloudless.agent.tasks.report_buffer import Outbox
from cloudless.core.cluster.heartbeat_period import periods_between_heartbeats
from cloudless.core.model import NodeInfo, TaskObserved
from cloudless.errors import BootstrapRefused, NodeIdInUse, Unauthenticated
from cloudless.rpc.codec import to_message
from cloudless.rpc.v1 import agent_pb2, objects_pb2, usage_pb2

PRIMARY = agent_pb2.SESSION_ROLE_PRIMARY
WARM = agent_pb2.SESSION_ROLE_WARM
HEARTBEAT_JITTER = 0.1
_BUSY_S = 0.3


class EndKind(Enum):
    """The reason why a session ended. The value is also used as a metric label."""

    UNREACHABLE = "unreachable"
    BROKEN = "broken"
    SILENT = "silent"
    SHED = "shed"
    REFUSED = "refused"
    FOREIGN = "foreign"
    TAKEN = "taken"
    DUPLICATE = "duplicate"
    REVOKED = "revoked"
    LEFT = "left"


@dataclass(frozen=True, slots=True)
class SessionEnd:
    """Describes how a session ended.

    `late` means that the coordinator is reachable but slow, possibly because many agents are connecting.
    """

    kind: EndKind
    message: str
    late: bool = False


class SessionEnded(Exception):
    """Raised to terminate a coordinator session. `end` describes the reason."""

    def __init__(self, kind: EndKind, message: str, *, late: bool = False) -> None:
        self.end = SessionEnd(kind, message, late)
        super().__init__(message)


class SessionOwner(Protocol):
    """The callbacks through which a session communicates with the session pool."""

    async def on_welcome(self, session: Session, welcome: agent_pb2.Welcome) -> None:
        """Handle the coordinator's welcome message, which completes the session handshake. Raise SessionEnded to reject
        the session.
        """
        ...

    async def on_coordinators(self, coordinators: Mapping[str, str]) -> None:
        """Pass the cluster's current coordinators to the session's owner. `coordinators` maps coordinator IDs to
        addresses.
        """
        ...

    def should_close(self, session: Session) -> bool:
        """Return whether the agent should close a session because the coordinator at the other end is disconnected from
        etcd.
        """
        ...

    def has_other(self, session: Session) -> bool:
        """Return whether the agent has another session with a healthy coordinator. A coordinator is healthy if it is
        connected to etcd.
        """
        ...

    def on_end(self, session: Session, end: SessionEnd) -> None:
        """Notify the session's owner that the session has ended. The stream is already canceled, and no more messages
        will be processed.
        """
        ...


class Session:
    """A session with one coordinator.

    `coordinator_id` is set once the coordinator's welcome message arrives. `connect_timeout_s` is the handshake timeout
    for a coordinator that is reachable but slow.
    """

    def __init__(self, address: str, parts: SessionDependencies, owner: SessionOwner, connect_timeout_s: float) -> None:
        self.address = address
        self.coordinator_id = ""
        self.welcomed = False
        self.cut_off = False
        self.role = WARM
        self._connect_timeout_s = connect_timeout_s
        self._parts = parts
        self._owner = owner
        self.period_s = parts.limits.heartbeat_period_default_s
        self._promoted = asyncio.Event()
        self._cursor = Cursor()
        self._maps = MapUpdates(parts.network) if parts.network is not None else None
        self._silent_periods = 0
        self._handling = False
        self._sent_s = self._received_s = 0.0
        self._heartbeat_times: dict[int, float] = {}
        self._sequence = self._acked_sequence = 0
        self._acked = asyncio.Event()
        self._heartbeat_write: asyncio.Future[None] | None = None
        self._writing = asyncio.Lock()
        self._stream: SessionStream | None = None
        self._sent_info: NodeInfo | None = None
        self._usage_task: asyncio.Task[None] | None = None
        self._usage_due = False
        self._requested_secrets: tuple[SecretRef, ...] = ()
        self._secrets_requested_s = 0.0

    def promote(self) -> None:
        """Make this session the agent's primary session.

        The session notifies the coordinator immediately and then reports the state of the node and all tasks.
        """
        self.role = PRIMARY
        self._sent_info = None  # The previous primary session may have stored different information.
        self._promoted.set()

    def is_sent_info_outdated(self) -> bool:
        return self._sent_info != self._parts.info()

    def resend_node_info(self) -> None:
        self._sent_info = None
        self._parts.reports.changed.set()

    async def run(self) -> SessionEnd:
        """Connect to the coordinator and run the session. Return the reason why the session ended."""
        self._stream = stream = self._parts.dial(self.address)
        end = SessionEnd(EndKind.LEFT, "the agent is shutting down")
        try:
            await self._open_with_timeout()
            await self._serve()
        except SessionEnded as over:
            end = over.end
        except StreamBroken as error:
            end = self._end_of(error)
        finally:
            stream.cancel()
            if self._usage_task is not None:
                self._usage_task.cancel()
            self._owner.on_end(self, end)
            await stream.close()
        return end

    def _end_of(self, broken: StreamBroken) -> SessionEnd:
        if isinstance(broken.refusal, BootstrapRefused):  # a coordinator of another cluster rejects the handshake
            return SessionEnd(EndKind.FOREIGN, broken.refusal.message)
        if isinstance(broken.refusal, Unauthenticated):
            self._parts.start_guard.on_identity_rejected()
        if isinstance(broken.refusal, NodeIdInUse):
            return SessionEnd(EndKind.TAKEN, str(broken.refusal))
        return SessionEnd(EndKind.BROKEN if self.welcomed else EndKind.UNREACHABLE, str(broken))

    # --- session lifecycle ----------------------------------------------------------------------

    def require_enrolled(self) -> None:
        """Raise SessionEnded if the identity of this session's coordinator has been revoked. The agent receives
        revocations from other coordinators.
        """
        try:
            self._parts.gate.check_coordinator(self.coordinator_id)
        except MessageRejected as error:
            self._parts.on_refused(error.kind)
            raise SessionEnded(EndKind.REVOKED, str(error)) from error

    async def _open_with_timeout(self) -> None:
        """Perform the session handshake, and raise SessionEnded if it times out.

        A coordinator that is reachable but slow gets the extended timeout.
        """
        assert self._stream is not None
        limits = self._parts.limits
        opening, probe = asyncio.create_task(self._open()), None
        try:
            await self._wait(opening, limits.knock_after_s)
            if not opening.done():
                probe = asyncio.create_task(self._stream.probe_tcp())
                overloaded = await self._wait(opening, limits.connect_timeout_s - limits.knock_after_s)
                reachable = overloaded or (probe.done() and probe.result())
                waited_s = self._connect_timeout_s if reachable else limits.connect_timeout_s
                await self._wait(opening, waited_s - limits.connect_timeout_s)
                if not opening.done():
                    raise SessionEnded(EndKind.UNREACHABLE, f"no response within {waited_s:g} s", late=reachable)
            opening.result()
        finally:
            tasks = [task for task in (opening, probe) if task is not None]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _wait(self, opening: asyncio.Task[None], seconds: float) -> bool:
        """Wait up to `seconds` for the session handshake. Return True if the timer fired late because this machine is
        overloaded.

        An overloaded machine may not have processed the response either, so the wait is repeated instead of counting as
        a timeout. The wait is still bounded, because the underlying connection attempt eventually times out.
        """
        was_busy = False
        while not opening.done():
            started_s = self._now_s()
            await asyncio.wait({opening}, timeout=seconds)
            if self._now_s() - started_s < 1.1 * seconds + _BUSY_S:
                break
            was_busy = True
        return was_busy

    async def _open(self) -> None:
        """Send the agent's hello message and process the coordinator's welcome message."""
        head = self._parts.gate.head
        self._sent_info = self._parts.info()
        sent_s = self._now_s()
        hello = agent_pb2.AgentHello(
            info=to_message(self._sent_info, objects_pb2.NodeInfo),
            role=WARM,
            term_seen=head.term_seen,
            revision_seen=head.revision_seen,
            cluster_id=head.cluster_id,
            incarnation=head.incarnation,
            moved=self._parts.start_guard.moved,
        )
        await self._write(agent_pb2.AgentMessage(hello=hello))
        message = await self._read()
        if message.WhichOneof("body") == "shed":
            raise SessionEnded(EndKind.SHED, message.shed.reason)
        if message.WhichOneof("body") != "welcome":
            raise SessionEnded(
                EndKind.BROKEN,
                "the session handshake failed: the coordinator's first message was not the expected `welcome` message",
            )
        self._set_period(message.welcome.heartbeat_period_s)
        self.coordinator_id = message.welcome.coordinator_id
        await self._owner.on_welcome(self, message.welcome)
        self._parts.on_heard(sent_s)

    async def _serve(self) -> None:
        """Run the session's loops until one of the loops exits or fails."""
        loops: list[Coroutine[Any, Any, None]] = [self._listen(), self._run_heartbeats(), self._run_reports()]
        if self._maps is not None:
            loops.append(self._maps.run(self._write))
        tasks = [asyncio.create_task(loop) for loop in loops]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _listen(self) -> None:
        while True:
            message = await self._read()
            self.require_enrolled()
            self._silent_periods = 0
            self._received_s = self._now_s()
            sent_s = 0.0
            if message.WhichOneof("body") == "heartbeat_ack":
                ack = message.heartbeat_ack
                self.cut_off = ack.cut_off
                sent_s = max(0.0, self._heartbeat_times.get(ack.sequence, 0.0) - ack.behind_s)
            # Record the contact before handling the message, so that a slow disk cannot extend `stopAfter` deadlines.
            if message.WhichOneof("body") != "shed" and not self.cut_off:
                self._parts.on_heard(sent_s)
            self._handling = True
            try:
                await self._handlers[message.WhichOneof("body")](self, message)
            except MessageRejected as error:
                self._parts.on_refused(error.kind)
                raise SessionEnded(EndKind.REFUSED, str(error)) from error
            self._handling = False

    async def _run_heartbeats(self) -> None:
        """Send periodic heartbeats to the coordinator. The session ends if too many consecutive heartbeats get no
        response.

        The first heartbeat is sent immediately. An unresponsive primary is kept longer if there is no other session.
        Disconnecting would not help, and if the coordinator is overloaded by its agents, their reconnections would keep
        it overloaded.
        """
        close_checks = 0
        while self._silent_periods < self._silence_max():
            self.require_enrolled()
            # Wait for a second check, because the other coordinators may have lost etcd too and not reported it yet.
            close_checks = close_checks + 1 if self._owner.should_close(self) else 0
            if close_checks > 1:
                raise SessionEnded(EndKind.SHED, "the coordinator has lost its connection to etcd")
            # Do not count periods in which the agent's own reader is blocked, for example by a slow disk.
            self._silent_periods += not self._handling
            self.send_heartbeat()
            await self._wait_for_next_heartbeat()
        raise SessionEnded(EndKind.SILENT, f"no response for {self._silent_periods * self.period_s:g} s", late=True)

    def send_heartbeat(self) -> None:
        """Send a heartbeat, which the coordinator acknowledges.

        The heartbeat is skipped if the previous one is still being written, which happens when a frozen coordinator
        stops reading. Missed periods are still counted.
        """
        if self._heartbeat_write is None or self._heartbeat_write.done():
            self._sequence += 1
            self._heartbeat_times[self._sequence] = self._now_s()
            self._heartbeat_times.pop(self._sequence - 2 * self._parts.limits.silent_periods_max, None)
            beat = agent_pb2.AgentMessage(heartbeat=agent_pb2.Heartbeat(sequence=self._sequence))
            self._heartbeat_write = asyncio.ensure_future(self._write(beat))
            # The reader reports write failures. Retrieve the exception here so that asyncio does not log a warning.
            self._heartbeat_write.add_done_callback(lambda done: done.cancelled() or done.exception())

    async def _wait_for_next_heartbeat(self) -> None:
        """Sleep until the next heartbeat is due.

        A heartbeat is due when the agent has not sent, or not received, any message for one period. All messages count,
        so that heartbeats do not compete with the reports of a busy agent. If another session exists, the two sessions
        share the heartbeats. After an unacknowledged heartbeat, the next one is always due one period later.

        Random jitter shortens the period slightly, so that agents that reconnected together do not stay synchronized.
        """
        period_s = self.period_s * self._parts.random.uniform(1.0 - HEARTBEAT_JITTER, 1.0)
        delay_s = period_s
        while delay_s > 0:
            await asyncio.sleep(delay_s)
            has_other = self._owner.has_other(self)
            periods = periods_between_heartbeats(self.period_s, primary=self.role == PRIMARY) if has_other else 1
            due_s = min(self._sent_s, self._received_s) + periods * period_s
            delay_s = 0.0 if self._silent_periods else min(period_s, due_s - self._now_s())

    def _silence_max(self) -> int:
        limits = self._parts.limits
        alone = self.role == PRIMARY and not self._owner.has_other(self)
        return limits.silent_periods_alone_max if alone else limits.silent_periods_max

    async def _run_reports(self) -> None:
        """Wait until this session becomes the agent's primary session, then send task status reports to the
        coordinator.

        The first reports cover all tasks. Later changes are coalesced, and unacknowledged reports are sent again.
        """
        await self._promoted.wait()
        head = self._parts.gate.head
        change = agent_pb2.ChangeRole(role=PRIMARY, term_seen=head.term_seen, revision_seen=head.revision_seen)
        if self._maps is not None:
            change.held_map.CopyFrom(self._maps.describe_local_map())
        await self._write(agent_pb2.AgentMessage(change_role=change))
        limits, book = self._parts.limits, self._parts.reports
        outbox = Outbox(book, limits.report_resend_s)
        all_reports = outbox.take_all(self._now_s())
        for first in range(0, len(all_reports), limits.reports_per_message_max):
            await self._send_reports(all_reports[first : first + limits.reports_per_message_max])
        while True:
            book.changed.clear()
            await self._send_info_if_changed()
            needs_secrets = await self._request_secrets()
            resent = outbox.resent
            due = outbox.take_due(self._now_s(), limits.reports_per_message_max)
            self._parts.on_resent(outbox.resent - resent)
            if due:
                await self._send_reports(due)
                await asyncio.sleep(limits.report_gap_s)
                continue
            try:
                async with asyncio.timeout(limits.report_resend_s / 2 if book.pending_count or needs_secrets else None):
                    await book.changed.wait()
            except TimeoutError:
                continue

    async def _request_secrets(self) -> bool:
        """Request missing task secrets from the coordinator, and return whether any secrets are missing.

        The request is repeated if the coordinator does not respond.
        """
        missing = self._parts.secrets.list_missing() if self._parts.secrets is not None else ()
        now_s = self._now_s()
        if missing and (
            missing != self._requested_secrets
            or now_s - self._secrets_requested_s >= self._parts.limits.report_resend_s
        ):
            self._requested_secrets, self._secrets_requested_s = missing, now_s
            request = agent_pb2.SecretsWanted(secrets=(_from_ref(ref) for ref in missing))
            await self._write(agent_pb2.AgentMessage(secrets_wanted=request))
        return bool(missing)

    async def _send_info_if_changed(self) -> None:
        """Send the node's information to the coordinator if it has changed."""
        info = self._parts.info()
        if info != self._sent_info:
            self._sent_info = info
            await self._write(agent_pb2.AgentMessage(info=to_message(info, objects_pb2.NodeInfo)))

    async def publish_node_info(self) -> None:
        """Send the node's information and wait until the coordinator has stored it.

        The coordinator processes messages in order, so the acknowledgment of a subsequent heartbeat serves as
        confirmation.
        """
        await self._send_info_if_changed()
        if self._heartbeat_write is not None:
            await asyncio.wait({self._heartbeat_write})
        self.send_heartbeat()
        sequence = self._sequence
        while self._acked_sequence < sequence:
            self._acked.clear()
            await self._acked.wait()

    def _set_period(self, period_s: float) -> None:
        if 0 < period_s <= self._parts.limits.heartbeat_period_max_s:
            self.period_s = period_s

    def _now_s(self) -> float:
        return self._parts.clock.monotonic_s()

    # --- messages -------------------------------------------------------------------------------

    async def _on_assignments(self, message: agent_pb2.CoordinatorMessage) -> None:
        if self.role != PRIMARY:
            logger.debug(
                "ignoring task assignments from coordinator {}, which is not this agent's primary coordinator",
                self.address,
            )
            return
        await self._parts.gate.apply(message.assignments, self._cursor, self._parts.runner)
        self._parts.start_guard.release()
        if self._parts.fences is not None:
            self._parts.fences.record_assignments(message.assignments.revision)

    async def _on_map(self, message: agent_pb2.CoordinatorMessage) -> None:
        if self.role == PRIMARY and self._maps is not None:
            self._maps.handle(message)

    async def _on_heartbeat_ack(self, message: agent_pb2.CoordinatorMessage) -> None:
        self._set_period(message.heartbeat_ack.heartbeat_period_s)
        self._parts.on_coordinator_time(message.heartbeat_ack.wall_ms)
        if self.role == PRIMARY and message.heartbeat_ack.HasField("unreached"):
            self._parts.on_reachability(message.heartbeat_ack.unreached)
        if self.role == PRIMARY and message.heartbeat_ack.HasField("cordoned"):
            self._parts.on_cordoned(message.heartbeat_ack.cordoned)
        self._acked_sequence = max(self._acked_sequence, message.heartbeat_ack.sequence)
        self._acked.set()
        sent_s = self._heartbeat_times.pop(message.heartbeat_ack.sequence, None)
        if sent_s is not None:
            self._parts.on_round_trip(self._now_s() - sent_s)
            if self._parts.fences is not None and (revision := message.heartbeat_ack.reachable_revision):
                self._parts.fences.record_reachable(sent_s - message.heartbeat_ack.reachable_age_s, revision)

    async def _on_reports_ack(self, message: agent_pb2.CoordinatorMessage) -> None:
        for entry in message.reports_ack.entries:
            self._parts.reports.acknowledge(entry.task_id, entry.sequence)

    async def _on_coordinators(self, message: agent_pb2.CoordinatorMessage) -> None:
        await self._owner.on_coordinators(parse_coordinator_list(message.coordinators))

    async def _on_enrolled(self, message: agent_pb2.CoordinatorMessage) -> None:
        await self._parts.gate.learn_enrolled(message.enrolled)

    async def _on_secret(self, message: agent_pb2.CoordinatorMessage) -> None:
        if self._parts.secrets is not None:
            response = message.secret
            await self._parts.secrets.receive(_to_ref(response.secret), bytes(response.value), response.fault)

    async def _on_registries(self, message: agent_pb2.CoordinatorMessage) -> None:
        if self._parts.logins is not None:
            await self._parts.logins.replace_all(message.registries)

    async def _on_usage_request(self, message: agent_pb2.CoordinatorMessage) -> None:
        # Measure in a separate task, because measuring is slow and must not block the reader.
        self._usage_due = True
        if self._parts.measure is not None and (self._usage_task is None or self._usage_task.done()):
            self._usage_task = asyncio.create_task(self._send_usage(self._parts.measure), name="usage-answer")

    async def _send_usage(self, measure: Callable[[], Awaitable[usage_pb2.NodeUsage]]) -> None:
        with suppress(StreamBroken):  # the reader reports the broken stream
            while self._usage_due:
                usage = await measure()
                self._usage_due = False  # this response covers all requests so far; later requests need a new one
                await self._write(agent_pb2.AgentMessage(usage=usage))

    async def _on_shed(self, message: agent_pb2.CoordinatorMessage) -> None:
        raise SessionEnded(EndKind.SHED, message.shed.reason)

    async def _on_other(self, message: agent_pb2.CoordinatorMessage) -> None:
        """Ignore a duplicate welcome message, or a message whose type was added in a newer cloudless release."""

    _handlers: ClassVar[dict[str | None, Callable[[Session, agent_pb2.CoordinatorMessage], Awaitable[None]]]] = {
        "assignments": _on_assignments,
        "heartbeat_ack": _on_heartbeat_ack,
        "reports_ack": _on_reports_ack,
        "coordinators": _on_coordinators,
        "enrolled": _on_enrolled,
        "shed": _on_shed,
        "secret": _on_secret,
        "registries": _on_registries,
        "map_update": _on_map,
        "map_spread": _on_map,
        "usage_asked": _on_usage_request,
        "welcome": _on_other,
        None: _on_other,
    }

    async def _send_reports(self, reports: list[TaskObserved]) -> None:
        messages = [to_message(report, objects_pb2.TaskObserved) for report in reports]
        await self._write(agent_pb2.AgentMessage(reports=agent_pb2.TaskReports(reports=messages)))

    async def _write(self, message: agent_pb2.AgentMessage) -> None:
        assert self._stream is not None
        self._sent_s = self._now_s()
        async with self._writing:
            await self._stream.write(message)

    async def _read(self) -> agent_pb2.CoordinatorMessage:
        assert self._stream is not None
        return await self._stream.read()


def _from_ref(ref: SecretRef) -> agent_pb2.SecretRef:
    return agent_pb2.SecretRef(**ref._asdict())


def _to_ref(ref: agent_pb2.SecretRef) -> SecretRef:
    return SecretRef(ref.namespace, ref.name, ref.version, ref.version_id, ref.config)
