"""Forward the console's API requests to a coordinator. The proxy adds the user's credentials and fails over between
coordinators.

Reads and requests with an Idempotency-Key are repeatable. Such a request moves to the new coordinator as soon as the
pool switches, but only once, so that it finishes even if all coordinators are slow. Every other request waits until its
coordinator is abandoned, and is never sent twice.

In both directions, only the headers that are relevant to the API are forwarded. The token and cookies never reach a
coordinator. The Origin header is also dropped, because `access_control` has already checked it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import suppress
from dataclasses import replace
from typing import Any, TypeVar

from cloudless.adapters.http.client import HttpClient, NoResponseError
from cloudless.adapters.http.console_assets import Assets
from cloudless.adapters.http.messages import (
    AnyResponse,
    HttpRequest,
    HttpResponse,
    WebSocket,
    WebSocketResponse,
    is_websocket_handshake,
)
from cloudless.cli.console.access_control import RequestAuthorizer, build_problem
from cloudless.cli.console.coordinator_pool import CoordinatorPool
from cloudless.errors import CloudlessError, TooLarge

FORWARDED_HEADERS = (
    "accept", "content-type", "idempotency-key", "if-match", "last-event-id", "request-timeout",
)  # fmt: skip
API_PATH_PREFIXES = ("/v1/", "/openapi.json", "/healthz")
READ_METHODS = ("GET", "HEAD")
READ_ONLY_HEADER = "cloudless-read-only"
"""The page sets this header on a request that changes nothing although it has a body, such as a dry run."""
EVENT_END = b"\n\n"
ROUNDS_MAX = 3
RETRY_DELAY_S = 0.15
IDLE_TIMEOUT_S = 10.0
STATUS_OK = 200
STATUS_UNAVAILABLE = 503
T = TypeVar("T")


class Proxy:
    """Handle browser requests by serving console files or forwarding API calls to a coordinator."""

    def __init__(
        self,
        authorizer: RequestAuthorizer,
        calls: HttpClient,
        coordinators: CoordinatorPool,
        assets: Assets | None = None,
    ) -> None:
        self._authorizer = authorizer
        self._calls = calls
        self._coordinators = coordinators
        self._assets = assets or Assets()
        self._last_request_s = -IDLE_TIMEOUT_S
        self._streams = 0

    @property
    def is_in_use(self) -> bool:
        """Return whether the console has an open stream or has sent a request recently."""
        return self._streams > 0 or asyncio.get_running_loop().time() - self._last_request_s < IDLE_TIMEOUT_S

    async def handle_request(self, request: HttpRequest) -> AnyResponse:
        """Handle an HTTP request by serving a static file or forwarding the request to a coordinator."""
        if not request.path.startswith(API_PATH_PREFIXES):
            return self._authorizer.check_page_request(request) or self._find_file(request)
        rejection = self._authorizer.check_api_request(request)
        if rejection is not None:
            return rejection
        self._last_request_s = asyncio.get_running_loop().time()
        try:
            body = await request.read()
        except CloudlessError as error:
            return build_problem(413 if isinstance(error, TooLarge) else 400, error.code, error.message)
        return await self._forward(request, body)

    def _find_file(self, request: HttpRequest) -> HttpResponse:
        asset = self._assets.find(request)
        if asset is None:
            return build_problem(404, "not-found", "the requested console file does not exist")
        return (
            asset if request.verb in READ_METHODS else build_problem(405, "wrong-verb", "console files are read-only")
        )

    async def _forward(self, request: HttpRequest, body: bytes) -> AnyResponse:
        await self._coordinators.wait_for_addresses()
        is_read = request.verb in READ_METHODS or READ_ONLY_HEADER in request.headers
        repeatable = is_read or "idempotency-key" in request.headers
        reason = "the console has not discovered the HTTP address of any coordinator yet"
        was_sent = False
        for attempt in range(ROUNDS_MAX):
            if attempt:
                await asyncio.sleep(RETRY_DELAY_S * attempt)
            order = self._coordinators.in_order()
            untried = list(order)
            while untried:
                address = self._coordinators.current if self._coordinators.current in untried else untried[0]
                untried.remove(address)
                try:
                    response = await self._send(address, request, body, may_move=repeatable and not was_sent)
                except NoResponseError as error:
                    reason = str(error)
                    was_sent = was_sent or error.sent
                    if untried:
                        self._coordinators.switch(address, untried[0])
                    if was_sent and not repeatable:
                        return _build_uncertain_problem(reason)
                    continue
                status = response.status if isinstance(response, HttpResponse) else STATUS_OK
                if status == STATUS_UNAVAILABLE and repeatable and untried:
                    continue
                if status < 500:
                    self._coordinators.switch(order[0], address)
                return response
        if was_sent and not is_read:
            return _build_uncertain_problem(reason)
        return _build_unavailable_problem(f"no coordinator is responding: {reason}")

    async def _send(self, address: str, request: HttpRequest, body: bytes, *, may_move: bool) -> AnyResponse:
        headers = {name: request.headers[name] for name in FORWARDED_HEADERS if name in request.headers}
        target = request.path + (f"?{request.query}" if request.query else "")
        events = self._coordinators.get_events(address)
        replaced, abandoned = events.replaced, events.abandoned
        failed = replaced if may_move else abandoned
        if is_websocket_handshake(request):
            return await self._open_websocket(address, target, failed)
        response = await _run_unless_failed(failed, self._calls.request(address, request.verb, target, headers, body))
        if response is None:
            raise NoResponseError(f"{address} is no longer responding", sent=True)
        if isinstance(response, HttpResponse):
            return response
        self._streams += 1
        close = response.close

        async def end() -> None:
            self._streams -= 1
            await close()

        if "last-event-id" in headers:  # The page resumes a watch on the new coordinator without losing a change.
            return replace(response, chunks=_stream_until_failed(replaced, response.chunks), close=end)
        problem = _build_unavailable_problem(f"{address} stopped responding before the end of the stream")
        return replace(response, chunks=_stream_until_failed(abandoned, response.chunks, problem), close=end)

    async def _open_websocket(self, address: str, target: str, failed: asyncio.Event) -> AnyResponse:
        """Connect the browser to a coordinator. Only the handshake fails over, so a command never runs twice."""
        upstream = await _run_unless_failed(failed, self._calls.open_websocket(address, target))
        if upstream is None:
            raise NoResponseError(f"{address} is no longer responding", sent=True)
        if isinstance(upstream, HttpResponse):
            return upstream
        # The socket has its own heartbeat. One slow health check must not terminate the user's shell.
        return WebSocketResponse(lambda browser: _relay_messages(browser, upstream), upstream.close)


def _build_uncertain_problem(reason: str) -> HttpResponse:
    hint = "the request may have taken effect; check the result before you retry"
    return build_problem(504, "commit-uncertain", reason, hint)


def _build_unavailable_problem(reason: str) -> HttpResponse:
    return build_problem(STATUS_UNAVAILABLE, "unavailable", reason, "check that the cluster is running", retryable=True)


async def _relay_messages(browser: WebSocket, upstream: WebSocket) -> None:
    """Forward messages in both directions until one of the sockets is closed and has no unread messages."""

    async def forward(source: WebSocket, destination: WebSocket) -> None:
        while (text := await source.receive()) is not None:
            with suppress(ConnectionError):  # The other direction detects the closed socket.
                await destination.send(text)

    tasks = (asyncio.create_task(forward(browser, upstream)), asyncio.create_task(forward(upstream, browser)))
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _run_unless_failed(failed: asyncio.Event, work: Coroutine[Any, Any, T]) -> T | None:
    """Run a request to a coordinator, unless the coordinator fails first. Return the request's result. If the
    `failed` event is set first, cancel the request and return None.
    """
    work_task, event_task = asyncio.create_task(work), asyncio.create_task(failed.wait())
    try:
        await asyncio.wait((work_task, event_task), return_when=asyncio.FIRST_COMPLETED)
        return work_task.result() if work_task.done() else None
    finally:
        for task in (work_task, event_task):
            task.cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.wait((work_task, event_task))


async def _stream_until_failed(
    failed: asyncio.Event, chunks: AsyncIterator[bytes], problem: HttpResponse | None = None
) -> AsyncIterator[bytes]:
    """Yield the complete server-sent events of a response. If `failed` is set first, end with `problem`."""

    async def next_chunk() -> bytes:
        return await anext(chunks, b"")

    incomplete = b""
    while chunk := await _run_unless_failed(failed, next_chunk()):
        events, end, incomplete = (incomplete + chunk).rpartition(EVENT_END)
        if end:
            yield events + end
    if chunk is None and problem is not None:
        yield f"event: problem\ndata: {problem.text!s}\n".encode()
