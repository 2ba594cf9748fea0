"""An asyncio gRPC server that adds authorization, error handling and metrics to every method.

A wrapper around each method converts unparsable requests to InvalidSpec, typed errors to rich statuses, and all other
exceptions to INTERNAL with a log entry. It also counts and times every call. A port that another process is using
causes an error at startup and is never silently shared.

With credentials, every caller must present a certificate from the same CA. The authorizer checks the caller's identity
and permissions before anything else runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, Protocol

import grpc
import grpc.aio
from google.protobuf import message_factory
from google.protobuf.message import DecodeError, Message
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection, reflection_pb2_grpc
from loguru import logger

from cloudless.adapters.grpc.channel import MESSAGE_BYTES_MAX
from cloudless.adapters.grpc.error_status import to_status
from cloudless.adapters.grpc.stream_reauthorization import OpenStreams
from cloudless.core.cluster.seeds.grpc_address_metadata import COORDINATORS_KEY, build_address_update
from cloudless.errors import CloudlessError, FieldViolation, InvalidSpec, PortInUse
from cloudless.observability import tracing
from cloudless.observability.log_fields import bind
from cloudless.ports import Credentials, CredentialSource
from cloudless.rpc import codec

REQUEST_BYTES_MAX = 2 << 20
"""The request size limit, which is twice the size of the largest manifest.

Parsing a malicious map takes 0.3 s at this size but 20 s at 16 MiB, and it blocks the event loop that also renews the
lease.
"""

HANDSHAKE_MAX_MS = 30_000
"""The TLS handshake timeout. gRPC's default is two minutes.

The value is longer than the agents' own timeout, because handshakes are merely slow when thousands of agents connect at
the same time.
"""
IDLE_MAX_MS = 300_000
CONCURRENT_CONNECTIONS_MAX = 10_000
"""The connection limit per listen address. A connection without calls is closed after `IDLE_MAX_MS`."""
CERTIFICATE_SWAP_DELAY_S = 0.1
"""gRPC frees the old certificate even if the previous handshake is just about to use it, and the process then crashes
(https://github.com/grpc/grpc/issues/36693). gRPC starts no new handshake while it fetches a certificate, so this delay
gives the previous handshake time to take its own reference."""

SERVER_OPTIONS: tuple[tuple[str, Any], ...] = (
    ("grpc.so_reuseport", 0),
    ("grpc.max_receive_message_length", REQUEST_BYTES_MAX),
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.min_ping_interval_without_data_ms", 4_000),
    ("grpc.http2.max_ping_strikes", 0),
    # Disable bandwidth probing. It sends a ping for every message after an idle period, which doubles the cost of the
    # heartbeats of thousands of agents on both sides. Incoming messages are small, so probing has no benefit.
    ("grpc.http2.bdp_probe", 0),
    ("grpc.server_handshake_timeout_ms", HANDSHAKE_MAX_MS),
    ("grpc.max_connection_idle_ms", IDLE_MAX_MS),
    ("grpc.max_allowed_incoming_connections", CONCURRENT_CONNECTIONS_MAX),
)
CONCURRENT_RPCS_MAX = 20_000

Observe = Callable[[str, str, float | None], None]
"""A callback for every finished call.

Its arguments are the full method name, the outcome ("ok" or an error code), and the duration in seconds (None for
streams).
"""


Resolve = Callable[[str], Callable[..., Any]]


class SerializableResponse(Protocol):
    """A protobuf message, or any object that can be serialized like a protobuf message."""

    def SerializeToString(self) -> bytes: ...


class RpcAuthorizer(Protocol):
    """Authenticate and authorize RPCs.

    Method names have the form `package.Service/Method`. Failed checks raise Unauthenticated or Denied.
    """

    def enter(self, method: str, context: Any) -> None:
        """Authenticate the client that sent an RPC. This is the first step of every RPC, and it runs in the task that
        serves the RPC.
        """
        ...

    async def read(self, method: str, message: Any) -> None:
        """Parse the content of an RPC request in preparation for the authorization check. This step can be slow, and
        `check` depends on its result. Raise an error if the request is invalid.
        """
        ...

    def check(self, method: str, message: Any, context: Any) -> None:
        """Authorize a unary request or one message of a request stream.

        If `message` is None, only verify that the caller's identity is still valid.
        """
        ...


class _AllowAllAuthorizer:
    """An authorizer that allows every call. It is used when authentication is disabled."""

    def enter(self, method: str, context: Any) -> None:
        return None

    async def read(self, method: str, message: Any) -> None:
        return None

    def check(self, method: str, message: Any, context: Any) -> None:
        return None


class _UnparsableRequest:
    """A placeholder for a request that could not be parsed."""

    def __init__(self, reason: str) -> None:
        self.reason = reason


class _Reflection(reflection.aio.ReflectionServicer):
    """A gRPC reflection service that requires authorization, because the list of services is not public."""

    def __init__(self, names: list[str], guard: Callable[[str, Any], Any], authorizer: RpcAuthorizer) -> None:
        super().__init__(names)
        self._guard = guard
        self._authorizer = authorizer

    async def ServerReflectionInfo(self, request_iterator: Any, context: Any) -> AsyncIterator[Any]:
        name = f"{reflection.SERVICE_NAME}/ServerReflectionInfo"
        async with self._guard(name, context):
            self._authorizer.enter(name, context)
            async for response in super().ServerReflectionInfo(request_iterator, context):
                self._authorizer.check(name, None, context)
                yield response


class GrpcServer:
    """A gRPC server that serves several services on one address.

    Each service has a `resolve(name)` function that returns the handler for a method or raises a typed error.

    With credentials, callers at `address` must present a certificate. Callers that do not have a certificate yet
    connect to `open_address`, which does not request one. The authorizer decides what they may do there.

    `coordinators` returns the API addresses of all coordinators by ID, for clients that cache them
    (`core.cluster.seeds.grpc_address_metadata`).
    """

    def __init__(
        self,
        address: str,
        own_id: str,
        *,
        observe: Observe | None = None,
        concurrent_rpcs_max: int = CONCURRENT_RPCS_MAX,
        credentials: CredentialSource | None = None,
        authorizer: RpcAuthorizer | None = None,
        open_address: str = "",
        coordinators: Callable[[], Mapping[str, str]] | None = None,
    ) -> None:
        self._address = address
        self._coordinators = coordinators
        self._own_id = own_id
        self._credentials = credentials
        self._observe = observe or (lambda method, outcome, duration_s: None)
        self._authorizer: RpcAuthorizer = authorizer or _AllowAllAuthorizer()
        self._streams = OpenStreams()
        self._reauthorize_task: asyncio.Task[None] | None = None
        self._open_address = open_address
        self._server = grpc.aio.server(options=SERVER_OPTIONS, maximum_concurrent_rpcs=concurrent_rpcs_max)
        self._names: list[str] = []
        self._health = health.aio.HealthServicer()
        health_pb2_grpc.add_HealthServicer_to_server(self._health, self._server)

    def add(self, descriptor: Any, resolve: Resolve) -> None:
        """Register all methods of the service `descriptor`. On every call, `resolve` looks up the handler by method
        name.
        """
        self._server.add_generic_rpc_handlers((self._build_service(descriptor, resolve),))
        self._names.append(descriptor.full_name)

    def _build_service(self, descriptor: Any, resolve: Resolve) -> Any:
        handlers = {
            method.name: self._handler(f"{descriptor.full_name}/{method.name}", method, resolve)
            for method in descriptor.methods
        }
        return grpc.method_handlers_generic_handler(descriptor.full_name, handlers)

    async def start(self) -> int:
        """Start serving and return the port number. Raises PortInUse."""
        names = [*self._names, health.SERVICE_NAME, reflection.SERVICE_NAME]
        reflection_pb2_grpc.add_ServerReflectionServicer_to_server(
            _Reflection(names, self._guard, self._authorizer), self._server
        )
        port = self._listen(self._address, ask_certificate=True)
        if self._open_address and self._credentials is not None:
            self._listen(self._open_address, ask_certificate=False)
        await self._server.start()
        self._reauthorize_task = asyncio.create_task(self._streams.run(), name="open-streams")
        return port

    def _listen(self, address: str, *, ask_certificate: bool) -> int:
        try:
            if self._credentials is None:
                port = self._server.add_insecure_port(address)
            else:
                port = self._server.add_secure_port(address, _server_credentials(self._credentials, ask_certificate))
        except RuntimeError as error:
            raise PortInUse(f"cannot listen on {address}", hint=_port_hint(address)) from error
        if port == 0:
            raise PortInUse(f"cannot listen on {address}", hint=_port_hint(address))
        return port

    async def set_serving(self, serving: bool) -> None:
        """Set the status that the gRPC health service reports for this server."""
        status = health_pb2.HealthCheckResponse.SERVING if serving else health_pb2.HealthCheckResponse.NOT_SERVING
        for name in ("", *self._names):
            await self._health.set(name, status)

    async def stop(self, grace_s: float) -> None:
        await self._server.stop(grace_s)
        if self._reauthorize_task is not None:
            self._reauthorize_task.cancel()

    # --- method wrappers ---

    def _handler(self, name: str, method: Any, resolve: Resolve) -> Any:
        def behaviour(*arguments: Any) -> Any:
            return resolve(method.name)(*arguments)

        request_class = message_factory.GetMessageClass(method.input_type)

        def parse(raw: bytes) -> Message | _UnparsableRequest:
            try:
                message = request_class()
                message.ParseFromString(raw)
                return message
            except (DecodeError, ValueError) as error:
                return _UnparsableRequest(str(error))

        handler_types: dict[tuple[bool, bool], tuple[Any, Any]] = {
            (False, False): (grpc.unary_unary_rpc_method_handler, self._unary),
            (False, True): (grpc.unary_stream_rpc_method_handler, self._stream),
            (True, True): (grpc.stream_stream_rpc_method_handler, self._duplex),
        }
        create_handler, wrap = handler_types[method.client_streaming, method.server_streaming]
        return create_handler(
            wrap(name, behaviour),
            request_deserializer=parse,
            response_serializer=lambda message: message.SerializeToString(),
        )

    def _unary(self, name: str, behaviour: Callable[..., Awaitable[SerializableResponse]]) -> Any:
        async def serve(request: Any, context: Any) -> SerializableResponse:
            async with self._guard(name, context, timed=True):
                with _start_span(name, context):
                    response = await behaviour(await self._admit(name, request, context), context)
                self._attach_coordinator_list(context)
                return response
            raise AssertionError(
                "this code should be unreachable, because `_guard` aborts every call that does not return a response"
            )

        return serve

    def _attach_coordinator_list(self, context: Any) -> None:
        if self._coordinators is None:
            return
        client_fingerprint = next(
            (str(value) for key, value in context.invocation_metadata() or () if key == COORDINATORS_KEY), ""
        )
        if client_fingerprint and (text := build_address_update(client_fingerprint, self._coordinators())):
            context.set_trailing_metadata(((COORDINATORS_KEY, text),))

    def _stream(self, name: str, behaviour: Callable[..., AsyncGenerator[Message, None]]) -> Any:
        async def serve(request: Any, context: Any) -> None:
            async with self._guard(name, context):
                admitted = await self._admit(name, request, context)
                await self._send_stream(name, context, lambda: behaviour(admitted, context))

        return serve

    def _duplex(self, name: str, behaviour: Callable[..., AsyncGenerator[Message, None]]) -> Any:
        async def readable(requests: AsyncIterator[Any], context: Any) -> AsyncIterator[Message]:
            async for request in requests:
                message = _require_parsed(request)
                self._authorizer.check(name, message, context)
                yield message

        async def serve(requests: AsyncIterator[Any], context: Any) -> None:
            async with self._guard(name, context):
                self._authorizer.enter(name, context)
                await self._send_stream(name, context, lambda: behaviour(readable(requests, context), context))

        return serve

    async def _send_stream(
        self, name: str, context: Any, open_stream: Callable[[], AsyncGenerator[Message, None]]
    ) -> None:
        """Send the responses of a streaming RPC to the caller. Stop if the caller is no longer authorized.

        The handler's generator is closed when the call ends, so that its resources (files, other calls) do not wait for
        garbage collection.
        """

        def authorize() -> None:
            self._authorizer.check(name, None, context)

        with self._streams.watched(authorize):
            async with contextlib.aclosing(open_stream()) as stream:
                async for message in stream:
                    authorize()  # stop sending if the caller's access has been revoked
                    await context.write(message)

    async def _admit(self, name: str, request: Any, context: Any) -> Any:
        """Authenticate and authorize an incoming RPC, and return its request message. Raises InvalidSpec or Denied."""
        self._authorizer.enter(name, context)
        message = _require_parsed(request)
        await self._authorizer.read(name, message)
        self._authorizer.check(name, message, context)
        return message

    @contextlib.asynccontextmanager
    async def _guard(self, name: str, context: Any, *, timed: bool = False) -> AsyncIterator[None]:
        bind(method=name)
        started_s = time.monotonic()

        def record(outcome: str) -> None:
            self._observe(name, outcome, time.monotonic() - started_s if timed else None)

        try:
            yield
        except codec.Malformed as error:
            record(InvalidSpec.code)
            await context.abort_with_status(to_status(InvalidSpec([FieldViolation("", str(error))]), self._own_id))
        except CloudlessError as error:
            record(error.code)
            await context.abort_with_status(to_status(error, self._own_id))
        except (asyncio.CancelledError, grpc.aio.AbortError):
            record("cancelled")
            raise
        except Exception as error:  # report a bug to the caller and keep the server running
            record("internal")
            logger.exception("{} failed", name)
            await context.abort_with_status(to_status(CloudlessError(f"internal error: {error!r}"), self._own_id))
        else:
            record("ok")


def _server_credentials(source: CredentialSource, ask_certificate: bool) -> grpc.ServerCredentials:
    """Return TLS server credentials that are reloaded on every handshake. A renewed certificate therefore takes effect
    without a restart.
    """
    active = source()

    def renewed() -> Any:
        nonlocal active
        latest = source()
        if latest == active:  # the source may reload the same certificate from disk
            return None
        active = latest
        time.sleep(CERTIFICATE_SWAP_DELAY_S)  # blocks a gRPC thread, not the event loop
        return _to_configuration(latest)

    return grpc.dynamic_ssl_server_credentials(_to_configuration(active), renewed, ask_certificate)


def _to_configuration(credentials: Credentials) -> Any:
    return grpc.ssl_server_certificate_configuration(
        [(credentials.key_pem, credentials.chain_pem)], root_certificates=credentials.roots_pem
    )


def _start_span(name: str, context: Any) -> tracing.Span:
    """Start a tracing span for a unary RPC. If the caller sent a trace context, the span joins that trace.

    Streams are not traced, because they are long-lived.
    """
    if not tracing.is_enabled():
        return tracing.NO_SPAN
    metadata = dict(context.invocation_metadata() or ())
    return tracing.call_span("grpc", name, str(metadata.get(tracing.TRACEPARENT_KEY, "")))


def _require_parsed(request: Any) -> Any:
    if isinstance(request, _UnparsableRequest):
        raise InvalidSpec([FieldViolation("", f"the request cannot be parsed: {request.reason}")])
    return request


def _port_hint(address: str) -> str:
    return f"the address {address} is already in use or is not assigned to this host; choose a different address"
