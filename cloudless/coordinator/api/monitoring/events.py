"""EventService handlers that list events and stream state changes.

A watch delivers every change from a given revision onward, as complete revisions in order. It first replays the
coordinator's in-memory history and then streams new changes. Each watch has a bounded queue. A client that reads too
slowly receives an error and can resume from the last revision that it received.
"""

from __future__ import annotations

import asyncio
import re
from collections import deque
from collections.abc import AsyncIterator, Collection
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess, deadline_s
from cloudless.coordinator.identity.audit_trail import AuditTrail
from cloudless.coordinator.identity.caller import allowed_namespaces, is_viewer, manages_identities
from cloudless.core.identity import audit_trail
from cloudless.core.keys import Kind
from cloudless.core.manifest import redact_record
from cloudless.core.model import EventRecord
from cloudless.core.state import Applied, Transition, View
from cloudless.errors import Denied, FieldViolation, HistoryUnavailable, InvalidSpec, TooLarge
from cloudless.rpc import codec
from cloudless.rpc.v1 import event_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.common_pb2 import ReadOptions

EVENTS_SHOWN = 100
EVENTS_SHOWN_MAX = 1000
QUEUE_LENGTH_MAX = 10_000
KEEPALIVE_S = 5.0
KEEPALIVE_MIN_S, KEEPALIVE_MAX_S = 0.2, 60.0
CATCH_UP_TIMEOUT_S = 5.0
_PAGE_TOKEN = re.compile(r"[^/]{0,200}")


class EventHandlers:
    """Handle the RPCs of EventService."""

    def __init__(self, access: StateAccess) -> None:
        self._access = access

    async def ListEvents(self, request: pb.ListEventsRequest, context: Any) -> pb.ListEventsResponse:
        if not 0 <= request.limit <= EVENTS_SHOWN_MAX:
            raise InvalidSpec([FieldViolation("limit", f"must be from 0 to {EVENTS_SHOWN_MAX}")])
        view = await self._access.read_view(request.read, context)
        matching = [event for event in view.events.values() if request.subject in ("", event.subject)]
        if namespaces := allowed_namespaces():
            matching = _select_by_namespace(view, matching, namespaces)
        if request.namespace:
            matching = _select_by_namespace(view, matching, [request.namespace])
        matching.sort(key=lambda event: event.id)
        latest = matching[-(request.limit or EVENTS_SHOWN) :]
        return pb.ListEventsResponse(
            header=self._access.header(), events=[codec.to_message(event, objects_pb2.EventRecord) for event in latest]
        )

    async def Watch(self, request: pb.WatchRequest, context: Any) -> AsyncIterator[pb.WatchResponse]:
        kinds = _parse_kinds(request)
        if request.from_revision < 0:
            raise InvalidSpec([FieldViolation("from_revision", "must not be negative")])
        keepalive_s = _parse_keepalive_interval(request)
        replica = self._access.replica
        await replica.loaded.wait()
        # The client may have switched from a coordinator that was further ahead. Do not resend its changes.
        await replica.wait_for(request.from_revision - 1, timeout_s=min(CATCH_UP_TIMEOUT_S, deadline_s(context)))
        queue, resets = _WatchQueue(), self._access.replica.resets_total
        history, delivered = self._get_history(request.from_revision), self._access.view.revision
        stop_listening = replica.listen(queue.put)
        try:
            for applied in history:
                response = self._build_response(applied, kinds)
                if response.changes:
                    yield response
            yield pb.WatchResponse(header=self._access.header(delivered), revision=delivered)
            while True:
                batch = await queue.get(keepalive_s)
                if self._access.replica.resets_total != resets:  # a reload yields only a diff, not each change
                    raise HistoryUnavailable(
                        "the state was reloaded",
                        hint="list the objects again and restart the watch from the returned revision",
                    )
                if batch is None:
                    yield pb.WatchResponse(header=self._access.header(), revision=delivered)
                    continue
                if batch.revision < delivered:
                    raise HistoryUnavailable(
                        "the store was restored",
                        hint="list the objects again and restart the watch from the returned revision",
                    )
                response = self._build_response(batch, kinds)
                delivered = batch.revision
                if response.changes:
                    yield response
        finally:
            stop_listening()

    def _get_history(self, from_revision: int) -> list[Applied]:
        if from_revision == 0:
            return []
        history = self._access.replica.find_history(from_revision)
        if history is None:
            raise HistoryUnavailable(
                f"the changes since store revision {from_revision} are no longer available",
                hint="list the objects again and restart the watch from the returned revision",
            )
        return history

    def _build_response(self, applied: Applied, kinds: frozenset[Kind]) -> pb.WatchResponse:
        if Kind.IDENTITY in kinds and not manages_identities():
            kinds -= {Kind.IDENTITY}
        redact = is_viewer()
        changes = [_to_change(t, redact=redact) for t in applied.transitions if t.kind in kinds]
        return pb.WatchResponse(
            header=self._access.header(applied.revision), changes=changes, revision=applied.revision
        )


class AuditTrailHandler:
    def __init__(self, access: StateAccess, trail: AuditTrail) -> None:
        self._access = access
        self._trail = trail

    async def ListAuditEvents(self, request: pb.ListAuditEventsRequest, context: Any) -> pb.ListAuditEventsResponse:
        if not _PAGE_TOKEN.fullmatch(request.page_token):
            raise InvalidSpec([FieldViolation("page_token", "must be the `next_token` of the previous page")])
        await self._access.read_view(ReadOptions(), context)
        start_after = audit_trail.build_time_key(request.since_ms)
        if request.page_token:
            start_after = f"{audit_trail.PREFIX}{request.page_token}/~"
        entries, last_key = await self._trail.read_page(start_after)
        bound = allowed_namespaces()
        events = [
            codec.to_message(entry.event, objects_pb2.EventRecord)
            for entry in entries
            if request.subject in ("", entry.event.subject) and request.namespace in ("", entry.namespace)
            if not bound or entry.namespace in bound
        ]
        # The rest of the key names an actor, whom a bound user may not see.
        last_id = last_key.removeprefix(audit_trail.PREFIX).partition("/")[0]
        return pb.ListAuditEventsResponse(header=self._access.header(), events=events, next_token=last_id)


class _WatchQueue:
    """A bounded queue of the state changes that are waiting to be sent to one watcher."""

    def __init__(self) -> None:
        self._items: deque[Applied] = deque()
        self._length = 0
        self._overflowed = False
        self._arrived = asyncio.Event()

    def put(self, applied: Applied) -> None:
        if not applied.transitions or self._overflowed:
            return
        self._length += len(applied.transitions)
        self._overflowed = self._length > QUEUE_LENGTH_MAX
        if self._overflowed:
            self._items.clear()
        else:
            self._items.append(applied)
        self._arrived.set()

    async def get(self, timeout_s: float) -> Applied | None:
        """Return the next batch of cluster state changes, or None if no batch arrives within `timeout_s`.

        Raises TooLarge if the queue has overflowed because the client reads too slowly.
        """
        if not self._items and not self._overflowed:
            self._arrived.clear()
            try:
                async with asyncio.timeout(timeout_s):
                    await self._arrived.wait()
            except TimeoutError:
                return None
        if self._overflowed:
            raise TooLarge(
                f"the watch has fallen behind: more than {QUEUE_LENGTH_MAX} changes are waiting to be read",
                hint="resume the watch from the last revision that you received, and read the changes faster "
                "in your client",
            )
        applied = self._items.popleft()
        self._length -= len(applied.transitions)
        return applied


def _select_by_namespace(view: View, events: list[EventRecord], namespaces: Collection[str]) -> list[EventRecord]:
    """Return the events of namespaces. An issued certificate belongs to the namespace that routes its host."""
    records = (workload.record for ref, workload in view.workloads.items() if ref[0] in namespaces)
    routes = (route for record in records for route in record.spec.service.routes)
    certificates = {f"certificate/{host}" for route in routes for host in route.hosts}
    return [
        event
        for event in events
        if event.subject in certificates or audit_trail.find_namespace(view, event.subject) in namespaces
    ]


def _parse_kinds(request: pb.WatchRequest) -> frozenset[Kind]:
    known = {kind.value: kind for kind in Kind if kind.declaration.is_watchable}
    if len(request.kinds) > len(Kind):
        raise InvalidSpec(
            [
                FieldViolation(
                    "kinds",
                    f"must have at most {len(known)} entries, one for each object kind, but has {len(request.kinds)}",
                )
            ]
        )
    unknown = sorted(set(request.kinds) - known.keys())
    if unknown:
        raise InvalidSpec(
            [
                FieldViolation(
                    "kinds", f"unknown kind {unknown[0][:40]!r}; the valid kinds are {', '.join(sorted(known))}"
                )
            ]
        )
    if Kind.IDENTITY.value in request.kinds and not manages_identities():
        raise Denied(
            "only admins may watch identities", hint="remove `identity` from the `kinds` field of the watch request"
        )
    return frozenset(known[name] for name in request.kinds) or frozenset(known.values()) - {Kind.REQUEST}


def _parse_keepalive_interval(request: pb.WatchRequest) -> float:
    requested_s = float(request.sign_of_life_s)
    if requested_s and not KEEPALIVE_MIN_S <= requested_s <= KEEPALIVE_MAX_S:  # also rejects NaN
        message = f"must be 0, or between {KEEPALIVE_MIN_S:g} and {KEEPALIVE_MAX_S:g} seconds"
        raise InvalidSpec([FieldViolation("sign_of_life_s", message)])
    return requested_s or KEEPALIVE_S


def _to_change(transition: Transition, *, redact: bool) -> pb.Change:
    record = redact_record(transition.after) if redact else transition.after
    return pb.Change(
        key=transition.key,
        kind=transition.kind.value if transition.kind else "",
        revision=transition.mod_revision,
        deleted=transition.after is None,
        record=codec.to_stored(record) if record is not None else None,
    )
