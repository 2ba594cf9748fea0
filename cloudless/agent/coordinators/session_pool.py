"""Maintain a primary session and a warm standby session with two different coordinators.

Each of the two connection loops dials a coordinator that the other loop is not using, in random order, and redials when
its session ends. If there is no primary, an established session is promoted immediately, so failover takes only as long
as detecting the failure. The old stream is always canceled before a new primary is promoted.

Addresses come from the `addresses` module, which combines the configured seeds with addresses learned from
coordinators. Seed names are resolved only while a loop needs an address, never while both sessions are open.

The following measures prevent a thundering herd. Without them, 1,000 agents never reconnected after all coordinators
had been frozen for 25 s.

- A failed address is retried with exponential backoff and full jitter.
- The backoff is longer while a primary exists, and for a coordinator that is reachable but slow.
- Each attempt to connect to a slow coordinator gets a longer timeout, because abandoned handshakes add to its load.
- In a large cluster, which is inferred from the heartbeat period, an agent that still has one session waits a random
  time before it dials the second. Otherwise all agents of a failed coordinator would dial the others simultaneously.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from loguru import logger

from cloudless.agent.config import AgentLimits
from cloudless.agent.coordinators.addresses import AddressBook, Seeds, parse_coordinator_list
from cloudless.agent.coordinators.assignments import AssignmentGate, MessageRejected
from cloudless.agent.coordinators.connection_failure_log import OutageLog
from cloudless.agent.coordinators.session import EndKind, Session, SessionEnd, SessionEnded
from cloudless.agent.coordinators.session_dependencies import SessionDependencies
from cloudless.agent.coordinators.session_stream import StreamBroken
from cloudless.core.backoff import compute_backoff
from cloudless.core.cluster.seeds.endpoint_order import Endpoint, order_endpoints
from cloudless.rpc.v1 import agent_pb2

SESSION_COUNT = 2


@dataclass(slots=True)
class _RetryState:
    """The retry state of one coordinator address.

    If `fast_retry` is set, the backoff is shortened while the agent has no primary session.
    """

    failures: int = 0
    retry_at_s: float = 0.0
    fast_retry: bool = True


class SessionPool:
    """The agent's sessions with coordinators. `run` maintains the sessions until it is canceled."""

    def __init__(self, seeds: Seeds, parts: SessionDependencies) -> None:
        self.ends: Counter[EndKind] = Counter()
        self.dial_count = 0
        self._parts = parts
        self._book = AddressBook(seeds, parts.gate, parts.clock)
        self._limits: AgentLimits = parts.limits
        self._gate: AssignmentGate = parts.gate
        self._retry_states: dict[str, _RetryState] = {}
        self._outage_log = OutageLog(parts.clock)
        self._open: list[Session] = []
        self._primary: Session | None = None
        self._period_s = self._limits.heartbeat_period_default_s
        self._standby_dial_at_s = 0.0
        self._address_available = asyncio.Event()
        self._seekers = 0
        self._seeking = asyncio.Event()
        self._looked_up = asyncio.Event()

    @property
    def primary(self) -> Session | None:
        return self._primary

    def addresses(self) -> list[str]:
        """Return all known coordinator addresses, both configured and discovered."""
        return [endpoint.address for endpoint in self._book.endpoints(cut_off=self._primary is None)]

    def count_warm(self) -> int:
        return sum(session.welcomed and session is not self._primary for session in self._open)

    def send_heartbeats(self) -> None:
        """Send an immediate heartbeat to every connected coordinator to trigger a response."""
        for session in self._open:
            if session.welcomed:
                session.send_heartbeat()

    async def publish_node_info(self, timeout_s: float) -> bool:
        """Send the node's information to the cluster, and return whether it was stored within `timeout_s`."""
        if self._primary is None:
            return False
        with contextlib.suppress(TimeoutError, StreamBroken):
            async with asyncio.timeout(timeout_s):
                await self._primary.publish_node_info()
                return True
        return False

    async def run(self) -> None:
        async with asyncio.TaskGroup() as slots:
            slots.create_task(self._run_seed_refresh())
            for _ in range(SESSION_COUNT):
                slots.create_task(self._run_connection_loop())

    async def _run_seed_refresh(self) -> None:
        """Periodically resolve the configured coordinator addresses. A lookup runs only while a connection loop needs
        an address.
        """
        while (delay_s := self._book.pause_s()) < math.inf:
            if delay_s > 0:
                await self._parts.clock.sleep(delay_s)
            await self._seeking.wait()
            if await self._book.refresh():
                self._address_available.set()
            self._looked_up.set()
        self._looked_up.set()

    async def _run_connection_loop(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._limits.seeds_first_wait_s):
                self._seeking.set()
                await self._looked_up.wait()
        while True:
            address = await self._next_address()
            session = Session(address, self._parts, self, self._connect_timeout_s(address))
            self._open.append(session)
            self.dial_count += 1
            end = await session.run()
            logger.debug("session to {}: {} ({})", address, end.kind.value, end.message)

    # --- session callbacks ------------------------------------------------------------------------

    async def on_welcome(self, session: Session, welcome: agent_pb2.Welcome) -> None:
        """Accept or reject a new session based on the welcome message that the coordinator sends at the end of the
        handshake. Raise SessionEnded to reject the session.
        """
        try:
            self._gate.check_cluster(welcome.cluster_id)
        except MessageRejected as error:
            self._parts.on_refused(error.kind)
            raise SessionEnded(EndKind.FOREIGN, str(error)) from error
        if self._primary is not None and session.is_sent_info_outdated():
            self._primary.resend_node_info()  # The new session's hello may have overwritten a newer update.
        if any(other.coordinator_id == session.coordinator_id for other in self._open if other.welcomed):
            raise SessionEnded(
                EndKind.DUPLICATE, f"this agent already has a connection to coordinator {session.coordinator_id}"
            )
        self._book.record_owner(session.address, session.coordinator_id)
        session.require_enrolled()
        await self._gate.learn_enrolled(welcome.enrolled)
        session.require_enrolled()
        session.welcomed = True
        self._get_retry_state(session.address).failures = 0
        self._parts.start_guard.clear_conflict()
        await self._gate.join_cluster(welcome.cluster_id or self._gate.head.cluster_id, self._parts.start_guard.place)
        await self.on_coordinators(parse_coordinator_list(welcome))
        self._promote_one()

    async def on_coordinators(self, coordinators: Mapping[str, str]) -> None:
        """Replace the discovered coordinator addresses with the list that a coordinator sent.

        An empty list is ignored.
        """
        if await self._book.update_learned(coordinators):
            self._address_available.set()

    def should_close(self, session: Session) -> bool:
        """Return whether the agent should close a session because the coordinator at the other end is disconnected from
        etcd.

        The session is closed if another session is healthy. It is also closed if it is the standby, all connected
        coordinators have lost etcd, and the remaining coordinators could form a quorum.
        """
        known = len(self._gate.head.coordinators)
        others_have_quorum = all(other.cut_off for other in self._open) and known - len(self._open) > known // 2
        return session.cut_off and (self.has_other(session) or (others_have_quorum and session is not self._primary))

    def has_other(self, session: Session) -> bool:
        return any(other is not session for other in self._serving())

    def _serving(self) -> list[Session]:
        return [session for session in self._open if session.welcomed and not session.cut_off]

    def on_end(self, session: Session, end: SessionEnd) -> None:
        """Remove a closed session from the pool. Apply backoff to the session's address, and promote the standby
        session if needed.
        """
        self._open.remove(session)
        if end.kind is EndKind.LEFT:
            return
        self.ends[end.kind] += 1
        address = self._get_retry_state(session.address)
        address.retry_at_s = self._parts.clock.monotonic_s() + self._backoff_s(address, end)
        address.failures += 1
        if session.welcomed:
            self._period_s = session.period_s
        if session.welcomed or end.late:
            self._standby_dial_at_s = self._parts.clock.monotonic_s() + self._standby_jitter_s()
        address.fast_retry = end.kind in (EndKind.UNREACHABLE, EndKind.BROKEN, EndKind.SILENT) and not end.late
        was_primary = session is self._primary
        if was_primary:
            self._primary = None
            self._shorten_backoff()
            logger.warning("lost the connection to primary coordinator {}: {}", session.coordinator_id, end.message)
        elif end.kind is EndKind.TAKEN:
            if self._primary is None and self._parts.start_guard.block(end.message):
                logger.error(
                    "the coordinator rejected this agent, so no tasks will start on this node: {}", end.message
                )
        elif end.kind is EndKind.FOREIGN:
            logger.warning(
                "ignoring the coordinator at {}: {}; make sure that CLOUDLESS_COORDINATOR_ADDR lists only "
                "coordinators of this cluster",
                session.address,
                end.message,
            )
        elif end.kind in (EndKind.REFUSED, EndKind.SHED, EndKind.REVOKED):
            logger.warning("coordinator at {}: {}", session.address, end.message)
        self._address_available.set()
        self._promote_one()
        if self._primary is None:
            self._outage_log.record_failure(session.address, end.message)
        if was_primary and self._primary is None:
            logger.warning("no coordinator is connected; tasks keep running")

    def _promote_one(self) -> None:
        welcomed, serving = [session for session in self._open if session.welcomed], self._serving()
        if self._primary is None and welcomed:
            self._primary = (serving or welcomed)[0]
            self._primary.promote()
            self._outage_log.reset()
            logger.info("primary coordinator is {} ({})", self._primary.coordinator_id, self._primary.address)

    # --- addresses --------------------------------------------------------------------------------

    async def _next_address(self) -> str:
        """Return the next coordinator address to connect to. Wait until an address is neither in use nor in backoff.

        The address with the best priority is chosen, and ties are broken randomly.
        """
        self._seekers += 1
        self._seeking.set()
        try:
            while True:
                self._address_available.clear()
                used = {session.address for session in self._open}
                endpoints = self._book.endpoints(cut_off=self._primary is None)
                endpoints += self._list_fallbacks(used)
                candidates = [endpoint for endpoint in endpoints if endpoint.address not in used]
                self._prune_retry_states({*used, *(endpoint.address for endpoint in endpoints)})
                now_s = self._parts.clock.monotonic_s()
                earliest_s = self._standby_dial_at_s if used else 0.0
                due_s = {
                    endpoint: max(earliest_s, self._get_retry_state(endpoint.address).retry_at_s)
                    for endpoint in candidates
                }
                ready = [endpoint for endpoint in candidates if due_s[endpoint] <= now_s]
                if ready:
                    return order_endpoints(ready, self._parts.random.random)[0].address
                delays_s = [due_s[endpoint] - now_s for endpoint in candidates]
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(min(delays_s, default=None)):
                        await self._address_available.wait()
        finally:
            self._seekers -= 1
            if not self._seekers:
                self._seeking.clear()

    def _list_fallbacks(self, used: set[str]) -> list[Endpoint]:
        """Return the fallback endpoints if the agent has no coordinator and the other loop is not dialing a fallback.

        A firewall may drop the packets to a fallback, so one loop must remain available for the regular addresses.
        """
        fallbacks = self._book.list_fallbacks() if self._primary is None else []
        return [] if any(endpoint.address in used for endpoint in fallbacks) else fallbacks

    def _get_retry_state(self, address: str) -> _RetryState:
        return self._retry_states.setdefault(address, _RetryState())

    def _shorten_backoff(self) -> None:
        """Shorten the reconnect delays after the agent loses its primary coordinator. Each remaining delay is limited
        to `retry_max_s`.

        The backoff for coordinators that are known to be slow is not shortened.
        """
        latest_s = self._parts.clock.monotonic_s() + self._limits.retry_max_s
        for state in self._retry_states.values():
            if state.retry_at_s > latest_s and state.fast_retry:
                state.retry_at_s = latest_s - self._parts.random.uniform(0, self._limits.retry_max_s)

    def _connect_timeout_s(self, address: str) -> float:
        failures = self._get_retry_state(address).failures + (self._limits.second_failures if self._primary else 0)
        return compute_backoff(failures + 1, self._limits.connect_timeout_s, self._limits.connect_timeout_max_s)

    def _prune_retry_states(self, addresses: set[str]) -> None:
        """Delete the backoff state of coordinator addresses that are no longer in use. Nothing is deleted until the
        state exceeds its size limit.

        A DNS name can resolve to many different addresses during the lifetime of an agent.
        """
        if len(self._retry_states) > self._limits.addresses_kept_max:
            self._retry_states = {
                address: state for address, state in self._retry_states.items() if address in addresses
            }

    def _standby_jitter_s(self) -> float:
        longer_s = max(0.0, self._period_s - self._limits.heartbeat_period_default_s)
        return self._parts.random.uniform(0, self._limits.second_spread * longer_s)

    def _backoff_s(self, address: _RetryState, end: SessionEnd) -> float:
        match end.kind:
            case EndKind.SHED:
                delay_s = self._limits.shed_pause_s
            case EndKind.REFUSED:
                delay_s = self._limits.refused_pause_s
            case EndKind.FOREIGN | EndKind.DUPLICATE | EndKind.REVOKED:
                delay_s = self._limits.foreign_pause_s
            case _:
                first_s = self._limits.retry_first_s
                longest_s = self._limits.retry_late_max_s if end.late else self._limits.retry_max_s
                if self._primary is not None:
                    first_s *= max(1.0, self._period_s / self._limits.heartbeat_period_default_s)
                    longest_s = self._limits.retry_second_max_s
                return self._parts.random.uniform(0, compute_backoff(address.failures + 1, first_s, longest_s))
        return self._parts.random.uniform(delay_s / 2, delay_s)
