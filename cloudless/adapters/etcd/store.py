"""Implement the `Store` interface with etcd's native gRPC API.

This is the hot path. The client connects only to the coordinator's own etcd member. A coordinator whose member is
partitioned must notice that, instead of failing over to another member.

gRPC errors are classified as definitely not applied (Unavailable), possibly applied (CommitUncertain), or a more
specific typed error. Some etcd errors differ only in their text, and this module is the only place that matches that
text.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable
from typing import Any, TypeVar

import grpc
import grpc.aio
from google.protobuf.json_format import MessageToDict

from cloudless.adapters.etcd.admin_client import MemberStatus, parse_status
from cloudless.adapters.etcd.v3 import rpc_pb2 as pb
from cloudless.adapters.etcd.v3.rpc_pb2_grpc import KVStub, LeaseStub, MaintenanceStub, WatchStub
from cloudless.errors import (
    CloudlessError,
    CommitUncertain,
    Compacted,
    CorruptStore,
    InvariantBroken,
    LeaseLost,
    NoSpace,
    TooLarge,
    Unavailable,
)
from cloudless.ports import (
    Credentials,
    CredentialSource,
    Delete,
    Event,
    Get,
    GetResult,
    KeyValue,
    Lease,
    Page,
    Put,
    Relation,
    Target,
    Txn,
    TxnResult,
    WatchBatch,
    WriteResult,
)
from cloudless.rpc.call_cancellation import BidirectionalCall, CallEnded, wait_on_call

T = TypeVar("T")

RECEIVE_BYTES_MAX = 64 << 20
"""The message size limit. It fits a page of 5,000 large values, which gRPC's default limit of 4 MiB would reject."""

_CHANNEL_OPTIONS: tuple[tuple[str, Any], ...] = (
    ("grpc.max_receive_message_length", RECEIVE_BYTES_MAX),
    ("grpc.max_send_message_length", RECEIVE_BYTES_MAX),
    ("grpc.keepalive_time_ms", 10_000),  # etcd rejects pings that are less than 5 s apart
    ("grpc.keepalive_timeout_ms", 3_000),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 200),  # the connect timeout; short because etcd is on the same host
    ("grpc.max_reconnect_backoff_ms", 500),
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
)

_DRAIN_S = 5.0
_STATUS_TIMEOUT_S = 2.0
_DOCTOR_HINT = "run `cloudless cluster doctor` to see how to fix this"

# With this metadata, a watch or request fails immediately instead of hanging if the member has no leader.
_REQUIRE_LEADER = (("hasleader", "true"),)

_RESULTS = {
    Relation.EQUAL: pb.Compare.EQUAL,
    Relation.NOT_EQUAL: pb.Compare.NOT_EQUAL,
    Relation.GREATER: pb.Compare.GREATER,
    Relation.LESS: pb.Compare.LESS,
}


class EtcdStore:
    """A key-value client for a single etcd member.

    `endpoint` is the member's client address as `host:port`. The member's certificate must be valid for that address.
    """

    def __init__(self, endpoint: str, credentials: CredentialSource | None = None) -> None:
        self._endpoint = endpoint
        self._credentials = credentials
        self._active_credentials: Credentials | None = None
        self._closing: set[asyncio.Task[None]] = set()
        self._connect()

    def _connect(self) -> None:
        if self._credentials is None:
            self._channel = grpc.aio.insecure_channel(self._endpoint, options=_CHANNEL_OPTIONS)
        else:
            self._active_credentials = credentials = self._credentials()
            tls = grpc.ssl_channel_credentials(credentials.roots_pem, credentials.key_pem, credentials.chain_pem)
            self._channel = grpc.aio.secure_channel(self._endpoint, tls, options=_CHANNEL_OPTIONS)
        self._kv = KVStub(self._channel)  # type: ignore[no-untyped-call]
        self._lease = LeaseStub(self._channel)  # type: ignore[no-untyped-call]
        self._watch = WatchStub(self._channel)  # type: ignore[no-untyped-call]
        self._maintenance = MaintenanceStub(self._channel)  # type: ignore[no-untyped-call]

    def renew(self) -> None:
        """Reconnect to etcd if the client credentials have changed.

        Calls in progress finish on the old connection. A watch on that connection fails after `_DRAIN_S`, and its owner
        resumes it.
        """
        if self._credentials is None or self._credentials() is self._active_credentials:
            return
        old = self._channel
        self._connect()
        closing = asyncio.create_task(old.close(_DRAIN_S), name="old-etcd-channel")
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)

    async def txn(self, txn: Txn, *, timeout_s: float) -> TxnResult:
        response = await _write(self._kv.Txn(_to_txn(txn), timeout=timeout_s, metadata=_REQUIRE_LEADER))
        return _from_txn(response, response.header.revision)

    async def read_page(
        self, prefix: str, *, start_after: str = "", revision: int = 0, limit: int = 5000, timeout_s: float = 5.0
    ) -> Page:
        request = pb.RangeRequest(
            key=start_after.encode() + b"\0" if start_after else prefix.encode(),
            range_end=prefix_end(prefix),
            limit=limit,
            revision=revision,
        )
        response = await _read(self._kv.Range(request, timeout=timeout_s))
        return Page(
            kvs=tuple(_from_kv(kv) for kv in response.kvs),
            revision=revision or response.header.revision,
            more=response.more,
            cluster_id=response.header.cluster_id,
        )

    async def current_revision(self, *, timeout_s: float) -> int:
        request = pb.RangeRequest(key=b"\0", limit=1, count_only=True)
        response = await _read(self._kv.Range(request, timeout=timeout_s, metadata=_REQUIRE_LEADER))
        revision: int = response.header.revision
        return revision

    async def read_member_status(self) -> MemberStatus:
        """Like `EtcdAdmin.status`, but for polling: a request to the gateway costs more, and etcd logs each one."""
        response = await _read(self._maintenance.Status(pb.StatusRequest(), timeout=_STATUS_TIMEOUT_S))
        return parse_status(MessageToDict(response, preserving_proto_field_name=True))

    def watch(self, prefix: str, *, start_revision: int) -> EtcdWatch:
        return EtcdWatch(self._watch.Watch(metadata=_REQUIRE_LEADER), prefix, start_revision)

    async def snapshot(self) -> AsyncIterator[bytes]:
        """Stream a snapshot of the etcd database in chunks. The snapshot ends with its SHA-256 checksum. Raises
        Unavailable if the stream is interrupted.
        """
        call = self._maintenance.Snapshot(pb.SnapshotRequest())
        try:
            while (response := await wait_on_call(call.read())) is not grpc.aio.EOF:
                yield response.blob
        except (grpc.aio.AioRpcError, CallEnded) as error:
            raise Unavailable(f"the export of the etcd data was interrupted: {_describe_error(error)}") from error
        finally:
            call.cancel()

    async def grant(self, ttl_s: int, *, timeout_s: float) -> Lease:
        response = await _write(self._lease.LeaseGrant(pb.LeaseGrantRequest(TTL=ttl_s), timeout=timeout_s))
        return Lease(response.ID, response.TTL)

    async def keep_alive(self, lease_id: int, *, timeout_s: float) -> int:
        call = BidirectionalCall(self._lease.LeaseKeepAlive(timeout=timeout_s, metadata=_REQUIRE_LEADER))
        try:
            await call.write(pb.LeaseKeepAliveRequest(ID=lease_id))
            response = await call.read()
        except (grpc.aio.AioRpcError, CallEnded) as error:
            raise Unavailable(f"cannot renew etcd lease {lease_id:x}: {_describe_error(error)}") from error
        finally:
            call.cancel()
        if response.TTL <= 0:
            raise LeaseLost(f"lease {lease_id:x} has expired")
        ttl_s: int = response.TTL
        return ttl_s

    async def revoke(self, lease_id: int, *, timeout_s: float) -> None:
        try:
            await _write(self._lease.LeaseRevoke(pb.LeaseRevokeRequest(ID=lease_id), timeout=timeout_s))
        except LeaseLost:
            return

    async def compact(self, revision: int, *, timeout_s: float) -> None:
        with contextlib.suppress(Compacted):
            await _read(self._kv.Compact(pb.CompactionRequest(revision=revision, physical=True), timeout=timeout_s))

    async def close(self) -> None:
        await self._channel.close()


class EtcdWatch:
    """A watch stream that reassembles fragmented responses, so that every batch contains complete revisions."""

    def __init__(self, call: Any, prefix: str, start_revision: int) -> None:
        if start_revision <= 0:
            raise ValueError("`start_revision` must be positive; etcd treats 0 as the current revision")
        self._call = BidirectionalCall(call)
        self._create = pb.WatchRequest(
            create_request=pb.WatchCreateRequest(
                key=prefix.encode(),
                range_end=prefix_end(prefix),
                start_revision=start_revision,
                progress_notify=True,
                fragment=True,
            )
        )
        self._created = False
        self._closed = False
        self._progress_task: asyncio.Task[None] | None = None

    async def __aiter__(self) -> AsyncIterator[WatchBatch]:
        events: list[Event] = []
        try:
            await self._call.write(self._create)
            while True:
                response = await self._call.read()
                self._raise_if_cancelled(response)
                if response.created:
                    self._created = True
                    continue
                events.extend(_from_event(event) for event in response.events)
                if response.fragment:
                    continue
                # Use the header's revision only if there are no events, because etcd may have more events to send up to
                # that revision.
                yield WatchBatch(events[-1].kv.mod_revision if events else response.header.revision, tuple(events))
                events = []
        except (grpc.aio.AioRpcError, CallEnded) as error:
            if not self._closed:
                raise Unavailable(f"the etcd watch failed: {_describe_error(error)}") from error

    @staticmethod
    def _raise_if_cancelled(response: pb.WatchResponse) -> None:
        if response.canceled:
            if response.compact_revision:
                raise Compacted(response.compact_revision)
            raise Unavailable(f"etcd canceled the watch: {response.cancel_reason or 'no reason given'}")

    async def request_progress(self) -> None:
        """Ask etcd to send a progress notification on the watch stream.

        Concurrent callers share one request, so that requests do not pile up while the member hangs.
        """
        if (
            self._created
            and (self._progress_task is None or self._progress_task.done())
            and not self._call.ended.is_set()
        ):
            self._progress_task = asyncio.create_task(self._send_progress_request(), name="watch-progress")
        if self._progress_task is not None:
            await asyncio.shield(self._progress_task)  # gRPC cancels the whole call if the writing task is canceled

    async def _send_progress_request(self) -> None:
        with contextlib.suppress(grpc.aio.AioRpcError, CallEnded):  # the reader reports the error
            await self._call.write(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    async def close(self) -> None:
        self._closed = True
        self._call.cancel()


def prefix_end(prefix: str) -> bytes:
    """Return the exclusive end of the etcd key range that covers `prefix`. The prefix must be ASCII."""
    raw = prefix.encode()
    return raw[:-1] + bytes([raw[-1] + 1])


# --- translation --------------------------------------------------------------------------------


def _to_txn(txn: Txn) -> pb.TxnRequest:
    request = pb.TxnRequest()
    _fill_txn(request, txn)
    return request


def _fill_txn(request: pb.TxnRequest, txn: Txn) -> None:
    """Copy a transaction into an empty etcd `TxnRequest`.

    The request is built in place. Building nested messages separately would copy them at every level, which is five
    times slower.
    """
    for compare in txn.compares:
        condition = request.compare.add()
        condition.key = compare.key.encode()
        condition.result = _RESULTS[compare.relation]
        if compare.target is Target.CREATE:
            condition.target = pb.Compare.CREATE
            condition.create_revision = compare.revision
        else:
            condition.target = pb.Compare.MOD
            condition.mod_revision = compare.revision
    for op in txn.then:
        _fill_op(request.success.add(), op)
    for op in txn.orelse:
        _fill_op(request.failure.add(), op)


def _fill_op(request: pb.RequestOp, op: Put | Delete | Get | Txn) -> None:
    match op:
        case Put():
            put = request.request_put
            put.key = op.key.encode()
            put.value = op.value
            put.lease = op.lease_id
            put.ignore_value = op.keeps_value
        case Delete():
            request.request_delete_range.key = op.key.encode()
        case Get():
            request.request_range.key = op.key.encode()
        case Txn():
            request.request_txn.SetInParent()
            _fill_txn(request.request_txn, op)


def _from_txn(response: pb.TxnResponse, revision: int) -> TxnResult:
    return TxnResult(response.succeeded, revision, tuple(_from_op(op, revision) for op in response.responses))


def _from_op(op: pb.ResponseOp, revision: int) -> WriteResult | GetResult | TxnResult:
    match op.WhichOneof("response"):
        case "response_put":
            return WriteResult()
        case "response_delete_range":
            return WriteResult(op.response_delete_range.deleted)
        case "response_range":
            kvs = op.response_range.kvs
            return GetResult(_from_kv(kvs[0]) if kvs else None)
        case _:
            return _from_txn(op.response_txn, revision)


def _from_kv(kv: Any) -> KeyValue:
    return KeyValue(kv.key.decode("utf-8", "replace"), kv.value, kv.create_revision, kv.mod_revision, kv.lease)


def _from_event(event: Any) -> Event:
    return Event(_from_kv(event.kv), deleted=event.type == 1)


# --- errors -------------------------------------------------------------------------------------

# Errors that etcd returns before a request enters the Raft log. "server stopped" and the timeouts are not listed,
# because etcd also returns them for writes that it has already proposed.
_NOT_APPLIED_ERRORS = (
    "too many requests",
    "no leader",
    "raft proposal dropped",  # during a leadership transfer or an election, or on a removed member
    "leader changed",  # only for reads, including read-only transactions
    "not supported for learner",
    "not capable",
    "future revision",
)


def _describe_error(error: BaseException) -> str:
    if isinstance(error, grpc.aio.AioRpcError):
        return f"{error.code().name.lower().replace('_', ' ')}: {error.details()}"
    return str(error) or type(error).__name__


def _to_typed_error(error: grpc.aio.AioRpcError) -> CloudlessError | None:
    """Convert an etcd error to a cloudless exception. Return None if the error is not recognized."""
    details = (error.details() or "").lower()
    if "required revision has been compacted" in details:
        return Compacted(0)
    if "lease not found" in details:
        return LeaseLost("the lease has expired")
    if "database space exceeded" in details:
        return NoSpace(
            "etcd has reached its storage quota; reads still work, but writes are rejected",
            hint=_DOCTOR_HINT,
        )
    if "corrupt cluster" in details:
        return CorruptStore(
            "etcd rejects writes because its members have inconsistent data (alarm CORRUPT)", hint=_DOCTOR_HINT
        )
    if "request is too large" in details or "too many operations" in details or "larger than max" in details:
        return TooLarge(f"etcd rejected the transaction: {error.details()}")
    if "duplicate key" in details:
        return InvariantBroken(f"etcd rejected the transaction: {error.details()}")
    if any(text in details for text in _NOT_APPLIED_ERRORS):
        return Unavailable(f"etcd: {error.details()}")
    return None


async def _read(call: Awaitable[T]) -> T:
    try:
        return await wait_on_call(call)
    except grpc.aio.AioRpcError as error:
        raise (_to_typed_error(error) or Unavailable(f"etcd: {_describe_error(error)}")) from error
    except CallEnded as error:
        raise Unavailable(f"etcd: {_describe_error(error)}") from error


async def _write(call: Awaitable[T]) -> T:
    try:
        return await wait_on_call(call)
    except grpc.aio.AioRpcError as error:
        raise (_to_typed_error(error) or CommitUncertain(f"etcd: {_describe_error(error)}")) from error
    except CallEnded as error:
        raise CommitUncertain(f"etcd: {_describe_error(error)}") from error
