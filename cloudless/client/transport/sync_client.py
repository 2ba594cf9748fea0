"""The synchronous cluster client, which transparently fails over between coordinators.

A call goes to one coordinator. After a retryable failure, the next coordinator is tried within the same deadline and,
for writes, with the same request ID. The next call starts with the coordinator that responded last. Only typed errors
are raised. `Client` is blocking and thread-safe, and another thread can abort its calls through `cancellation`.
`AsyncClient` (`async_client.py`) is its asyncio equivalent.
"""

from __future__ import annotations

import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, cast

import grpc
from google.protobuf.message import Message

from cloudless.adapters.grpc.channel import server_name_options, to_channel_credentials, to_grpc_target
from cloudless.client.transport import cancellation
from cloudless.client.transport.errors import to_failure
from cloudless.client.transport.failover import Failover, Failure, Limits, NoCoordinatorReachable
from cloudless.client.transport.grpc_calls import invoke_unary, read_responses, start_call
from cloudless.client.transport.level_guard import LevelGuard
from cloudless.client.transport.read_cache import forget_reads, is_read, send_once
from cloudless.client.transport.rpc_catalog import GET_STATUS, Method
from cloudless.core.cluster.seeds.grpc_address_metadata import COORDINATORS_KEY
from cloudless.core.identity.identity_uri import ANY_COORDINATOR
from cloudless.errors import CloudlessError
from cloudless.observability import tracing

if TYPE_CHECKING:
    from cloudless.ports import Credentials

Q = TypeVar("Q", bound=Message)
A = TypeVar("A", bound=Message)

_MESSAGE_BYTES_MAX = 64 * 1024**2
LARGE_REQUEST_BYTES = 8_192
CHANNEL_OPTIONS: tuple[tuple[str, Any], ...] = (
    ("grpc.enable_http_proxy", 0),
    # gRPC's default backoff grows to two minutes, so a restarted coordinator could go unnoticed for that long.
    ("grpc.initial_reconnect_backoff_ms", 100),
    # The timeout of one connection attempt. It must cover a TLS handshake with a busy host over a slow link.
    ("grpc.min_reconnect_backoff_ms", 2_000),
    ("grpc.max_reconnect_backoff_ms", 500),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.max_receive_message_length", _MESSAGE_BYTES_MAX),
    ("grpc.max_send_message_length", _MESSAGE_BYTES_MAX),
)


def _open(address: str, credentials: Credentials | None) -> grpc.Channel:
    if credentials is None:
        return grpc.insecure_channel(to_grpc_target(address), CHANNEL_OPTIONS)
    options = (*CHANNEL_OPTIONS, *server_name_options(ANY_COORDINATOR))
    return grpc.secure_channel(to_grpc_target(address), to_channel_credentials(credentials), options)


def _list_certificates(credentials: Credentials | None) -> tuple[bytes, ...]:
    return (credentials.chain_pem, credentials.roots_pem) if credentials is not None else ()


def with_request_id(method: Method[Q, Any], request: Q) -> Q:
    """Ensure that a write request has a request ID. A missing ID is set on a copy of the request. Read requests are
    returned unchanged.
    """
    untyped_request: Any = request
    if not method.writes or untyped_request.options.request_id:
        return request
    copy: Any = method.request()
    copy.CopyFrom(request)
    copy.options.request_id = uuid.uuid4().hex
    return cast("Q", copy)


def has_effect(method: Method[Any, Any], request: Message | None) -> bool:
    """Return whether a request can change anything. A dry run cannot, so it is retried like a read."""
    return method.has_side_effects and not getattr(request, "dry_run", False)


def build_limits(method: Method[Any, Any], timeout_s: float, request: Message | None = None) -> Limits:
    """Return the time limits of a call.

    A large request, such as the manifests of a project, takes longer to process. One coordinator may therefore use half
    of the timeout, which still leaves time to try another coordinator.
    """
    is_large = request is not None and request.ByteSize() > LARGE_REQUEST_BYTES
    attempt_s = max(method.attempt_s, timeout_s / 2) if is_large else method.attempt_s
    writes = method.writes and has_effect(method, request)
    return Limits(timeout_s=timeout_s, attempt_s=attempt_s, repeatable=method.repeatable, writes=writes)


class KnownCoordinators(Protocol):
    """A cache of coordinator addresses. See `cloudless.core.cluster.seeds` for the exchange format."""

    @property
    def known_as(self) -> str:
        """Return a fingerprint that identifies the cached version of the coordinator address list."""
        ...

    def record_response(self, address: str, coordinator_id: str, text: str) -> None:
        """Record that a coordinator responded at `address`. `text` is its coordinator list, or "" if unchanged."""
        ...


class Client:
    """A blocking client that fails over between coordinators. Close it after use, or use it as a context manager.

    `known` receives updates to the coordinator addresses. `explain` converts a failure to reach any coordinator into a
    more specific error. `before_call` runs at the start of each call, and may call `reconfigure`.
    """

    def __init__(
        self,
        addresses: tuple[str, ...] | list[str],
        timeout_s: float = 10.0,
        credentials: Credentials | None = None,
        known: KnownCoordinators | None = None,
        explain: Callable[[NoCoordinatorReachable], CloudlessError] = lambda unreachable: unreachable,
    ) -> None:
        self._known = known
        self._explain = explain
        self.addresses = tuple(addresses)
        self.timeout_s = timeout_s
        self._credentials = credentials
        self._channels: dict[str, grpc.Channel] = {}
        self._retired_channels: list[grpc.Channel] = []
        self._preferred = 0
        self.before_call: Callable[[], None] = lambda: None
        self._level_guard = LevelGuard(lambda: self.call(GET_STATUS, GET_STATUS.request()))
        self._lock = threading.Lock()  # protects the channels and `_known`

    def __enter__(self) -> Client:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        with self._lock:
            channels = [*self._channels.values(), *self._retired_channels]
            self._channels, self._retired_channels = {}, []
        for channel in channels:
            channel.close()

    def reconfigure(self, template: Client) -> None:
        """Use the addresses and credentials of `template` for later calls. Calls in flight keep their connections."""
        with self._lock:
            if _list_certificates(template._credentials) != _list_certificates(self._credentials):
                self._retired_channels += self._channels.values()
                self._channels = {}
            if template.addresses != self.addresses:  # otherwise keep the index, which may select a fallback
                preferred = self.addresses[self._preferred % len(self.addresses)]
                self._preferred = template.addresses.index(preferred) if preferred in template.addresses else 0
            self.addresses, self._credentials = template.addresses, template._credentials
            self._known, self._explain = template._known, template._explain

    def start_connecting(self) -> None:
        """Connect to the first coordinator in the background. The first call reports a failure."""
        channel: Any = self._channel(self.addresses[0])
        # The public `Channel.subscribe` starts a polling thread, which delays `close` by up to 0.2 s.
        with suppress(AttributeError):
            channel._channel.check_connectivity_state(True)

    def prefer_next_coordinator(self) -> None:
        self._preferred = (self._preferred + 1) % len(self.addresses)

    def call(self, method: Method[Q, A], request: Q, *, timeout_s: float | None = None) -> A:
        """Call a unary RPC and return the response.

        Raises the coordinator's typed error, or Unavailable if no coordinator responded. Raises CommitUncertain if a
        failed request may have taken effect.
        """
        return send_once(self, method, request, partial(self._call, method, request, timeout_s))

    def _call(self, method: Method[Q, A], request: Q, timeout_s: float | None) -> A:
        request = with_request_id(method, request)
        attempts = self._attempts(method, timeout_s or self.timeout_s, request)
        while True:
            stub = self._channel(attempts.address).unary_unary(
                method.path, method.request.SerializeToString, method.response.FromString
            )
            timeout = attempts.attempt_timeout_s(time.monotonic())
            try:
                response, call = invoke_unary(stub, request, timeout=timeout, metadata=self._metadata())
            except grpc.RpcError as error:
                failure = to_failure(error, attempts.address, has_effect(method, request))
            else:
                self._preferred = attempts.index
                self._update_known_coordinators(attempts.address, response, call)
                self._level_guard.observe(response)
                return cast("A", response)
            self._wait_before_retry(failure, attempts)

    def stream(self, method: Method[Q, A], request: Q, *, timeout_s: float | None = None) -> Iterator[A]:
        """Yield the responses of a server-streaming RPC. There is no deadline unless `timeout_s` is given.

        The call fails over to the next coordinator only until the first response arrives. Later failures are raised,
        because only the caller knows where to resume.
        """
        attempts = self._attempts(method, self.timeout_s)
        while True:
            started = False
            start = self._channel(attempts.address).unary_stream(
                method.path, method.request.SerializeToString, method.response.FromString
            )
            call = start_call(partial(start, request, timeout=timeout_s))
            try:
                for response in read_responses(call):
                    started = True
                    self._preferred = attempts.index
                    yield response
                return
            except grpc.RpcError as error:
                failure = to_failure(error, attempts.address, method.writes)
                if started:
                    self._preferred = attempts.next_index
                    raise failure.error from error
                self._wait_before_retry(failure, attempts)
            finally:
                call.cancel()
                if not is_read(method, request):
                    forget_reads()

    def duplex(self, method: Method[Q, A], open_requests: Callable[[], Iterator[Q]]) -> Iterator[A]:
        """Yield the responses of a bidirectional streaming RPC.

        `open_requests` creates a new request stream for each coordinator that is tried. As with `stream`, failover
        happens only before the first response. The requests are consumed in a gRPC thread.
        """
        attempts = self._attempts(method, self.timeout_s)
        while True:
            started = False
            start = self._channel(attempts.address).stream_stream(
                method.path, method.request.SerializeToString, method.response.FromString
            )
            call = start_call(partial(start, open_requests()))
            try:
                for response in read_responses(call):
                    started = True
                    self._preferred = attempts.index
                    yield response
                return
            except grpc.RpcError as error:
                if started:
                    raise to_failure(error, attempts.address, method.writes).error from error
                self._wait_before_retry(to_failure(error, attempts.address, method.has_side_effects), attempts)
            finally:
                call.cancel()
                forget_reads()

    def _wait_before_retry(self, failure: Failure, attempts: Failover) -> None:
        """Sleep before retrying a failed RPC. Raise the final error if the RPC must not be retried."""
        try:
            cancellation.sleep(attempts.next_retry_delay(failure, time.monotonic()))
        except NoCoordinatorReachable as unreachable:
            raise self._explain(unreachable) from unreachable

    def _metadata(self) -> tuple[tuple[str, str], ...]:
        fingerprint_metadata = ((COORDINATORS_KEY, self._known.known_as),) if self._known is not None else ()
        return (*(tracing.metadata() or ()), *fingerprint_metadata)

    def _update_known_coordinators(self, address: str, response: Any, call: Any) -> None:
        if self._known is None or "header" not in response.DESCRIPTOR.fields_by_name:
            return
        coordinator_list = str(dict(call.trailing_metadata() or ()).get(COORDINATORS_KEY, ""))
        with self._lock:
            self._known.record_response(address, response.header.coordinator_id, coordinator_list)

    def _attempts(self, method: Method[Any, Any], timeout_s: float, request: Message | None = None) -> Failover:
        self.before_call()
        self._level_guard.check(method)
        limits = build_limits(method, timeout_s, request)
        return Failover(self.addresses, limits, time.monotonic(), self._preferred)

    def _channel(self, address: str) -> grpc.Channel:
        cancellation.raise_if_canceled()
        with self._lock:
            if address not in self._channels:
                self._channels[address] = _open(address, self._credentials)
            return self._channels[address]
