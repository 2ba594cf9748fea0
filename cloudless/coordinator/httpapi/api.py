"""Serve HTTP requests with the coordinator's gRPC handlers.

For each request, this module finds the route, authorizes the caller, builds the request message, calls the handler, and
returns the response or error as JSON. Streaming responses are sent as server-sent events.

Authorization, handlers, errors, metrics and deadlines are shared with gRPC. This module limits the number of concurrent
calls and streams, the body size, and the duration of calls that have no deadline.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import unquote

from google.protobuf.message import Message
from loguru import logger

from cloudless.adapters.grpc.server import Observe, RpcAuthorizer
from cloudless.adapters.http.console_assets import Assets
from cloudless.adapters.http.messages import (
    JSON,
    AnyResponse,
    HttpCaller,
    HttpRequest,
    HttpResponse,
    StreamingResponse,
    WebSocket,
    WebSocketResponse,
    is_websocket_handshake,
)
from cloudless.coordinator.httpapi.allowed_origins import CLIENT_HEADER, OriginPolicy
from cloudless.coordinator.httpapi.exec_socket import ExecCall, ExecSocket
from cloudless.coordinator.httpapi.openapi import build_role_document
from cloudless.coordinator.httpapi.problem_details import describe_error, to_problem
from cloudless.coordinator.httpapi.public_gateway import PublicGateway
from cloudless.coordinator.httpapi.request_decoding import build_request, read_timeout
from cloudless.coordinator.httpapi.routes import Route, Router
from cloudless.coordinator.httpapi.server_sent_events import EVENT_STREAM, ServerSentEvents
from cloudless.coordinator.identity.authorizer import CERTIFICATE_KEY, SESSION_KEY
from cloudless.core.identity.access_rules import PAGES
from cloudless.errors import (
    CloudlessError,
    CommitUncertain,
    Denied,
    FieldViolation,
    InvalidSpec,
    MethodNotAllowed,
    NotFound,
    RateLimited,
    outcome_of,
)
from cloudless.observability import tracing
from cloudless.observability.log_fields import bind
from cloudless.rpc import codec
from cloudless.rpc.json_response import serialize_response
from cloudless.rpc.preserialized_response import PackedResponse

CALLS_MAX = 64
ANONYMOUS_CALLS_MAX = 16
"""Limit for concurrent TLS calls without a client certificate, so that slow uploads cannot block other callers."""
STREAMS_MAX = 96
STREAMS_PER_ADDRESS_MAX = 24
CALL_MAX_S = 600.0
"""Timeout for a call without a deadline. Backing up a large store takes minutes."""
GRACE_S = 0.5
"""Extra time after the deadline, so that a handler can time out on its own with a more specific error."""
DOCUMENT_PATH = "/openapi.json"
EXEC_PATH = "/v1/exec"
EXEC_METHOD = "cloudless.rpc.v1.TaskService/ExecTask"
PAGE_VERBS = ("GET", "HEAD")

Resolve = Callable[[str, str], Callable[..., Any]]
"""A function that returns the handler for a service method, or raises an error if the handler is unavailable."""


@dataclass(frozen=True, slots=True)
class CallContext:
    """The subset of the gRPC call context that the authorizer and handlers use, implemented for HTTP requests."""

    caller: HttpCaller
    ends_s: float | None

    def auth_context(self) -> Mapping[str, Sequence[bytes]]:
        if self.caller.session_token:
            return {SESSION_KEY: [self.caller.session_token.encode()]}
        return {CERTIFICATE_KEY: [self.caller.certificate_pem]} if self.caller.certificate_pem else {}

    def peer(self) -> str:
        address = self.caller.address
        return f"ipv6:[{address}]:0" if ":" in address else f"ipv4:{address}:0"

    def time_remaining(self) -> float | None:
        return None if self.ends_s is None else max(0.0, self.ends_s - asyncio.get_running_loop().time())


class HttpApi:
    """Serves the coordinator's HTTP API and the static files of the console.

    The console files require no authentication, because they contain no cluster data. `pages` lists the paths whose GET
    requests are served elsewhere. `find_revision` returns the current revision of the state.
    """

    def __init__(
        self,
        own_id: str,
        router: Router,
        resolve: Resolve,
        authorizer: RpcAuthorizer,
        build_document: Callable[[], str],
        *,
        observe: Observe = lambda method, outcome, took_s: None,
        origins: OriginPolicy | None = None,
        pages: Collection[str] = (),
        find_revision: Callable[[], int] = lambda: 0,
        console: Assets | None = None,
        build_gateway: Callable[[Assets], PublicGateway] | None = None,
    ) -> None:
        self._own_id = own_id
        self._router = router
        self._resolve = resolve
        self._authorizer = authorizer
        self._build_document = build_document
        self._observe = observe
        self._find_revision = find_revision
        self._origins = origins or OriginPolicy()
        self._pages = frozenset(pages)
        self._console = console or Assets()
        self._build_gateway = build_gateway
        self._gateway: PublicGateway | None = None
        self._document: asyncio.Task[str] | None = None
        self._large_body_lock = asyncio.Lock()
        self._calls: Counter[bool] = Counter()  # keyed by whether the caller is anonymous
        self._streams: Counter[str] = Counter()

    async def handle(self, http_request: HttpRequest) -> AnyResponse:
        """Dispatch an HTTP request to its handler, and add CORS headers to the response. Errors are returned as problem
        documents instead of being raised.
        """
        is_public = CLIENT_HEADER in http_request.headers
        try:
            response = await (self._dispatch_public if is_public else self._dispatch)(http_request)
        except Exception as error:  # even unexpected errors must produce a problem document
            typed_error = self._translate(f"{http_request.verb} {http_request.path}", error)
            response = to_problem(typed_error, self._own_id, self._find_revision())
        if is_public:
            return self._gateway.add_headers(response) if self._gateway is not None else response
        extra = self._origins.headers(http_request)
        return replace(response, headers={**response.headers, **extra}) if extra else response

    async def _dispatch_public(self, http_request: HttpRequest) -> AnyResponse:
        if self._build_gateway is None:
            raise NotFound("the console is not published at this host")
        self._gateway = self._gateway or self._build_gateway(self._console)
        admitted = await self._gateway.admit(http_request)
        return admitted if isinstance(admitted, HttpResponse) else await self._dispatch(admitted)

    async def _dispatch(self, http_request: HttpRequest) -> AnyResponse:
        segments = tuple(unquote(part) for part in http_request.path.split("/")[1:])
        route, verbs = self._router.find(http_request.verb, segments)
        file = self._console.find(http_request)
        if file is not None or http_request.path in self._pages or http_request.path == DOCUMENT_PATH:
            verbs = PAGE_VERBS
        if http_request.verb == "OPTIONS" and verbs:
            return HttpResponse(204, "", headers=self._origins.preflight(http_request, verbs))
        self._origins.require_allowed_origin(http_request)
        if file is not None and http_request.verb in PAGE_VERBS:
            return file
        if http_request.path == DOCUMENT_PATH and http_request.verb in PAGE_VERBS:
            return await self._show_document(http_request)
        if http_request.path == EXEC_PATH:
            return self._accept_exec_socket(http_request)
        if route is None:
            return self._reject_unrouted(http_request, verbs)
        if http_request.caller.session_token and route.rule.anyone:  # enrollment and other calls for certificates
            raise NotFound(f"{route.path} is not available on the published console")
        variables = {
            pattern[1:-1]: segment
            for pattern, segment in zip(route.segments, segments, strict=True)
            if pattern.startswith("{")
        }
        # One task serves all requests of a connection, so clear the log fields of the previous request.
        bind(method=route.name, request_id=None)
        return await (self._stream if route.streams else self._call)(route, variables, http_request)

    def _reject_unrouted(self, http_request: HttpRequest, verbs: Sequence[str]) -> HttpResponse:
        path = http_request.path[:200]
        if not verbs:
            raise NotFound(f"{path} does not exist", hint=f"{DOCUMENT_PATH} lists all paths")
        error = MethodNotAllowed(
            f"method {http_request.verb[:20]} is not allowed for {path}", hint=f"allowed: {', '.join(verbs)}"
        )
        answer = to_problem(error, self._own_id, self._find_revision())
        return replace(answer, headers={**answer.headers, "Allow": ", ".join((*verbs, "OPTIONS"))})

    def check_page_access(self, path: str, caller: HttpCaller) -> HttpResponse | None:
        """Check that the caller may access a health, metrics or OpenAPI page. Return an error response if access is
        denied, or None otherwise.
        """
        try:
            self._authorize_page(path, caller)
        except CloudlessError as error:
            return HttpResponse(outcome_of(type(error)).http_status, f"{error.message}\n")
        return None

    def _authorize_page(self, path: str, caller: HttpCaller) -> None:
        """Authorize a request for a health, metrics or OpenAPI page. Raises Denied, Unauthenticated or Unavailable."""
        name = f"GET {path}"
        rule = PAGES.get(name)
        if not caller.certificate_pem and not caller.session_token and not (rule and rule.anyone):
            raise Denied("a client certificate issued by this cluster is required", hint="run `cloudless login`")
        self._authorizer.enter(name, CallContext(caller, None))

    async def _show_document(self, http_request: HttpRequest) -> HttpResponse:
        if http_request.secure:
            self._authorize_page(http_request.path, http_request.caller)
        if http_request.query == "view=roles":
            return HttpResponse(200, build_role_document(self._router.routes), JSON)
        if self._document is None:
            self._document = asyncio.create_task(asyncio.to_thread(self._build_document))
        return HttpResponse(200, await asyncio.shield(self._document), JSON)

    # --- calls ---

    async def _call(self, route: Route, variables: Mapping[str, str], http_request: HttpRequest) -> HttpResponse:
        caller = http_request.caller
        anonymous = http_request.secure and not caller.certificate_pem and not caller.session_token
        if self._calls.total() >= CALLS_MAX or (anonymous and self._calls[True] >= ANONYMOUS_CALLS_MAX):
            raise RateLimited("this coordinator is handling too many HTTP requests", hint="use another coordinator")
        self._calls[anonymous] += 1
        started_s = time.monotonic()

        def note(outcome: str) -> None:
            self._observe(route.name, outcome, time.monotonic() - started_s)

        try:
            with tracing.call_span("http", route.name, http_request.headers.get(tracing.TRACEPARENT_KEY, "")):
                text, revision = await self._call_handler(route, variables, http_request)
        except asyncio.CancelledError:
            note("cancelled")
            raise
        except Exception as error:
            typed_error = self._translate(route.name, error)
            note(typed_error.code)
            raise typed_error from error
        finally:
            self._calls[anonymous] -= 1
        note("ok")
        headers = {"Cache-Control": "no-store"} | ({"ETag": f'"{revision}"'} if revision else {})
        return HttpResponse(200, text + "\n", JSON, headers)

    async def _call_handler(
        self, route: Route, variables: Mapping[str, str], http_request: HttpRequest
    ) -> tuple[str, int]:
        context, timeout_s = self._authorize_call(route, http_request)
        try:
            async with asyncio.timeout(CALL_MAX_S if timeout_s is None else timeout_s + GRACE_S) as limit:
                request = await self._read_and_authorize_request(route, variables, http_request, context)
                answer = await self._resolve(route.service, route.method.name)(request, context)
                return await serialize_response(answer), _find_revision(answer, route.line.revision)
        except TimeoutError as error:
            if not limit.expired():
                raise
            raise CommitUncertain("the request timed out", hint="retry with the same Idempotency-Key") from error

    def _authorize_call(self, route: Route, http_request: HttpRequest) -> tuple[CallContext, float | None]:
        """Authorize an HTTP API call, and return the call's context and timeout in seconds."""
        context = CallContext(http_request.caller, None)
        self._authorizer.enter(route.name, context)
        timeout_s = read_timeout(http_request)
        ends_s = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
        return replace(context, ends_s=ends_s), timeout_s

    async def _read_and_authorize_request(
        self, route: Route, variables: Mapping[str, str], http_request: HttpRequest, context: CallContext
    ) -> Message:
        request = await build_request(route, variables, http_request, self._large_body_lock)
        await self._authorizer.read(route.name, request)
        self._authorizer.check(route.name, request, context)
        return request

    def _translate(self, name: str, error: Exception) -> CloudlessError:
        """Convert an exception to a CloudlessError. Unexpected exceptions are logged and become internal errors."""
        if isinstance(error, codec.Malformed):
            return InvalidSpec([FieldViolation("", str(error))])
        if isinstance(error, CloudlessError):
            return error
        logger.opt(exception=error).error("{} failed", name)
        return CloudlessError(f"internal error: {error!r}")

    # --- streams ---

    def _accept_exec_socket(self, http_request: HttpRequest) -> WebSocketResponse:
        bind(method=EXEC_METHOD, request_id=None)
        quota_key, context = http_request.caller.quota_key, CallContext(http_request.caller, None)
        self._authorizer.enter(EXEC_METHOD, context)
        self._check_stream_limits(quota_key)
        handler = self._resolve("tasks", "ExecTask")
        # Checked last: browsers hide why a handshake has failed, so the console repeats it as a plain request.
        if not is_websocket_handshake(http_request):
            raise InvalidSpec([FieldViolation("Upgrade", f"{EXEC_PATH} accepts only WebSocket connections")])
        call = ExecCall(
            lambda requests: handler(requests, context),
            lambda request: self._authorizer.check(EXEC_METHOD, request, context),
            lambda error: describe_error(self._translate(EXEC_METHOD, error), self._own_id, self._find_revision()),
        )
        outcome = "cancelled"

        async def serve(socket: WebSocket) -> None:
            nonlocal outcome
            outcome = await ExecSocket(socket, call).run()

        async def close() -> None:
            self._end_stream(quota_key, EXEC_METHOD, outcome)

        self._streams[quota_key] += 1
        return WebSocketResponse(serve, close)

    def _check_stream_limits(self, quota_key: str) -> None:
        if self._streams.total() >= STREAMS_MAX or self._streams[quota_key] >= STREAMS_PER_ADDRESS_MAX:
            raise RateLimited(
                "this coordinator already has too many open HTTP streams",
                hint="close a stream, or use another coordinator",
            )

    async def _stream(self, route: Route, variables: Mapping[str, str], http_request: HttpRequest) -> StreamingResponse:
        quota_key = http_request.caller.quota_key
        self._check_stream_limits(quota_key)
        self._streams[quota_key] += 1
        events: ServerSentEvents | None = None
        try:
            events = await self._open_stream(route, variables, http_request)
            await events.start()
        except BaseException as error:
            typed_error = self._translate(route.name, error) if isinstance(error, Exception) else None
            if events is not None:
                await events.close()
            else:
                self._end_stream(quota_key, route.name, typed_error.code if typed_error else "cancelled")
            if typed_error is not None and typed_error is not error:
                raise typed_error from error
            raise
        headers = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
        return StreamingResponse(EVENT_STREAM, events.chunks(), events.close, headers)

    async def _open_stream(
        self, route: Route, variables: Mapping[str, str], http_request: HttpRequest
    ) -> ServerSentEvents:
        context, _ = self._authorize_call(route, http_request)
        request = await self._read_and_authorize_request(route, variables, http_request, context)
        quota_key = http_request.caller.quota_key
        return ServerSentEvents(
            self._resolve(route.service, route.method.name)(request, context),
            lambda: self._authorizer.check(route.name, None, context),
            lambda error: describe_error(error, self._own_id, self._find_revision()),
            lambda outcome: self._end_stream(quota_key, route.name, outcome),
            lambda error: self._translate(route.name, error),
        )

    def _end_stream(self, quota_key: str, method: str, outcome: str) -> None:
        self._observe(method, outcome, None)
        self._streams[quota_key] -= 1
        if not self._streams[quota_key]:
            del self._streams[quota_key]


def _find_revision(answer: Message | PackedResponse, path: str) -> int:
    """Read the object revision from a response message. `path` is the dotted path of the revision field. Return 0 if
    `path` is empty.
    """
    value: Any = answer if path else 0
    for name in path.split(".") if path else ():
        value = getattr(value, name)
    return int(value)
