"""Send one HTTP request to the Docker engine over a dedicated connection, with streamed bodies.

Docker locks a container while it reads or writes an archive, so the connection must be easy to abort, which the Docker
library does not allow.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from http.client import HTTPResponse
from typing import NamedTuple
from urllib.parse import urlencode

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError, EngineUnavailableError
from cloudless.adapters.docker.json_query import read_error_message
from cloudless.adapters.host.http_client import InvalidResponseError, ThreadedConnection, connect_unix, read_body
from cloudless.errors import Conflict

_CHUNK_BYTES = 64 * 1024
STALL_TIMEOUT_S = 60.0
"""A transfer without progress is aborted after this time, because Docker cannot stop a locked container."""


class EngineResponse(NamedTuple):
    headers: Mapping[str, str]
    chunks: AsyncIterator[bytes]


class _StallTimer:
    """Aborts a connection after `STALL_TIMEOUT_S` without progress, even while no task is reading from it."""

    def __init__(self) -> None:
        self._abort: Callable[[], None] = lambda: None
        self._timer: asyncio.TimerHandle | None = None
        self.has_expired = False

    def start(self, abort: Callable[[], None]) -> None:
        self._abort = abort
        self._restart()

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    async def watch(self, chunks: AsyncIterable[bytes]) -> AsyncGenerator[bytes, None]:
        async for chunk in chunks:
            if chunk:
                self._restart()
                yield chunk

    def _restart(self) -> None:
        self.stop()
        self._timer = asyncio.get_running_loop().call_later(STALL_TIMEOUT_S, self._expire)

    def _expire(self) -> None:
        self.has_expired = True
        self._abort()


@asynccontextmanager
async def open_exchange(
    engine: Engine, method: str, resource: str, archive: AsyncIterator[bytes] | None = None, **params: str
) -> AsyncIterator[EngineResponse]:
    """Send a request, and yield its successful response. The engine can respond before it has read all of `archive`.

    Raises EngineApiError, EngineUnavailableError, or Conflict if the transfer stalls.
    """
    timer = _StallTimer()
    headers = {"Host": "docker"}
    if archive is not None:
        headers |= {"Content-Type": "application/x-tar", "Transfer-Encoding": "chunked"}
    try:
        with ThreadedConnection(connect_unix(engine.host.removeprefix("unix://"))) as connection:
            timer.start(connection.abort)
            await connection.run(_send_head, connection, method, f"{resource}?{urlencode(params)}", headers)
            response = await _receive_head(connection, timer.watch(archive) if archive is not None else None)
            if (status := response.status) != 200:
                message = read_error_message(await connection.run(read_body, response)).strip()
                raise EngineApiError(status, message or f"Docker responded with status {status}")
            async with aclosing(timer.watch(_read_chunks(connection, response))) as chunks:
                yield EngineResponse({name.lower(): value for name, value in response.getheaders()}, chunks)
    except (OSError, EOFError, InvalidResponseError) as error:
        if timer.has_expired:
            raise Conflict(
                f"the copy was aborted because no data was transferred for {STALL_TIMEOUT_S:g} s",
                hint="if you use a pipe, copy to or from a local file instead",
            ) from error
        engine.request_probe()
        raise EngineUnavailableError(f"the connection to the Docker engine at {engine.host} was lost") from error
    finally:
        timer.stop()


def _send_head(connection: ThreadedConnection, method: str, target: str, headers: Mapping[str, str]) -> None:
    connection.http.putrequest(method, target, skip_host=True)
    for name, value in headers.items():
        connection.http.putheader(name, value)
    connection.http.endheaders()


async def _receive_head(connection: ThreadedConnection, body: AsyncIterator[bytes] | None) -> HTTPResponse:
    """Upload the body until the response arrives. The errors of `body` propagate unchanged."""
    if body is None:
        return await connection.run(connection.read_head)
    tasks = asyncio.create_task(connection.run(connection.read_head)), asyncio.create_task(_upload(connection, body))
    receiving, uploading = tasks
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        if uploading.done():
            uploading.result()
        return await receiving
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _upload(connection: ThreadedConnection, body: AsyncIterator[bytes]) -> None:
    async def send(chunk: bytes) -> bool:
        try:
            await connection.run(connection.send, b"%x\r\n%b\r\n" % (len(chunk), chunk))
        except OSError:
            return False  # The response has the reason.
        return True

    async for chunk in body:
        if not await send(chunk):
            return
    await send(b"")


async def _read_chunks(connection: ThreadedConnection, response: HTTPResponse) -> AsyncIterator[bytes]:
    while chunk := await connection.run(response.read1, _CHUNK_BYTES):
        yield chunk
    if response.length:
        raise EOFError("the response is incomplete")
