"""Send one HTTP request on a dedicated connection.

A request is never redirected, retried or sent through a proxy. Its target is not re-encoded, no cookies are kept, and
the response is not decompressed. The asynchronous functions have no timeout, and can be cancelled immediately.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from http.client import HTTPConnection, HTTPResponse
from typing import Any

from yarl import URL

from cloudless.adapters.host.http_client.aiohttp_loader import HttpProcessingError, ResponseHandler, aiohttp

_LINE_BYTES_MAX = 64 * 1024


class InvalidResponseError(ValueError):
    """The server has sent something other than HTTP, or has closed the connection before the end of the headers."""

    def __init__(self, detail: str = "") -> None:
        super().__init__(f"not HTTP: {detail[:40]!r}")


@asynccontextmanager
async def open_request(
    endpoint: Mapping[str, Any],
    method: str,
    target: str,
    headers: Mapping[str, str],
    body: bytes | AsyncIterator[bytes] | None = None,
    on_connected: Callable[[Callable[[], None]], None] = lambda abort: None,
) -> AsyncIterator[aiohttp.ClientResponse]:
    """Send a request, and yield the response as soon as its headers have arrived.

    `endpoint` holds the arguments of asyncio's `create_connection` or, without a `host`, `create_unix_connection`.
    `target` must be percent-encoded, and `headers` must include `Host`. An iterator `body` is resumed only after the
    kernel has accepted its previous chunk, and its exceptions propagate unchanged. `on_connected` receives a function
    that aborts the connection.

    Raises OSError, InvalidResponseError, or EOFError if the body of the response is incomplete.
    """
    loop = asyncio.get_running_loop()
    connect = loop.create_connection if "host" in endpoint else loop.create_unix_connection
    protocol = _AbortingProtocol(loop)
    stream = _StreamedBody(body, protocol) if isinstance(body, AsyncIterator) else None
    async with aiohttp.ClientSession(
        connector=_OpenConnector(protocol),
        timeout=aiohttp.ClientTimeout(),
        cookie_jar=aiohttp.DummyCookieJar(),
        skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type", "User-Agent"),
        auto_decompress=False,
        trust_env=False,
        max_line_size=_LINE_BYTES_MAX,
        max_field_size=_LINE_BYTES_MAX,
    ) as session:
        session._retry_connection = False  # aiohttp has no public setting for this.
        url, headers = URL(f"http://server{target}", encoded=True), {"Connection": "close", **headers}
        try:
            await connect(lambda: protocol, **endpoint)
            on_connected(protocol.disconnect)
            request = session.request(method, url, headers=headers, data=stream or body, allow_redirects=False)
            async with request as response:
                yield response
        except (aiohttp.ClientError, HttpProcessingError) as error:
            if stream is not None and stream.error is not None:
                raise stream.error from stream.error.__cause__
            raise _convert_error(error) from error
        finally:
            protocol.abort()
            if stream is not None:
                await stream.stop()


async def read_body(response: aiohttp.ClientResponse) -> bytes:
    """Return the body, without a size limit. It is truncated if the server closes the connection early."""
    body = bytearray()
    with suppress(aiohttp.ClientPayloadError):
        async for data in response.content.iter_any():
            body += data
    return bytes(body)


def _convert_error(error: Exception) -> Exception:
    if isinstance(error, aiohttp.ServerDisconnectedError):
        return InvalidResponseError()
    if isinstance(error, aiohttp.ClientResponseError | HttpProcessingError):
        return InvalidResponseError(" ".join(error.message.split()))
    if isinstance(error, aiohttp.ClientPayloadError):
        return EOFError("the response is incomplete")
    number = error.errno if isinstance(error, OSError) and error.errno else errno.ECONNRESET
    return OSError(number, os.strerror(number))


class _AbortingProtocol(ResponseHandler):
    def close(self) -> None:
        # A graceful close would wait for a frozen server to accept the pending data, or to confirm the end of TLS.
        self.abort()

    def disconnect(self) -> None:
        """Abort the connection. Unlike `abort`, this also fails a pending read of the body."""
        if self.transport is not None:
            self.transport.abort()


class _OpenConnector(aiohttp.BaseConnector):
    """Provides a connection that is already open. aiohttp's connectors neither accept a socket nor abort."""

    def __init__(self, protocol: ResponseHandler) -> None:
        super().__init__()
        self._protocol = protocol

    async def _create_connection(self, req: object, traces: object, timeout: object) -> ResponseHandler:
        if not self._protocol.is_connected():
            raise aiohttp.ServerDisconnectedError
        return self._protocol


class _StreamedBody(aiohttp.Payload):
    """A request body without a write buffer. `error` is the iterator's exception, which aiohttp would replace."""

    def __init__(self, chunks: AsyncIterator[bytes], protocol: ResponseHandler) -> None:
        super().__init__(chunks)
        self._protocol = protocol
        self._sender: asyncio.Task[Any] | None = None
        self.error: Exception | None = None

    async def write(self, writer: Any) -> None:
        self._sender = asyncio.current_task()
        self._get_transport().set_write_buffer_limits(0)
        writer.send_headers()
        while (chunk := await self._read_chunk()) is not None:
            await writer.write(chunk)
            await writer.drain()
            self._get_transport()  # A failed write closes the transport instead of raising an error.

    async def stop(self) -> None:
        """Return once the iterator is no longer in use."""
        if self._sender is not None:
            self._sender.cancel()
            await asyncio.gather(self._sender, return_exceptions=True)

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        raise TypeError("a streamed body cannot be decoded")

    async def _read_chunk(self) -> bytes | None:
        try:
            return await anext(self._value, None)
        except Exception as error:
            self.error = error
            raise aiohttp.ClientPayloadError("cannot read the request body") from error

    def _get_transport(self) -> asyncio.Transport:
        if (transport := self._protocol.transport) is None or transport.is_closing():
            raise ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET))
        return transport


@contextmanager
def get_blocking(socket_path: str, host: str, target: str, timeout_s: float) -> Iterator[HTTPResponse]:
    """Send a GET request to a Unix socket. Raises OSError or HTTPException.

    The timeout applies to each socket operation, so it does not depend on the event loop.
    """
    connection = HTTPConnection(host)
    with socket.socket(socket.AF_UNIX) as connection.sock:
        connection.sock.settimeout(timeout_s)
        connection.sock.connect(socket_path)
        connection.request("GET", target, headers={"Connection": "close"})
        with connection.getresponse() as response:
            yield response
