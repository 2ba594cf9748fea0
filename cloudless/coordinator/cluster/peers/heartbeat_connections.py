"""Exchange heartbeats between coordinators and detect a failed leader quickly.

Each coordinator dials every other coordinator in the cluster state and sends heartbeats over that link. The heartbeats
also carry the liveness of agents. A link is *lost* if it was up, then broke or timed out, and a reconnect failed.

A coordinator that loses its link to the leader records a suspicion in the store. Once a majority of voters has done so,
the leader's key is deleted immediately, without waiting for its lease to expire (see
`core.cluster.election.decide_suspicion`). A link that was never up raises no suspicion, so that a wrong address cannot
repeatedly depose a healthy leader.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from typing import Any, TypeVar

from loguru import logger

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.service_map.propagation import MapProgress
from cloudless.coordinator.cluster.peers.heartbeat_stream import LinkBroken, PeerDial, PeerStream
from cloudless.coordinator.cluster.peers.problem_exchange import ProblemExchange
from cloudless.coordinator.cluster.peers.raft_progress import ProgressTable
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.idempotency_record_buffer import UnrecordedRequests
from cloudless.core import keys
from cloudless.core.cluster.election import decide_suspicion
from cloudless.core.model import CoordinatorRecord, RequestRecord, Suspicion
from cloudless.core.state import Applied, Candidate
from cloudless.errors import CloudlessError
from cloudless.ports import Clock, Compare, Delete, Put, Relation, Store, Target, Txn
from cloudless.rpc.codec import encode_record, from_message, to_message
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import peer_pb2 as pb

_Beat = TypeVar("_Beat", pb.PeerBeat, pb.PeerBeatAck)
PEERS_MAX = 16
"""Maximum number of peers whose status is tracked, in case callers send arbitrary coordinator IDs."""
UNRECORDED_MAX = 64
"""Maximum number of unrecorded requests per heartbeat.

The newest requests are sent, so each request is sent at least once.
"""


@dataclass(frozen=True, slots=True)
class PeerSettings:
    """Timing settings for the links between coordinators.

    `beat_period_s` is the interval between heartbeats to the leader. Other peers receive a heartbeat every
    `follower_beat_periods` periods, unless there is an urgent update.

    A link counts as broken after `response_timeout_s` without a response. It counts as lost if one reconnect attempt,
    limited to `redial_timeout_s`, also fails.
    """

    beat_period_s: float = 0.25
    follower_beat_periods: int = 4
    response_timeout_s: float = 1.2
    redial_timeout_s: float = 0.4
    redial_delay_s: float = 0.25
    status_max_age_s: float = 2.0
    store_timeout_s: float = 1.5


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """The latest status that a peer coordinator reported, and the time it was received."""

    health_problem: str
    tasks_unplaced: int
    at_s: float
    missing_backup: str = ""


@dataclass(frozen=True, slots=True)
class HeartbeatPayload:
    """Builds and processes the payload of peer heartbeats in both directions.

    The payload includes the liveness of agents and the progress and health of the sender's etcd member.
    """

    own_id: str
    heartbeats: HeartbeatTable
    progress: ProgressTable
    health_problem: Callable[[], str]
    clock: Clock
    max_age_s: float
    count_unplaced: Callable[[], int] = int
    unrecorded: UnrecordedRequests | None = None
    maps: MapProgress | None = None
    missing_backup: Callable[[], str] = str
    problems: ProblemExchange | None = None
    peer_statuses: dict[str, PeerStatus] = field(default_factory=dict)

    def fill(self, beat: _Beat, sequence: int, peer_id: str) -> _Beat:
        """Populate and return the heartbeat message for a peer coordinator."""
        beat.coordinator_id = self.own_id
        beat.sequence = sequence
        beat.ailment = self.health_problem()
        beat.tasks_unplaced = self.count_unplaced()
        beat.missing_backup = self.missing_backup()
        for node_id, age_s in self.heartbeats.take_unsent(peer_id, self.max_age_s).items():
            beat.heard.add(node_id=node_id, age_ms=int(age_s * 1000))
        if (progress := self.progress.build_report()) is not None:
            beat.progress.CopyFrom(progress)
        if self.unrecorded is not None:
            for completed in tuple(self.unrecorded.requests_to_share())[-UNRECORDED_MAX:]:
                request = to_message(completed.request, objects_pb2.RequestRecord)
                beat.unrecorded.add(request=request, revision=completed.revision)
        if self.maps is not None:
            self.maps.add_to_heartbeat(beat, peer_id)
        if self.problems is not None:
            self.problems.add_to_heartbeat(beat)
        return beat

    def process(self, beat: pb.PeerBeat | pb.PeerBeatAck) -> None:
        self.heartbeats.record_peer_contact()
        for agent in beat.heard:
            self.heartbeats.record_heartbeat(
                agent.node_id, age_s=agent.age_ms / 1000, own=False, peer_id=beat.coordinator_id
            )
        self.progress.record(beat.coordinator_id, beat.progress)
        if self.maps is not None:
            self.maps.handle_heartbeat(beat)
        if self.problems is not None:
            self.problems.handle_heartbeat(beat)
        if self.unrecorded is not None:
            for completed in beat.unrecorded:
                self.unrecorded.add_from_peer(from_message(completed.request, RequestRecord), completed.revision)
        if beat.coordinator_id in self.peer_statuses or len(self.peer_statuses) < PEERS_MAX:
            self.peer_statuses[beat.coordinator_id] = PeerStatus(
                beat.ailment, beat.tasks_unplaced, self.clock.monotonic_s(), beat.missing_backup
            )

    def is_urgent(self) -> bool:
        """Return whether the next heartbeat should be sent without waiting for the regular interval.

        This is the case while a caller waits for the service map progress of the peers, or while the peers must learn
        about an unrecorded request before a client retries it with them.
        """
        if self.maps is not None and self.maps.is_awaited:
            return True
        return self.unrecorded is not None and next(self.unrecorded.requests_to_share(), None) is not None

    def recent_statuses(self) -> dict[str, PeerStatus]:
        """Return the status of each peer that has sent a heartbeat recently."""
        since_s = self.clock.monotonic_s() - self.max_age_s
        return {id: status for id, status in self.peer_statuses.items() if status.at_s > since_s}

    def health_problems(self) -> dict[str, str]:
        """Return the health problems of this coordinator and of recently seen peers, keyed by coordinator ID."""
        others = {id: status.health_problem for id, status in self.recent_statuses().items()}
        return {id: problem for id, problem in {**others, self.own_id: self.health_problem()}.items() if problem}


class WrongPeerError(Exception):
    """A different coordinator than expected responded at a peer's address."""


class Link:
    """An outgoing connection to a peer coordinator that reconnects until it is canceled.

    The link is up only while the expected coordinator responds. An address that points to this coordinator or to a
    third one must not make an unavailable peer appear alive.
    """

    def __init__(
        self,
        coordinator_id: str,
        address: str,
        payload: HeartbeatPayload,
        clock: Clock,
        on_change: Callable[[], None],
        settings: PeerSettings,
        dial: PeerDial,
    ) -> None:
        self._coordinator_id = coordinator_id
        self.address = address
        self._payload = payload
        self._clock = clock
        self._on_change = on_change
        self._settings = settings
        self._dial = dial
        self.up = False
        self.lost = False
        self.to_leader = False
        self._was_ever_up = False

    async def run(self) -> None:
        last_mismatch = ""
        while True:
            stream = self._dial(self.address)
            try:
                await self._run_stream(stream)
            except (LinkBroken, TimeoutError) as error:
                logger.debug("link to {}: {!r}", self.address, error)
            except WrongPeerError as error:
                if str(error) != last_mismatch:
                    last_mismatch = str(error)
                    logger.warning(
                        "connected to the wrong coordinator: {}; check CLOUDLESS_ADVERTISE_ADDR on the "
                        "expected coordinator",
                        last_mismatch,
                    )
                # A response from the wrong peer does not show whether the expected peer is alive or lost.
                self._was_ever_up = False
            finally:
                was_up = self.up
                self.up = False
                await stream.close()
            if was_up:
                continue  # redial immediately; the link counts as lost only if that fails
            if not self.lost and self._was_ever_up:
                self.lost = True
                self._on_change()
            await self._clock.sleep(self._settings.redial_delay_s)

    async def _run_stream(self, stream: PeerStream) -> None:
        async with asyncio.timeout(self._settings.redial_timeout_s):
            await self._send_heartbeat(stream, 0)
        self.up = self._was_ever_up = True
        if self.lost:
            self.lost = False
            self._on_change()
        sequence = 0
        while not stream.ended.is_set():
            await self._wait_for_next_heartbeat(stream.ended)
            sequence += 1
            async with asyncio.timeout(self._settings.response_timeout_s):
                await self._send_heartbeat(stream, sequence)

    async def _wait_for_next_heartbeat(self, ended: asyncio.Event) -> None:
        """Wait until the next heartbeat is due. The wait ends early if the stream closes."""
        for _ in range(self._settings.follower_beat_periods):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._settings.beat_period_s):
                    await ended.wait()
            if ended.is_set() or self.to_leader or self._payload.is_urgent():
                return

    async def _send_heartbeat(self, stream: PeerStream, sequence: int) -> None:
        await stream.write(self._payload.fill(pb.PeerBeat(), sequence, self._coordinator_id))
        while True:
            ack = await stream.read()
            if ack.coordinator_id != self._coordinator_id:
                raise WrongPeerError(
                    f"the address {self.address} belongs to coordinator {ack.coordinator_id}, not to coordinator "
                    f"{self._coordinator_id}"
                )
            self._payload.process(ack)
            if ack.sequence >= sequence:
                return


class Peers:
    """Manages a coordinator's links to its peers and reports suspected leader failures.

    `voters` returns the IDs of the voting coordinators.
    """

    def __init__(
        self,
        own_id: str,
        store: Store,
        replica: Replica,
        heartbeats: HeartbeatTable,
        clock: Clock,
        *,
        lease_id: Callable[[], int],
        voters: Callable[[], frozenset[str]],
        progress: ProgressTable | None = None,
        health_problem: Callable[[], str] = str,
        count_unplaced: Callable[[], int] = int,
        dial: PeerDial,
        settings: PeerSettings | None = None,
        on_suspicion: Callable[[Candidate], None] = lambda leader: None,
        unrecorded: UnrecordedRequests | None = None,
        maps: MapProgress | None = None,
        missing_backup: Callable[[], str] = str,
    ) -> None:
        """Set up the tracking of heartbeat connections to the other coordinators.

        `on_suspicion` is called, possibly repeatedly, while the link to the leader is lost.
        """
        self._on_suspicion = on_suspicion
        self._own_id = own_id
        self._store = store
        self._replica = replica
        self._clock = clock
        self._lease_id = lease_id
        self._voters = voters
        self._settings = settings or PeerSettings()
        self._dial = dial
        self.problems = ProblemExchange(own_id, clock)
        self._payload = HeartbeatPayload(
            own_id,
            heartbeats,
            progress or ProgressTable(),
            health_problem,
            clock,
            self._settings.status_max_age_s,
            count_unplaced,
            unrecorded,
            maps,
            missing_backup,
            self.problems,
        )
        self._links: dict[str, tuple[Link, asyncio.Task[None]]] = {}
        self._changed = asyncio.Event()
        self.deposed_total = 0

    def linked(self, coordinator_id: str) -> bool:
        """Return whether the heartbeat connection to a coordinator is established. The result is always True for this
        coordinator's own ID.
        """
        entry = self._links.get(coordinator_id)
        return coordinator_id == self._own_id or (entry is not None and entry[0].up)

    def health_problems(self) -> dict[str, str]:
        """Return the etcd health problem of each affected coordinator, keyed by coordinator ID.

        Each coordinator reports its own problem, even if it cannot be dialed from here.
        """
        return self._payload.health_problems()

    def has_healthy_peer(self) -> bool:
        """Return whether any peer has recently reported a healthy etcd member."""
        return any(not status.health_problem for status in self._payload.recent_statuses().values())

    def tasks_unplaced(self) -> int:
        """Return the number of unschedulable tasks as reported by the leader."""
        return max(
            [
                self._payload.count_unplaced(),
                *(status.tasks_unplaced for status in self._payload.recent_statuses().values()),
            ]
        )

    def missing_backups(self) -> dict[str, str]:
        """Return the names of the backups whose files this coordinator or a peer did not find, by coordinator."""
        reported = {peer_id: status.missing_backup for peer_id, status in self._payload.recent_statuses().items()}
        reported[self._payload.own_id] = self._payload.missing_backup()
        return {coordinator_id: name for coordinator_id, name in reported.items() if name}

    # --- incoming links ---

    async def Link(self, requests: AsyncIterator[pb.PeerBeat], context: Any) -> AsyncIterator[pb.PeerBeatAck]:
        """Handle the PeerService.Link stream by processing and acknowledging each heartbeat."""
        async for beat in requests:
            self._payload.process(beat)
            yield self._payload.fill(pb.PeerBeatAck(), beat.sequence, beat.coordinator_id)

    # --- outgoing links and leader failure detection ---

    async def run(self) -> None:
        """Maintain heartbeat connections to all other coordinators, and handle the loss of the connection to the
        leader.
        """
        stop_listening = self._replica.listen(self._on_applied)
        try:
            await self._replica.loaded.wait()
            while True:
                self._changed.clear()
                self._reconcile_links()
                delay_s = 1.0
                try:
                    await self._act_on_suspicion()
                except CloudlessError as error:
                    logger.debug("cannot update the record that marks the leader as unreachable: {}", error)
                    delay_s = 0.1
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(delay_s):
                        await self._changed.wait()
        finally:
            stop_listening()
            for _, task in self._links.values():
                task.cancel()
            await asyncio.gather(*(task for _, task in self._links.values()), return_exceptions=True)

    def _on_applied(self, applied: Applied) -> None:
        for before, after in ((transition.before, transition.after) for transition in applied.transitions):
            if isinstance(before, CoordinatorRecord) and after is None and before.id != self._own_id:
                logger.warning(
                    "lost contact with coordinator {}: it has stopped, crashed or become unreachable", before.id
                )
        watched = (keys.COORDINATORS, keys.ELECTION, keys.SUSPICIONS)
        if any(transition.key.startswith(watched) for transition in applied.transitions):
            self._changed.set()

    def _reconcile_links(self) -> None:
        """Update the heartbeat connections to match the current list of coordinators. Connect to new or moved
        coordinators, and disconnect from removed coordinators.

        The link to a suspected leader is kept even after the leader's record has been deleted.
        """
        addresses = {
            record.id: record.api_address
            for record in self._replica.machine.coordinators.values()
            if record.id != self._own_id and record.api_address
        }
        leader = self._leader()
        for coordinator_id, (link, task) in list(self._links.items()):
            if task.done():  # indicates a bug, because a link runs until it is canceled
                logger.error(
                    "the link to coordinator {} failed unexpectedly and is being restarted: {!r}",
                    coordinator_id,
                    _get_task_error(task),
                )
                del self._links[coordinator_id]
                continue
            suspected = link.lost and leader is not None and leader.record.coordinator_id == coordinator_id
            if addresses.get(coordinator_id) != link.address and not (suspected and coordinator_id not in addresses):
                task.cancel()
                del self._links[coordinator_id]
        for coordinator_id in sorted(addresses.keys() - self._links.keys()):
            address = addresses[coordinator_id]
            link = Link(
                coordinator_id, address, self._payload, self._clock, self._changed.set, self._settings, self._dial
            )
            self._links[coordinator_id] = (link, asyncio.create_task(link.run(), name=f"link-{coordinator_id}"))
        for coordinator_id, (link, _) in self._links.items():
            link.to_leader = leader is not None and leader.record.coordinator_id == coordinator_id

    def _leader(self) -> Candidate | None:
        queue = self._replica.machine.candidates()
        return queue[0] if queue else None

    async def _act_on_suspicion(self) -> None:
        leader = self._leader()
        entry = self._links.get(leader.record.coordinator_id) if leader else None
        suspicion = decide_suspicion(
            own_id=self._own_id,
            leader=leader,
            link_lost=entry is not None and entry[0].lost,
            suspicions=frozenset(self._replica.machine.suspicions(leader.term)) if leader else frozenset(),
            voters=self._voters(),
            linked=frozenset(voter for voter in self._voters() if self.linked(voter)),
        )
        if leader is None:
            return
        own_key = keys.suspicion(leader.term, self._own_id)
        still_leads = Compare(leader.key, Target.CREATE, Relation.EQUAL, leader.term)
        if suspicion.depose or suspicion.suspect:
            self._on_suspicion(leader)
        if suspicion.depose:
            message = "forcing a new election: a majority of the coordinators cannot reach leader {} (term {term})"
            logger.warning(message, leader.record.coordinator_id, term=leader.term)
            suspecting_ids = sorted(self._replica.machine.suspicions(leader.term))
            deletes = tuple(Delete(keys.suspicion(leader.term, coordinator_id)) for coordinator_id in suspecting_ids)
            self.deposed_total += await self._write(Txn(compares=(still_leads,), then=(Delete(leader.key), *deletes)))
        elif suspicion.suspect and self._lease_id():  # without a lease, the suspicion would outlive this process
            logger.info(
                "lost the connection to leader {} (term {term})", leader.record.coordinator_id, term=leader.term
            )
            record = encode_record(Suspicion(coordinator_id=self._own_id, term=leader.term))
            await self._write(Txn(compares=(still_leads,), then=(Put(own_key, record, self._lease_id()),)))
        elif suspicion.withdraw:
            await self._write(Txn(then=(Delete(own_key),)))

    async def _write(self, txn: Txn) -> bool:
        return (await self._store.txn(txn, timeout_s=self._settings.store_timeout_s)).succeeded


def _get_task_error(task: asyncio.Task[None]) -> BaseException | None:
    return None if task.cancelled() else task.exception()
