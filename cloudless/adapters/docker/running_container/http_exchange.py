"""Send one HTTP request to the Docker engine over a dedicated connection, with streamed bodies.

The Docker library would block a thread for the whole transfer. Docker also locks a container while it reads or writes
an archive, so the connection must be easy to abort.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from urllib.parse import urlencode

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError, EngineUnavailableError
from cloudless.adapters.docker.json_query import read_error_message
from cloudless.adapters.host.http_client import HttpConnection, InvalidResponseError
from cloudless.errors import Conflict

STALL_TIMEOUT_S = 60.0
"""A transfer without progress is aborted after this time, because Docker cannot stop a locked container."""


class HttpExchange:
    """One request and its response. Use `open_exchange` to create it."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connection = HttpConnection(reader, writer)
        self._stall_timer: asyncio.TimerHandle | None = None
        self.has_stalled = False

    def send_head(self, method: str, target: str) -> None:
        body = {"Content-Type": "application/x-tar", "Transfer-Encoding": "chunked"} if method == "PUT" else {}
        self._connection.send(method, target, {"Host": "docker", "Connection": "keep-alive", **body})
        self._record_progress()

    async def send_body(self, chunks: AsyncIterator[bytes]) -> None:
        """Send the request body. If the engine stops reading, its response contains the reason."""
        with suppress(ConnectionError):
            async for chunk in chunks:
                if chunk:
                    await self._connection.send_chunk(chunk)
                    self._record_progress()
            await self._connection.send_chunk(b"")

    async def read_head(self, *, has_body: bool = True) -> Mapping[str, str]:
        """Return the response headers, with lowercase names. Raises EngineApiError for an error response."""
        status, headers = await self._connection.read_status(), await self._connection.read_headers()
        if status == 200:
            return headers
        body = b"".join([chunk async for chunk in self.read_body()]) if has_body else b""
        raise EngineApiError(status, read_error_message(body).strip() or f"Docker responded with status {status}")

    async def read_body(self) -> AsyncGenerator[bytes, None]:
        """Yield the response body. Raises EOFError if the connection is closed before its end."""
        async with aclosing(self._connection.read_body()) as chunks:
            async for data in chunks:
                self._record_progress()
                yield data

    def close(self) -> None:
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        self._connection.close()

    def _record_progress(self) -> None:
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        self._stall_timer = asyncio.get_running_loop().call_later(STALL_TIMEOUT_S, self._abort_stalled)

    def _abort_stalled(self) -> None:
        self.has_stalled = True
        self.close()


@asynccontextmanager
async def open_exchange(engine: Engine, method: str, resource: str, **params: str) -> AsyncIterator[HttpExchange]:
    """Send the head of a request. Raises EngineUnavailableError, or Conflict if the transfer stalls."""
    exchange = None
    try:
        exchange = HttpExchange(*await asyncio.open_unix_connection(engine.host.removeprefix("unix://")))
        exchange.send_head(method, f"{resource}?{urlencode(params)}")
        yield exchange
    except (OSError, EOFError, InvalidResponseError) as error:
        if exchange is not None and exchange.has_stalled:
            raise Conflict(
                f"the copy was aborted because no data was transferred for {STALL_TIMEOUT_S:g} s",
                hint="if you use a pipe, copy to or from a local file instead",
            ) from error
        engine.request_probe()
        raise EngineUnavailableError(f"the connection to the Docker engine at {engine.host} was lost") from error
    finally:
        if exchange is not None:
            exchange.close()
