"""Consistent reads and idempotent writes of the cluster state, shared by all API services.

A read waits until this coordinator's state is as fresh as the caller requires. For a write, a pure function computes
the change from the current state. If an object changes in the meantime, or the state turns out to be stale, the change
is computed again from a newer state. The response is sent once the write is durable and visible on this coordinator.
The caller can then read its own writes on any coordinator by passing the returned revision.
"""

from __future__ import annotations

import asyncio
import bisect
import contextlib
import hashlib
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Generic, TypeVar

from google.protobuf.message import Message
from loguru import logger

from cloudless.coordinator.identity.caller import current_actor, require_allowed
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.commit_tracing import attach_trace_context
from cloudless.coordinator.state.expiry_leases import RecordLeases, RollingLease, select_event_lease
from cloudless.coordinator.state.group_commit import Committed, Committer, PreconditionFailed, with_request
from cloudless.coordinator.state.idempotency_record_buffer import UnrecordedRequests
from cloudless.core import keys
from cloudless.core.model import AutopilotRecord, EventRecord, RequestRecord, SchedulerRecord, Severity
from cloudless.core.name_patterns import REQUEST_ID_PATTERN
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.previews.write_guard import guard_write
from cloudless.core.protection.ci_data_guard import authorize_write
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state import View
from cloudless.core.state.cluster_view import revision_of
from cloudless.errors import (
    CommitUncertain,
    Conflict,
    FieldViolation,
    InvalidSpec,
    LeaseLost,
    NoSpace,
    NotFound,
    Stale,
    Unavailable,
    UserError,
)
from cloudless.observability import tracing
from cloudless.observability.log_fields import bind
from cloudless.ports import Clock, IdGenerator
from cloudless.rpc.v1 import common_pb2 as pb

DEADLINE_S = 10.0
DEADLINE_MAX_S = 60.0
DEADLINE_MARGIN_MIN_S = 0.1
DEADLINE_MARGIN_SHARE = 0.1
"""Share of the deadline that is reserved for sending the response.

Without this margin, the caller would time out first and never receive the error.
"""
BOUNDED_STALENESS_S = 1.0
STALE_READ_HINT = (
    "use `--consistency stale` to read this coordinator's last known state, which also works without a quorum"
)
LOOKUP_TIMEOUT_S = 2.0
SELECTOR_TERMS_MAX = 64
SELECTOR_LENGTH_MAX = 253
PAGE_SIZE = 500
PAGE_SIZE_MAX = 5000

R = TypeVar("R", AutopilotRecord, SchedulerRecord)


@dataclass(frozen=True, slots=True)
class WriteDecision:
    """The change that a write request makes, and the response to store with that change.

    `change` is None if there is nothing to do. `deletes_only` is an equivalent change that consists only of deletions.
    It is used when the store is full and rejects puts. If `deletes_only` is None, `_without_puts` tries to derive it
    from `change`.
    """

    change: Change | None
    answer: dict[str, Any]
    deletes_only: Change | None = None


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The response and store revision of a committed write.

    For a retried request, the values come from the earlier request with the same ID.
    """

    answer: dict[str, Any]
    revision: int


@dataclass(frozen=True, slots=True)
class ClusterSetting(Generic[R]):
    """Description of a cluster-wide settings record.

    `name` appears in messages, `event_kind` is the event that a change emits, and `fields` lists the settable fields.
    `find` returns the stored record or the defaults. `check` returns the validation problems of a record.
    """

    key: str
    name: str
    event_kind: str
    fields: tuple[str, ...]
    find: Callable[[View], R]
    check: Callable[[R], list[FieldViolation]]


class StateAccess:
    """Read and write the cluster state on behalf of API callers."""

    def __init__(
        self,
        own_id: str,
        replica: Replica,
        committer: Committer,
        leases: RecordLeases,
        clock: Clock,
        ids: IdGenerator,
        require_space: Callable[[], None] = lambda: None,
        unrecorded: UnrecordedRequests | None = None,
    ) -> None:
        """The `require_space` callback raises NoSpace while etcd has no space for user writes."""
        self.own_id = own_id
        self.replica = replica
        self.clock = clock
        self.ids = ids
        self._committer = committer
        self._leases = leases
        self._require_space = require_space
        self._unrecorded = unrecorded or UnrecordedRequests(committer, leases, clock)

    @property
    def view(self) -> View:
        return self.replica.machine

    def header(self, revision: int = 0) -> pb.ResponseHeader:
        """Build the common header of an API response.

        If `revision` is 0, the header reports the current revision of the state replica.
        """
        machine, leader = self.replica.machine, self.replica.find_leader()
        queue = machine.candidates()
        staleness_s = self.replica.staleness_s
        return pb.ResponseHeader(
            cluster_id=machine.cluster.id if machine.cluster else "",
            coordinator_id=self.own_id,
            revision=revision or machine.revision,
            staleness_s=staleness_s if staleness_s != float("inf") else -1.0,
            leader_id=leader.record.coordinator_id if leader else "",
            term=queue[0].term if queue else 0,
            feature_level=machine.cluster.feature_level if machine.cluster else "",
        )

    # --- reading ---

    async def read_view(self, read: pb.ReadOptions, context: Any) -> View:
        """Return a snapshot of the cluster state at the consistency level that the client requested.

        Raises Unavailable, Stale or InvalidSpec.
        """
        timeout_s = deadline_s(context)
        expires_at_s = self.clock.monotonic_s() + timeout_s
        if not 0 <= read.max_staleness_s < float("inf"):  # also rejects NaN, which would disable the staleness check
            raise InvalidSpec([FieldViolation("read.max_staleness_s", "must be a non-negative number of seconds")])
        if read.min_revision < 0:
            raise InvalidSpec([FieldViolation("read.min_revision", "must not be negative")])
        match read.consistency:
            case pb.CONSISTENCY_STALE:
                if not self.replica.loaded.is_set():
                    raise Unavailable(
                        "this coordinator has not loaded the cluster state yet", hint="try again in a moment"
                    )
            case pb.CONSISTENCY_BOUNDED:
                if self.replica.staleness_s > (read.max_staleness_s or BOUNDED_STALENESS_S):
                    await self._linearize(timeout_s)
            case _:
                await self._linearize(timeout_s)
        if read.min_revision > self.view.revision:
            await self.replica.wait_for(read.min_revision, timeout_s=max(0.01, expires_at_s - self.clock.monotonic_s()))
        return self.view

    async def _linearize(self, timeout_s: float) -> None:
        """Wait until this coordinator's copy of the cluster state has caught up with etcd, so that reads are
        linearizable.

        Raises Unavailable with a hint that explains how to read without a quorum.
        """
        try:
            await self.replica.linearize(timeout_s=timeout_s)
        except Unavailable as error:
            error.hint = error.hint or STALE_READ_HINT
            raise

    # --- writing ---

    async def write(
        self,
        options: pb.WriteOptions,
        content: bytes,
        decide: Callable[[View], WriteDecision],
        context: Any,
        *,
        allow_low_space: bool = False,
    ) -> WriteResult:
        """Perform an idempotent write to the cluster state. The `decide` callback computes the change, which is
        committed at most once.

        If `allow_low_space` is true, the write is accepted even when the store is low on space.

        `content` is the serialized request without its request ID. Reusing a request ID with different content is
        rejected. A request that changes nothing also consumes its ID, so that a delayed duplicate cannot undo changes
        that other callers made after the response.

        `decide` may be called several times and may raise UserError. Raises the same errors as `Committer.commit`.
        """
        request_id = options.request_id or self.ids.new()
        if not REQUEST_ID_PATTERN.fullmatch(request_id):
            raise InvalidSpec(
                [
                    FieldViolation(
                        "options.request_id",
                        "must be 1 to 128 characters long and contain only letters, digits, '.', '_' and '-'",
                    )
                ]
            )
        bind(request_id=request_id)
        fingerprint = hashlib.blake2b(content, digest_size=16).hexdigest()
        expires_at_s = self.clock.monotonic_s() + deadline_s(context)
        if (done := self._unrecorded.find(request_id, fingerprint)) is not None:
            return _to_replayed_result(done)
        fresh = False
        while True:
            with contextlib.suppress(NoSpace):  # a deletion that frees space is more important than its event
                await self._get_lease(self._leases.events, expires_at_s)
            rejection: UserError | None = None
            decision = WriteDecision(None, {})
            try:
                decision = self._guard(decide(self.view))
            except UserError as error:
                rejection = error
            change = decision.change
            if change is None:  # a rejection or a no-op is only valid if it is based on the latest state
                if not fresh:
                    await self.replica.linearize(timeout_s=self._remaining_s(expires_at_s))
                    fresh = True
                    continue
                if rejection is not None:
                    return await self._replay_or_raise(options, fingerprint, rejection, expires_at_s)
                if not options.request_id:
                    return WriteResult(decision.answer, self.view.revision)
                change = Change(puts=(), preconditions=(), reason="unchanged")  # still consumes the request ID
            elif not allow_low_space:
                self._require_space()
            request = RequestRecord(
                id=request_id, fingerprint=fingerprint, answer=json.dumps(decision.answer), at_ms=self.clock.wall_ms()
            )
            try:
                committed = await self._commit(change, request, expires_at_s)
            except PreconditionFailed as error:
                await self.replica.wait_for(error.revision, timeout_s=self._remaining_s(expires_at_s))
                fresh = False
                continue
            except LeaseLost:
                self._leases.invalidate()
                continue
            except NoSpace:
                deletes_only = _without_puts(decision)
                if deletes_only is None:
                    raise
                done = await self._commit_deletes_only(deletes_only, change, request, expires_at_s)
                if done is None:
                    continue
                committed = done
            await self._wait_until_visible(committed.revision, expires_at_s)
            answer = json.loads(committed.answer) if committed.replayed else decision.answer
            return WriteResult(answer, committed.revision)

    def _guard(self, decision: WriteDecision) -> WriteDecision:
        if decision.change is None:
            return decision
        machine = self.replica.machine
        require_allowed(partial(authorize_write, machine, decision.change))
        return replace(decision, change=guard_write(machine, decision.change, machine.mod_revision))

    async def _commit(self, change: Change, request: RequestRecord, expires_at_s: float) -> Committed:
        lease_id = await self._get_lease(self._leases.requests, expires_at_s)
        with tracing.child("commit", {"cloudless.request_id": request.id}) as span:
            full_change = with_request(attach_trace_context(change, tracing.current_traceparent()), request, lease_id)
            committed = await self._committer.commit(
                full_change, request=request, timeout_s=self._remaining_s(expires_at_s)
            )
            span.set({"cloudless.revision": committed.revision, "cloudless.replayed": committed.replayed})
            return committed

    async def _commit_deletes_only(
        self, deletes_only: Change, full_change: Change, request: RequestRecord, expires_at_s: float
    ) -> Committed | None:
        """Commit only the key deletions in a transaction, and omit its other writes. Return None if the cluster state
        was modified concurrently.

        The request record and the events of `full_change` are written once the store accepts puts again.
        """
        if (done := await self._find_committed_request(request, expires_at_s)) is not None:
            return done
        events = tuple(put for put in full_change.puts if put.key.startswith(keys.EVENTS))
        if not deletes_only.deletes:
            self._unrecorded.add_local(request, self.view.revision, events)
            return Committed(self.view.revision)
        self._unrecorded.add_local(request, 0)
        try:
            revision = (await self._committer.commit(deletes_only, timeout_s=self._remaining_s(expires_at_s))).revision
        except PreconditionFailed as error:
            revision = error.revision
            await self.replica.wait_for(revision, timeout_s=self._remaining_s(expires_at_s))
            if any(self.replica.machine.mod_revision(key) for key in deletes_only.deletes):
                return None  # otherwise our own unacknowledged attempt, or another caller, deleted the keys
        message = (
            "committed the change ({}), but request ID {request_id} will not be saved until etcd accepts writes again"
        )
        logger.warning(message, deletes_only.reason, request_id=request.id)
        self._unrecorded.add_local(request, revision, events)
        return Committed(revision)

    async def _find_committed_request(self, request: RequestRecord, expires_at_s: float) -> Committed | None:
        """Check whether a request with the same ID has already been committed. The lookup is retried if etcd does not
        respond.

        The lookup is idempotent, so retrying is safe.
        """
        while True:
            timeout_s = min(LOOKUP_TIMEOUT_S, self._remaining_s(expires_at_s))
            with contextlib.suppress(CommitUncertain):
                return await self._committer.find_completed_request(
                    request.id, request.fingerprint, timeout_s=timeout_s
                )

    async def _get_lease(self, lease: RollingLease, expires_at_s: float) -> int:
        """Return the ID of this coordinator's etcd lease. Raises Unavailable if etcd does not grant a lease before the
        deadline.

        The timeout is needed because `lease.current` retries for longer than a caller may wait.
        """
        remaining_s = self._remaining_s(expires_at_s)
        if lease.is_fresh():
            return lease.lease_id
        try:
            async with asyncio.timeout(remaining_s):
                return await lease.current()
        except TimeoutError as error:
            raise Unavailable("etcd did not grant a lease in time", hint="try again in a moment") from error

    async def _wait_until_visible(self, revision: int, expires_at_s: float) -> None:
        """Wait briefly until a committed write is visible in the local state replica.

        The write is already durable, so a lagging state replica is not reported as an error.
        """
        try:
            await self.replica.wait_for(revision, timeout_s=min(2.0, self._remaining_s(expires_at_s)))
        except Stale:
            return

    def _remaining_s(self, expires_at_s: float) -> float:
        remaining_s = expires_at_s - self.clock.monotonic_s()
        if remaining_s <= 0:
            raise Unavailable("the request was not completed in time", hint="retry with the same request id")
        return remaining_s

    async def _replay_or_raise(
        self, options: pb.WriteOptions, fingerprint: str, rejection: UserError, expires_at_s: float
    ) -> WriteResult:
        """Return the stored response if an earlier attempt of this request was committed. Otherwise, raise `rejection`.

        A retry is often rejected only because its first attempt deleted the object or changed the object's revision.
        """
        if options.request_id:
            committed = self._unrecorded.find(options.request_id, fingerprint, tried=isinstance(rejection, NotFound))
            committed = committed or await self._committer.find_completed_request(
                options.request_id, fingerprint, timeout_s=min(LOOKUP_TIMEOUT_S, self._remaining_s(expires_at_s))
            )
            if committed is not None:
                return _to_replayed_result(committed)
        raise rejection

    async def change_setting(self, setting: ClusterSetting[R], request: Any, context: Any) -> WriteResult:
        """Update a cluster-wide settings record with the fields that are set in the request.

        The other fields keep their values, unless `request.defaults` resets them to their defaults. Raises InvalidSpec
        and the same errors as `write`.
        """
        updates = {name: getattr(request, name) for name in setting.fields if request.HasField(name)}

        def decide(view: View) -> WriteDecision:
            revision, existing = revision_of(view, setting.key), setting.find(view)
            check_revision(revision, request.options, f"the {setting.name} configuration")
            desired = replace(
                type(existing)() if request.defaults else existing, **updates, updated_at_ms=existing.updated_at_ms
            )
            if problems := setting.check(desired):
                raise InvalidSpec(problems)
            if desired == existing:
                return WriteDecision(None, {})
            desired = replace(desired, updated_at_ms=self.clock.wall_ms())
            changed = ", ".join(
                f"{name}={getattr(desired, name)}"
                for name in setting.fields
                if getattr(desired, name) != getattr(existing, name)
            )
            change = Change(
                puts=(PutRecord(setting.key, desired), self.event(setting.event_kind, "cluster", changed)),
                preconditions=(Precondition(setting.key, revision),),
                reason=f"{setting.name}: {changed}",
            )
            return WriteDecision(change, {})

        # Do not use `serialize_request` here: for compatibility, this fingerprint must include `if_revision`.
        without_id: Message = type(request)()
        without_id.CopyFrom(request)
        without_id.options.request_id = ""  # type: ignore[attr-defined]
        return await self.write(request.options, without_id.SerializeToString(deterministic=True), decide, context)

    def event(self, kind: str, subject: str, message: str, *, actor: str = "") -> PutRecord:
        """Build an event record that is committed in the same transaction as the change it describes."""
        at_ms = self.clock.wall_ms()
        event_id = f"{at_ms:013d}-{self.ids.new()[:8]}"
        record = EventRecord(
            id=event_id,
            at_ms=at_ms,
            kind=kind,
            subject=subject,
            message=message,
            severity=Severity.INFO,
            source=self.own_id,
            actor=actor or current_actor(),
        )
        return PutRecord(keys.event(event_id), record, select_event_lease(record, self._leases.events.lease_id))


def _to_replayed_result(done: Committed) -> WriteResult:
    return WriteResult(json.loads(done.answer), done.revision)


def _without_puts(decision: WriteDecision) -> Change | None:
    """Remove the put operations from a transaction, so that only its deletions remain. etcd accepts deletions even when
    it is full. Return None if the write requires put operations.

    Events can be written later. If there is nothing to change, the record that consumes the request ID can also be
    written later.
    """
    if decision.deletes_only is not None or decision.change is None:
        return decision.deletes_only or Change()
    deletes_only = decision.change.deletes and all(put.key.startswith(keys.EVENTS) for put in decision.change.puts)
    return replace(decision.change, puts=()) if deletes_only else None


def deadline_s(context: Any) -> float:
    """Return the number of seconds that a handler may spend on a call.

    The result is the caller's remaining time minus a margin for sending the response, clamped to fixed limits.
    """
    remaining_s = context.time_remaining() if context is not None else None
    if remaining_s is None:
        return DEADLINE_S
    margin_s = max(DEADLINE_MARGIN_MIN_S, remaining_s * DEADLINE_MARGIN_SHARE)
    return min(max(0.05, remaining_s - margin_s), DEADLINE_MAX_S)


def check_revision(actual: int, options: pb.WriteOptions, subject: str) -> None:
    """Raise Conflict if `if_revision` is set and differs from the object's current revision."""
    if options.if_revision and options.if_revision != actual:
        raise Conflict(
            f"the revision does not match: {subject} is at revision {actual}, not {options.if_revision}",
            hint="read the object again and apply your change to the new revision",
        ).with_reason(ReasonCode.REVISION_MISMATCH.with_subject(subject.removeprefix("the ")))


def not_found(kind: str, name: str) -> NotFound:
    return NotFound(f"{kind} {name} does not exist", hint=f"run `cloudless {kind} list` to see the available names")


def serialize_request(request: Any) -> bytes:
    """Serialize a write request without its `options` field, which holds the request ID."""
    without_options: Message = type(request)()
    without_options.CopyFrom(request)
    without_options.ClearField("options")
    content: bytes = without_options.SerializeToString(deterministic=True)
    return request.DESCRIPTOR.name.encode() + b"\0" + content


def with_puts(change: Change, *puts: PutRecord) -> Change:
    return replace(change, puts=(*change.puts, *puts))


def parse_selector(selector: Mapping[str, str], field: str = "selector") -> dict[str, str]:
    """Validate a label selector and return its terms.

    Raises InvalidSpec if the selector has more or longer labels than any object can have.
    """
    if len(selector) > SELECTOR_TERMS_MAX:  # check the size before copying
        raise InvalidSpec(
            [FieldViolation(field, f"must have at most {SELECTOR_TERMS_MAX} terms, but has {len(selector)}")]
        )
    terms = dict(selector)
    too_long = [name for name, value in sorted(terms.items()) if max(len(name), len(value)) > SELECTOR_LENGTH_MAX]
    if too_long:
        raise InvalidSpec(
            [
                FieldViolation(
                    f"{field}[{name[:40]!r}]",
                    f"the label name and value must each be at most {SELECTOR_LENGTH_MAX} characters long",
                )
                for name in too_long
            ]
        )
    return terms


def paginate(names: list[str], page_token: str, limit: int) -> tuple[list[str], str]:
    """Sort the names and return one page of names with the token for the next page.

    The token is empty on the last page.
    """
    return paginate_sorted(sorted(names), page_token, limit)


def paginate_sorted(names: list[str], page_token: str, limit: int) -> tuple[list[str], str]:
    """Return one page of an already sorted list of names, with the token for the next page."""
    if limit < 0:
        raise InvalidSpec([FieldViolation("limit", "must not be negative")])
    start = bisect.bisect_right(names, page_token)
    end = start + min(limit or PAGE_SIZE, PAGE_SIZE_MAX)
    return names[start:end], names[end - 1] if end < len(names) else ""
