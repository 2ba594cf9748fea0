"""Record an event for each notable change to the cluster state.

Only the leader records these events, so each event is written once. An event that occurs during a change of leader may
be lost. If events arrive faster than they can be written, similar events are merged. Events are informational, and no
decision depends on them. Events that discard data must not be lost, so they are committed with their changes instead.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence

from loguru import logger

from cloudless.coordinator.controllers import crash_events
from cloudless.coordinator.controllers.controller import wait_for_event
from cloudless.coordinator.controllers.event_messages import (
    EventMessage,
    adapt_nouns,
    aggregate_events,
    describe_transition,
)
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.expiry_leases import RollingLease
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.model import EventRecord, Severity
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import Applied
from cloudless.errors import CloudlessError, Fenced, LeaseLost
from cloudless.ports import Clock, IdGenerator

QUEUE_LENGTH_MAX = 2_000
BATCH_MAX = 200
EVENTS_PER_CHANGE = 50
"""Number of events per change. Batching helps because each change costs about as much as several events."""


class EventRecorder:
    """Leader controller that writes cluster events to the store."""

    def __init__(self, own_id: str, replica: Replica, leases: RollingLease, clock: Clock, ids: IdGenerator) -> None:
        self._own_id = own_id
        self._replica = replica
        self._leases = leases
        self._crash_leases = leases.with_retention(crash_events.RETENTION_S)
        self._clock = clock
        self._ids = ids
        self._queue: deque[EventMessage] = deque(maxlen=QUEUE_LENGTH_MAX)
        self._wake = asyncio.Event()

    def record(self, message: EventMessage) -> None:
        """Queue an event to be written to etcd. Use this method for events that do not correspond to a change in the
        cluster state.
        """
        self._queue.append(message)
        self._wake.set()

    async def run(self, term: int, committer: Committer) -> None:
        wake, crashes, now_s = self._wake, crash_events.CrashEvents(), self._clock.monotonic_s

        def on_applied(applied: Applied) -> None:
            for transition in applied.transitions:
                self._queue.extend(describe_transition(transition))
                if crashes.observe(transition, self._replica.machine, now_s()):
                    wake.set()
            if self._queue:
                wake.set()

        stop_listening = self._replica.listen(on_applied)
        self._queue.append(("LeaderElected", f"coordinator/{self._own_id}", f"elected for term {term}", Severity.INFO))
        wake.set()
        try:
            while True:
                await wait_for_event(wake, crashes.find_wait_s(now_s()))
                wake.clear()
                self._queue.extend(crashes.take_due(now_s()))
                while self._queue:
                    await self._write(term, committer)
        finally:
            stop_listening()

    async def _write(self, term: int, committer: Committer) -> None:
        if len(self._queue) > BATCH_MAX:
            self._queue = deque(aggregate_events(self._queue, self._replica.machine.tasks), maxlen=QUEUE_LENGTH_MAX)
        batch = [self._queue.popleft() for _ in range(min(BATCH_MAX, len(self._queue)))]
        try:
            puts = [self._to_put(item, term, await self._select_lease(item).current()) for item in batch]
            groups = [puts[first : first + EVENTS_PER_CHANGE] for first in range(0, len(puts), EVENTS_PER_CHANGE)]
            await commit_changes(committer, self._replica, [_to_change(group) for group in groups])
        except LeaseLost:
            self._leases.invalidate()
            self._crash_leases.invalidate()
        except Fenced:
            raise
        # events are informational, so a full or unavailable store must not end the term
        except CloudlessError as error:
            logger.debug("cannot record {} events: {}", len(batch), error)
            await self._clock.sleep(0.5)

    def _select_lease(self, item: EventMessage) -> RollingLease:
        return self._crash_leases if item[0] == crash_events.KIND else self._leases

    def _to_put(self, item: EventMessage, term: int, lease_id: int) -> PutRecord:
        kind, subject, message, severity = item
        at_ms = self._clock.wall_ms()
        record = EventRecord(
            id=f"{at_ms:013d}-{self._ids.new()[:8]}",
            at_ms=at_ms,
            kind=kind,
            subject=subject,
            message=adapt_nouns(self._replica.machine, subject, message),
            severity=severity,
            source=self._own_id,
            term=term,
        )
        return PutRecord(keys.event(record.id), record, lease_id)


def _to_change(puts: Sequence[PutRecord]) -> Change:
    """Build an etcd transaction that writes several events atomically.

    The change requires that the first event does not exist. If it exists, an earlier attempt has already written all of
    the events, and only the response was lost.
    """
    return Change(puts=tuple(puts), preconditions=(Precondition(puts[0].key, 0),), reason=f"{len(puts)} events")
