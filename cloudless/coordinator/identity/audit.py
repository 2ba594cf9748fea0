"""Record denied requests as rate-limited audit events.

A successful change writes its event in its own transaction (`Access.event`). A denied request has no transaction, costs
the caller nothing, and can be repeated indefinitely. To protect the store, identical denials are recorded at most once
a minute and the queue is bounded. Every denial is logged.
"""

from __future__ import annotations

import asyncio
from collections import deque

from loguru import logger

from cloudless.coordinator.state.expiry_leases import RollingLease
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core import keys
from cloudless.core.model import EventRecord, Severity
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.errors import CloudlessError, LeaseLost
from cloudless.ports import Clock, IdGenerator

QUEUE_LENGTH_MAX = 200
DEDUP_ENTRIES_MAX = 1_000
DEDUP_WINDOW_S = 60.0
WRITE_TIMEOUT_S = 5.0
RETRY_PAUSE_S = 0.5
TRIES_MAX = 3
DUPLICATE_AGENT_EVENT = "NodeTaken"
"""The event kind that reports a second agent for the same node."""


class Auditor:
    """Writes audit events for denied requests. Start `run` as a background task."""

    def __init__(self, own_id: str, committer: Committer, lease: RollingLease, clock: Clock, ids: IdGenerator) -> None:
        self._own_id = own_id
        self._committer = committer
        self._lease = lease
        self._clock = clock
        self._ids = ids
        self._queue: deque[EventRecord] = deque()
        self._last_queued_s: dict[tuple[str, str, str], float] = {}
        self._arrived = asyncio.Event()
        self.dropped_total = 0

    def record_denial(self, subject: str, actor: str, method: str, reason: str) -> None:
        """Log that an API call was denied, and queue an audit event without blocking.

        `subject` is the caller's identity or address. `actor` is empty if the caller is unauthenticated.
        """
        logger.warning(
            "access denied to method {} for caller {} (source {}): {}", method, actor or "unknown", subject, reason
        )
        self.queue_event(
            "AccessRefused", subject, f"{method}: {reason}", actor=actor, dedup_key=(actor or subject, method, reason)
        )

    def record_duplicate_agent(self, node_id: str, message: str) -> None:
        """Queue an audit event when a second agent tries to register with the same node ID. This does not block."""
        self.queue_event(DUPLICATE_AGENT_EVENT, f"node/{node_id}", message, dedup_key=(node_id, message, ""))

    def queue_event(
        self, kind: str, subject: str, message: str, *, dedup_key: tuple[str, str, str], actor: str = ""
    ) -> None:
        """Queue an audit event without blocking. The event is dropped if an event with the same deduplication key was
        queued in the last minute.
        """
        now_s = self._clock.monotonic_s()
        last_queued_s = self._last_queued_s.pop(dedup_key, None)
        if last_queued_s is not None and now_s - last_queued_s < DEDUP_WINDOW_S:
            self._last_queued_s[dedup_key] = last_queued_s
            return
        self._last_queued_s[dedup_key] = now_s
        if len(self._last_queued_s) > DEDUP_ENTRIES_MAX:
            del self._last_queued_s[next(iter(self._last_queued_s))]
        if len(self._queue) >= QUEUE_LENGTH_MAX:
            self.dropped_total += 1
            return
        at_ms = self._clock.wall_ms()
        self._queue.append(
            EventRecord(
                id=f"{at_ms:013d}-{self._ids.new()[:8]}",
                at_ms=at_ms,
                kind=kind,
                subject=subject,
                message=message,
                severity=Severity.WARNING,
                source=self._own_id,
                actor=actor,
            )
        )
        self._arrived.set()

    async def run(self) -> None:
        """Write queued audit events to etcd until canceled."""
        while True:
            await self._arrived.wait()
            self._arrived.clear()
            while self._queue:
                await self._write(self._queue.popleft())

    async def _write(self, record: EventRecord) -> None:
        key = keys.event(record.id)
        for _ in range(TRIES_MAX):
            try:
                change = Change(
                    puts=(PutRecord(key, record, await self._lease.current()),),
                    preconditions=(Precondition(key, 0),),
                    reason="audit",
                )
                await self._committer.commit(change, timeout_s=WRITE_TIMEOUT_S)
                return
            except LeaseLost:
                self._lease.invalidate()
            except CloudlessError as error:  # events are best-effort, and the denial is also logged
                logger.debug("cannot write an audit event: {}", error)
                await self._clock.sleep(RETRY_PAUSE_S)
        self.dropped_total += 1
