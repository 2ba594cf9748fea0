"""A small HTTP server on aiohttp: fixed paths, each answered by a function at the time of asking, and one function for
all other paths and verbs.

With a TLS context a fixed path is for callers who are let in; the other function judges its callers itself. Who does
not end the handshake, or asks for nothing, is thrown out.

Streams end when their caller goes, when a piece is not taken for `TAKE_MAX_S`, or when the server stops: then their
last byte says that this is all, so that whoever reads goes elsewhere at once.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import ssl
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from typing import Any

from cloudless.adapters.http.accepting import Accepting
from cloudless.adapters.http.exchange import Answering, HttpAnswer, HttpCaller, HttpRequest, Stream
from cloudless.adapters.http.library import HttpProcessingError, web
from cloudless.adapters.http.unpacking import unpack
from cloudless.core.discovery.addresses import join_address, split_address
from cloudless.errors import InvalidSpec, PortInUse, Problem, TooLarge

BODY_BYTES_MAX = 2 << 20
"""As over gRPC: twice the largest manifest."""
BODY_MAX_S = 10.0
TAKE_MAX_S = 30.0
IDLE_MAX_S = 20.0
STOP_S = 0.2

Page = Callable[[Mapping[str, str]], HttpAnswer | Awaitable[HttpAnswer]]
"""Answers a fixed path, given the query."""

Refuse = Callable[[str, HttpCaller], HttpAnswer | None]
"""Returns the answer for a caller who may not have a fixed path, None if it may."""


class HttpServer:
    """Serves `routes` (path → function of the query) on `host:port`: GET, HEAD and OPTIONS; `rest` answers all else.

    With `tls`, `refuse` judges who asks for one of `routes`.
    """

    def __init__(
        self,
        address: str,
        routes: Mapping[str, Page],
        rest: Answering | None = None,
        *,
        tls: ssl.SSLContext | None = None,
        refuse: Refuse = lambda path, caller: None,
    ) -> None:
        self._host, self._port = split_address(address)
        self._tls = tls
        self._stopping = asyncio.Event()
        logging.getLogger("aiohttp.server").addFilter(_is_our_fault)
        app = web.Application(client_max_size=BODY_BYTES_MAX)
        for path, answer in routes.items():
            handle = _handler(path, answer, refuse)
            app.router.add_get(path, handle)
            # By which HAProxy asks unless it is told otherwise: "yes, here I am" would make everybody the leader.
            app.router.add_route("OPTIONS", path, handle)
        if rest is not None:
            app.router.add_route("*", r"/{rest:[\s\S]*}", self._rest(rest))
        self._runner = web.AppRunner(
            app,
            access_log=None,
            handle_signals=False,
            shutdown_timeout=STOP_S,
            keepalive_timeout=IDLE_MAX_S,
            handler_cancellation=True,
            auto_decompress=False,  # see `unpacking`
        )
        self._accepting: Accepting | None = None

    @property
    def port(self) -> int:
        """Return the port it listens on, once it does: the one that was asked for, or found if that was 0."""
        return self._accepting.port if self._accepting is not None else self._port

    @property
    def connection_count(self) -> int:
        return len(self._runner.server.connections) if self._runner.server is not None else 0

    async def start(self) -> None:
        """Listen. Raises PortInUse."""
        await self._runner.setup()
        try:
            assert self._runner.server is not None
            self._accepting = Accepting(self._runner.server, self._tls)
            await self._accepting.start(self._host, self._port)
        except OSError as error:
            raise PortInUse(
                f"cannot listen on {join_address(self._host, self._port)}: {error.strerror}",
                hint="choose another port, or end its owner",
            ) from error

    async def stop(self) -> None:
        """Take no more, end streams, finish answers within `STOP_S`."""
        if self._accepting is not None:
            await self._accepting.stop()
        self._stopping.set()
        await self._runner.cleanup()

    def _rest(self, answering: Answering) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
        async def handle(request: web.Request) -> web.StreamResponse:
            given = await answering(_to_asked(request))
            return _respond(given) if isinstance(given, HttpAnswer) else await self._send(request, given)

        return handle

    async def _send(self, request: web.Request, stream: Stream) -> web.StreamResponse:
        response = web.StreamResponse(headers=dict(stream.headers))
        response.content_type = stream.content_type
        response.charset = "utf-8"
        try:
            await response.prepare(request)
            await _until(self._stopping, _pump(request, response, stream))
        finally:
            await stream.close()
        with contextlib.suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(STOP_S):
                await response.write_eof()
        return response


def _is_our_fault(line: logging.LogRecord) -> bool:
    """Return whether a line of the library's is to be seen: that strangers send what is no HTTP is no error here."""
    return line.exc_info is None or not isinstance(line.exc_info[1], HttpProcessingError)


async def _pump(request: web.Request, response: web.StreamResponse, stream: Stream) -> None:
    """Send pieces until there are no more, or they are not taken any more: then the connection is broken off.

    Closing it would wait for somebody to take what is on its way.
    """
    with contextlib.suppress(ConnectionError):
        async for piece in stream.pieces:
            try:
                async with asyncio.timeout(TAKE_MAX_S):
                    await response.write(piece)
            except TimeoutError:
                if request.transport is not None:
                    request.transport.abort()
                return


async def _until(stop: asyncio.Event, work: Coroutine[Any, Any, None]) -> None:
    """Await `work`, but end it when `stop` is set, or when this is cancelled."""
    working, stopped = asyncio.create_task(work), asyncio.create_task(stop.wait())
    try:
        await asyncio.wait((working, stopped), return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in (working, stopped):
            task.cancel()
        await asyncio.wait((working, stopped))
    if not working.cancelled():
        working.result()


def _handler(path: str, answer: Page, refuse: Refuse) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
    async def handle(request: web.Request) -> web.StreamResponse:
        refused = refuse(path, _caller_of(request)) if request.get_extra_info("ssl_object") is not None else None
        found = refused or answer(request.query)
        return _respond(found if isinstance(found, HttpAnswer) else await found)

    return handle


def _caller_of(request: web.Request) -> HttpCaller:
    connection = request.get_extra_info("ssl_object")
    shown = connection.getpeercert(binary_form=True) if connection is not None else None
    return HttpCaller.of(request.remote or "", shown)


def _respond(given: HttpAnswer) -> web.Response:
    body = given.text.encode() if isinstance(given.text, str) else given.text
    headers = dict(given.headers)
    return web.Response(
        status=given.status, body=body, headers=headers, content_type=given.content_type, charset="utf-8"
    )


def _to_asked(request: web.Request) -> HttpRequest:
    async def read() -> bytes:
        try:
            async with asyncio.timeout(BODY_MAX_S):
                body = await request.read()
            return unpack(body, request.headers.get("Content-Encoding", ""), BODY_BYTES_MAX)
        except web.HTTPRequestEntityTooLarge as error:
            raise TooLarge(f"the body is larger than {BODY_BYTES_MAX >> 20} MiB") from error
        except TimeoutError as error:
            raise InvalidSpec([Problem("body", f"did not come within {BODY_MAX_S:g} s")]) from error

    return HttpRequest(
        verb=request.method,
        path=request.rel_url.raw_path,
        query=request.rel_url.raw_query_string,
        headers={name.lower(): value for name, value in request.headers.items()},
        caller=_caller_of(request),
        read=read,
        secure=request.get_extra_info("ssl_object") is not None,
    )
