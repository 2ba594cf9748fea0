"""Send one HTTP request to the Docker engine over a dedicated connection, with streamed bodies.

The Docker library would block a thread for the whole transfer. Docker also locks a container while it reads or writes
an archive, so the connection must be easy to abort.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from typing import NamedTuple
from urllib.parse import urlencode

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError, EngineUnavailableError
from cloudless.adapters.docker.json_query import read_error_message
from cloudless.adapters.host.http_client.single_request import InvalidResponseError, open_request, read_body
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
    endpoint, target = {"path": engine.host.removeprefix("unix://")}, f"{resource}?{urlencode(params)}"
    headers = {"Host": "docker", "Connection": "keep-alive"}
    if archive is not None:
        headers["Content-Type"] = "application/x-tar"
        archive = timer.watch(archive)
    try:
        async with open_request(endpoint, method, target, headers, archive, timer.start) as response:
            if (status := response.status) != 200:
                message = read_error_message(await read_body(response)).strip()
                raise EngineApiError(status, message or f"Docker responded with status {status}")
            async with aclosing(timer.watch(response.content.iter_chunked(_CHUNK_BYTES))) as chunks:
                yield EngineResponse(response.headers, chunks)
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
