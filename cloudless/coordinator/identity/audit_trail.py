"""Copy audit events to a part of etcd that no coordinator keeps in memory, and read them from there.

The copy is separate from the change that an event describes, so it cannot block that change. An event stays in the
cluster state for at least an hour, in which any leader can copy it.
"""

from __future__ import annotations

from collections.abc import Sequence

from loguru import logger

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer, PreconditionFailed
from cloudless.core import keys
from cloudless.core.identity import audit_trail
from cloudless.core.model import AuditEntry, EventRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.errors import CloudlessError, Fenced, LeaseLost
from cloudless.ports import Clock, Store
from cloudless.rpc import codec

COPY_PERIOD_S = 10.0
TRIM_PERIOD_S = 86_400.0
TRIMMED_SHARE = 0.9
"""Trimming leaves free space, because it reads the whole trail."""
PAGE_SIZE = 1000
BATCH_SIZE = 100
WRITE_TIMEOUT_S = 5.0


class AuditTrail:
    """Every coordinator can read the trail. The leader calls `run`."""

    def __init__(self, store: Store, replica: Replica, clock: Clock, quota_bytes: int) -> None:
        self._store = store
        self._replica = replica
        self._clock = clock
        self._limit_bytes = audit_trail.compute_size_limit_bytes(quota_bytes)
        self._copied_ids: set[str] = set()
        self._size_bytes = 0
        self._trim_due_s = 0.0

    async def read_page(self, start_after: str) -> tuple[list[AuditEntry], str]:
        """Return the entries after a key, including those not copied yet, and the key for the next page or ""."""
        view = self._replica.machine
        page = await self._store.read_page(audit_trail.PREFIX, start_after=start_after, limit=PAGE_SIZE)
        last_key = page.kvs[-1].key if page.more else ""
        entries: dict[str, AuditEntry] = {}
        for event in filter(audit_trail.is_audited, view.events.values()):
            key = audit_trail.build_key(event)
            if start_after < key and (not last_key or key <= last_key):
                entries[key] = audit_trail.build_entry(view, event)
        for stored in page.kvs:
            if (entry := _decode_entry(stored.key, stored.value)) is not None:
                entries[stored.key] = entry
        return [entries[key] for key in sorted(entries)], last_key

    async def run(self, term: int, committer: Committer) -> None:
        self._trim_due_s = 0.0  # Another leader may have added entries.
        while True:
            await self._clock.sleep(COPY_PERIOD_S)
            try:
                await self._update(committer)
            except (Fenced, LeaseLost):
                raise
            except CloudlessError as error:
                logger.debug("cannot update the audit trail: {}", error)

    async def _update(self, committer: Committer) -> None:
        events = self._replica.machine.events
        self._copied_ids.intersection_update(events)
        pending = [
            event for event in events.values() if event.id not in self._copied_ids and audit_trail.is_audited(event)
        ]
        await self._trim_if_due(committer)
        for start in range(0, len(pending), BATCH_SIZE):
            await self._copy(committer, pending[start : start + BATCH_SIZE])
            await self._trim_if_due(committer)

    async def _copy(self, committer: Committer, events: Sequence[EventRecord]) -> None:
        view = self._replica.machine
        puts = [PutRecord(audit_trail.build_key(event), audit_trail.build_entry(view, event)) for event in events]
        changes = [Change(puts=(put,), preconditions=(Precondition(put.key, 0),), reason="audit") for put in puts]
        results = await committer.commit_all(changes, timeout_s=WRITE_TIMEOUT_S)
        self._size_bytes += sum(len(put.key) + len(codec.encode_record(put.record)) for put in puts)
        for event, result in zip(events, results, strict=True):
            if isinstance(result, CloudlessError) and not isinstance(result, PreconditionFailed):
                raise result
            self._copied_ids.add(event.id)

    async def _trim_if_due(self, committer: Committer) -> None:
        if self._size_bytes <= self._limit_bytes and self._clock.monotonic_s() < self._trim_due_s:
            return
        sizes_bytes = await self._measure_entries()
        target_bytes = int(self._limit_bytes * TRIMMED_SHARE)
        discarded = audit_trail.select_discarded(sizes_bytes, target_bytes, self._clock.wall_ms())
        for start in range(0, len(discarded), BATCH_SIZE):
            change = Change(deletes=tuple(discarded[start : start + BATCH_SIZE]), reason="delete old audit events")
            await committer.commit(change, timeout_s=WRITE_TIMEOUT_S)
        self._size_bytes = sum(sizes_bytes.values()) - sum(sizes_bytes[key] for key in discarded)
        self._trim_due_s = self._clock.monotonic_s() + TRIM_PERIOD_S

    async def _measure_entries(self) -> dict[str, int]:
        sizes_bytes: dict[str, int] = {}
        while True:
            start_after = next(reversed(sizes_bytes), "")
            page = await self._store.read_page(audit_trail.PREFIX, start_after=start_after, limit=PAGE_SIZE)
            sizes_bytes.update({stored.key: len(stored.key) + len(stored.value) for stored in page.kvs})
            if not page.more:
                return sizes_bytes


def _decode_entry(key: str, value: bytes) -> AuditEntry | None:
    parsed = keys.parse(key)
    try:
        record = codec.decode_record(parsed, value) if parsed is not None else None
    except codec.Malformed as error:
        logger.warning("cannot read the audit entry {}: {}", key, error)
        return None
    return record if isinstance(record, AuditEntry) else None
