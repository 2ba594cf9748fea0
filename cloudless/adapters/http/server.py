"""A small HTTP server that is built on aiohttp. Each fixed path has its own handler, and a fallback handler serves all
other requests.

With TLS, callers must be authorized to access a fixed path. The fallback handler does its own authorization.
Connections that do not complete the handshake or send no request are closed.

A stream ends when the client disconnects, when the client does not accept a chunk for `WRITE_TIMEOUT_S`, or when the
server stops. On shutdown, streams are terminated properly, so that clients can switch to another server immediately.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import ssl
from collections.abc import Awaitable, Callable, Collection, Coroutine, Mapping
from typing import Any

from cloudless.adapters.http.aiohttp_loader import HttpProcessingError, web
from cloudless.adapters.http.connection_acceptor import Acceptor
from cloudless.adapters.http.decompression import decompress_body
from cloudless.adapters.http.messages import (
    WEBSOCKET_PROTOCOL,
    HttpCaller,
    HttpRequest,
    HttpResponse,
    RequestHandler,
    StreamingResponse,
    WebSocketResponse,
)
from cloudless.adapters.http.websocket import HEARTBEAT_S, MESSAGE_BYTES_MAX, TextSocket
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.errors import FieldViolation, InvalidSpec, PortInUse, TooLarge

BODY_BYTES_MAX = 2 << 20
"""The same limit as for gRPC: twice the size of the largest manifest."""
BODY_MAX_S = 10.0
WRITE_TIMEOUT_S = 30.0
IDLE_MAX_S = 20.0
SHUTDOWN_TIMEOUT_S = 0.2

RouteHandler = Callable[[Mapping[str, str]], HttpResponse | Awaitable[HttpResponse]]
"""A handler for a fixed path. It receives the query parameters."""

AccessCheck = Callable[[str, HttpCaller], HttpResponse | None]
"""An access check for a fixed path. It returns an error response to deny the request, or None to allow it."""


class HttpServer:
    """An HTTP server that listens on `host:port`.

    `routes` maps fixed paths to handlers for GET, HEAD and OPTIONS. `fallback` handles all other requests. With `tls`,
    `check_access` authorizes the requests for `routes`.
    `list_proxies` returns the hosts that may open more connections.
    """

    def __init__(
        self,
        address: str,
        routes: Mapping[str, RouteHandler],
        fallback: RequestHandler | None = None,
        *,
        tls: ssl.SSLContext | None = None,
        check_access: AccessCheck = lambda path, caller: None,
        list_proxies: Callable[[], Collection[str]] = tuple,
    ) -> None:
        self._host, self._port = split_address(address)
        self._tls = tls
        self._list_proxies = list_proxies
        self._stopping = asyncio.Event()
        logging.getLogger("aiohttp.server").addFilter(_should_log)
        app = web.Application(client_max_size=BODY_BYTES_MAX)
        for path, route_handler in routes.items():
            handle = _handler(path, route_handler, check_access)
            app.router.add_get(path, handle)
            # HAProxy uses OPTIONS for health checks by default. A generic success would make every coordinator look
            # like the leader.
            app.router.add_route("OPTIONS", path, handle)
        if fallback is not None:
            app.router.add_route("*", r"/{rest:[\s\S]*}", self._wrap_fallback(fallback))
        self._runner = web.AppRunner(
            app,
            access_log=None,
            handle_signals=False,
            shutdown_timeout=SHUTDOWN_TIMEOUT_S,
            keepalive_timeout=IDLE_MAX_S,
            handler_cancellation=True,
            auto_decompress=False,  # see `decompression`
        )
        self._acceptor: Acceptor | None = None

    @property
    def port(self) -> int:
        """Return the port on which the server listens. If port 0 was requested, this is the assigned port after
        `start`.
        """
        return self._acceptor.port if self._acceptor is not None else self._port

    async def start(self) -> None:
        """Start the HTTP server on its configured host and port. Raises PortInUse."""
        await self._runner.setup()
        try:
            assert self._runner.server is not None
            self._acceptor = Acceptor(self._runner.server, self._tls, self._list_proxies)
            await self._acceptor.start(self._host, self._port)
        except OSError as error:
            raise PortInUse(
                f"cannot listen on {join_address(self._host, self._port)}: {error.strerror}",
                hint="choose a different port, or stop the process that is using it",
            ) from error

    async def stop(self) -> None:
        """Shut down the HTTP server gracefully. Stop accepting connections, end all streams, and wait up to
        `SHUTDOWN_TIMEOUT_S` for pending responses.
        """
        if self._acceptor is not None:
            await self._acceptor.stop()
        self._stopping.set()
        await self._runner.cleanup()

    def _wrap_fallback(self, handler: RequestHandler) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
        async def handle(request: web.Request) -> web.StreamResponse:
            response = await handler(_to_http_request(request))
            if isinstance(response, WebSocketResponse):
                return await self._upgrade(request, response)
            return _respond(response) if isinstance(response, HttpResponse) else await self._send(request, response)

        return handle

    async def _upgrade(self, request: web.Request, accepted: WebSocketResponse) -> web.StreamResponse:
        response = web.WebSocketResponse(
            protocols=(WEBSOCKET_PROTOCOL,), heartbeat=HEARTBEAT_S, max_msg_size=MESSAGE_BYTES_MAX, compress=False
        )
        response.headers.update(accepted.headers)
        socket = TextSocket(response)
        try:
            await response.prepare(request)
            await _run_until_stopped(self._stopping, accepted.serve(socket))
        finally:
            await accepted.close()
        await socket.close()
        return response

    async def _send(self, request: web.Request, stream: StreamingResponse) -> web.StreamResponse:
        response = web.StreamResponse(headers=dict(stream.headers))
        response.content_type = stream.content_type
        response.charset = "utf-8"
        try:
            await response.prepare(request)
            await _run_until_stopped(self._stopping, _pump(request, response, stream))
        finally:
            await stream.close()
        with contextlib.suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(SHUTDOWN_TIMEOUT_S):
                await response.write_eof()
        return response


def _should_log(record: logging.LogRecord) -> bool:
    """Return whether an aiohttp log record should be kept. Errors caused by malformed client requests are dropped."""
    return not record.exc_info or not isinstance(record.exc_info[1], HttpProcessingError)


async def _pump(request: web.Request, response: web.StreamResponse, stream: StreamingResponse) -> None:
    """Write a streaming response to the HTTP client. Abort the connection if a write times out.

    A normal close would wait for the client to read the buffered data.
    """
    with contextlib.suppress(ConnectionError):
        async for chunk in stream.chunks:
            try:
                async with asyncio.timeout(WRITE_TIMEOUT_S):
                    await response.write(chunk)
            except TimeoutError:
                if request.transport is not None:
                    request.transport.abort()
                return


async def _run_until_stopped(stop: asyncio.Event, work: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine until it finishes or the `stop` event is set. The coroutine `work` is also canceled if the
    calling task is canceled.
    """
    working, stopped = asyncio.create_task(work), asyncio.create_task(stop.wait())
    try:
        await asyncio.wait((working, stopped), return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in (working, stopped):
            task.cancel()
        await asyncio.wait((working, stopped))
    if not working.cancelled():
        working.result()


def _handler(
    path: str, route_handler: RouteHandler, check_access: AccessCheck
) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
    async def handle(request: web.Request) -> web.StreamResponse:
        denial = check_access(path, _caller_of(request)) if request.get_extra_info("ssl_object") is not None else None
        response = denial or route_handler(request.query)
        return _respond(response if isinstance(response, HttpResponse) else await response)

    return handle


def _caller_of(request: web.Request) -> HttpCaller:
    connection = request.get_extra_info("ssl_object")
    certificate = connection.getpeercert(binary_form=True) if connection is not None else None
    own_address = (request.get_extra_info("sockname") or ("",))[0]
    return HttpCaller.of(request.remote or "", certificate, is_local=request.remote == own_address)


def _respond(response: HttpResponse) -> web.Response:
    body = response.text.encode() if isinstance(response.text, str) else response.text
    headers = dict(response.headers)
    return web.Response(
        status=response.status, body=body, headers=headers, content_type=response.content_type, charset="utf-8"
    )


def _to_http_request(request: web.Request) -> HttpRequest:
    async def read() -> bytes:
        try:
            async with asyncio.timeout(BODY_MAX_S):
                body = await request.read()
            return decompress_body(body, request.headers.get("Content-Encoding", ""), BODY_BYTES_MAX)
        except web.HTTPRequestEntityTooLarge as error:
            raise TooLarge(f"the request body is larger than {BODY_BYTES_MAX >> 20} MiB") from error
        except TimeoutError as error:
            raise InvalidSpec(
                [FieldViolation("body", f"the request body was not received within {BODY_MAX_S:g} s")]
            ) from error

    return HttpRequest(
        verb=request.method,
        path=request.rel_url.raw_path,
        query=request.rel_url.raw_query_string,
        headers={name.lower(): value for name, value in request.headers.items()},
        caller=_caller_of(request),
        read=read,
        secure=request.get_extra_info("ssl_object") is not None,
    )
