"""Forward the console's API requests to a coordinator. The proxy adds the user's credentials and fails over between
coordinators.

A request that may have taken effect is retried only if it is a read or has an Idempotency-Key. In both directions, only
the headers that are relevant to the API are forwarded. The token and cookies never reach a coordinator. The Origin
header is also dropped, because `access_control` has already checked it.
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
ROUNDS_MAX = 3
RETRY_DELAY_S = 0.15
IDLE_TIMEOUT_S = 10.0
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
        retryable = request.verb in READ_METHODS or "idempotency-key" in request.headers
        reason = "the console has not discovered the HTTP address of any coordinator yet"
        for attempt in range(ROUNDS_MAX):
            if attempt:
                await asyncio.sleep(RETRY_DELAY_S * attempt)
            order = self._coordinators.in_order()
            for address in order:
                try:
                    response = await self._send(address, request, body)
                except NoResponseError as error:
                    reason = str(error)
                    self._coordinators.mark_failed(address)
                    if error.sent and not retryable:
                        return build_problem(
                            504,
                            "commit-uncertain",
                            reason,
                            "the request may have taken effect; check the result before you retry",
                        )
                    continue
                last = address == order[-1]
                if (
                    isinstance(response, HttpResponse)
                    and response.status == STATUS_UNAVAILABLE
                    and retryable
                    and not last
                ):
                    continue
                if not isinstance(response, HttpResponse) or response.status < 500:
                    self._coordinators.prefer(address)
                return response
        return build_problem(
            503,
            "unavailable",
            f"no coordinator is responding: {reason}",
            "check that the cluster is running",
            retryable=True,
        )

    async def _send(self, address: str, request: HttpRequest, body: bytes) -> AnyResponse:
        headers = {name: request.headers[name] for name in FORWARDED_HEADERS if name in request.headers}
        target = request.path + (f"?{request.query}" if request.query else "")
        failed = self._coordinators.failure_event(address)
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

        return replace(response, chunks=_stream_until_failed(failed, response.chunks), close=end)

    async def _open_websocket(self, address: str, target: str, failed: asyncio.Event) -> AnyResponse:
        """Connect the browser to a coordinator. Only the handshake fails over, so a command never runs twice."""
        upstream = await _run_unless_failed(failed, self._calls.open_websocket(address, target))
        if upstream is None:
            raise NoResponseError(f"{address} is no longer responding", sent=True)
        if isinstance(upstream, HttpResponse):
            return upstream
        # The socket has its own heartbeat. One slow health check must not terminate the user's shell.
        return WebSocketResponse(lambda browser: _relay_messages(browser, upstream), upstream.close)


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


async def _stream_until_failed(failed: asyncio.Event, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the chunks of a coordinator's streaming response. Stop early if the coordinator is marked as failed."""

    async def next_chunk() -> bytes:
        return await anext(chunks, b"")

    while chunk := await _run_unless_failed(failed, next_chunk()):
        yield chunk
