"""An asynchronous HTTP client. It uses the same response types as the HTTP server.

The client distinguishes a server that is unreachable or disconnects early from a server that returns an error. Only the
first case is a reason to try another server. The client does not follow redirects, cache responses or decompress them.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Mapping
from types import TracebackType

from yarl import URL

from cloudless.adapters.http.aiohttp_loader import aiohttp
from cloudless.adapters.http.messages import HttpResponse, StreamingResponse
from cloudless.adapters.http.websocket import HEARTBEAT_S, TextSocket

CONNECT_MAX_S = 8.0
"""The timeout for a new connection. It includes the TLS handshake, which an overloaded server delays."""
RESPONSE_BYTES_MAX = 64 << 20
EVENT_STREAM = "text/event-stream"
FORWARDED_HEADERS = ("ETag", "Retry-After", "Cache-Control", "Allow")


class NoResponseError(Exception):
    """The server did not respond. If `sent` is true, the server may still have received the request."""

    def __init__(self, reason: str, *, sent: bool) -> None:
        super().__init__(reason)
        self.sent = sent


class HttpClient:
    """An HTTP client with a connection pool.

    If `tls` is None, the client uses plain HTTP. Otherwise it verifies every server's certificate against
    `server_name`.
    """

    def __init__(self, tls: ssl.SSLContext | None, server_name: str) -> None:
        connector = aiohttp.TCPConnector(limit=0, keepalive_timeout=15.0)
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_MAX_S)
        self._session = aiohttp.ClientSession(connector=connector, timeout=timeout, auto_decompress=False)
        self._tls = tls
        self._server_name = server_name

    async def __aenter__(self) -> HttpClient:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._session.close()

    def renew(self, tls: ssl.SSLContext | None) -> None:
        """Switch to a new TLS configuration for all future connections."""
        self._tls = tls

    async def request(
        self, address: str, verb: str, target: str, headers: Mapping[str, str] | None = None, body: bytes = b""
    ) -> HttpResponse | StreamingResponse:
        """Send a request to `address` (`host:port`) and return the response.

        `target` is the path and the query, already percent-encoded. Raises NoResponseError.
        """
        url = self._build_url(address, target)
        try:
            response = await self._session.request(
                verb,
                url,
                headers=dict(headers or {}),
                data=body or None,
                allow_redirects=False,
                ssl=self._tls or True,
                server_hostname=self._server_name if self._tls else None,
            )
        except (aiohttp.ClientError, OSError, TimeoutError) as error:
            raise _to_no_response_error(address, error) from error
        if response.content_type == EVENT_STREAM and response.status == 200:
            return StreamingResponse(
                EVENT_STREAM, _iter_chunks(response), _StreamCloser(response), _forwarded_headers(response)
            )
        try:
            content = await _read_body(response)
        except (aiohttp.ClientError, OSError, TimeoutError) as error:
            raise _to_no_response_error(address, error) from error
        finally:
            response.release()  # closes the connection if it has unread data
        return HttpResponse(response.status, content, response.content_type, _forwarded_headers(response))

    async def open_websocket(self, address: str, target: str) -> TextSocket | HttpResponse:
        """Open a WebSocket, or return the status with which the server has rejected it. Raises NoResponseError."""
        try:
            socket = await self._session.ws_connect(
                self._build_url(address, target),
                heartbeat=HEARTBEAT_S,
                ssl=self._tls or True,
                server_hostname=self._server_name if self._tls else None,
            )
        except aiohttp.WSServerHandshakeError as error:
            return HttpResponse(max(error.status, 400), f"{address} has rejected the WebSocket handshake\n")
        except (aiohttp.ClientError, OSError, TimeoutError) as error:
            raise _to_no_response_error(address, error) from error
        return TextSocket(socket)

    def _build_url(self, address: str, target: str) -> URL:
        return URL(f"{'https' if self._tls else 'http'}://{address}{target}", encoded=True)


async def _read_body(response: aiohttp.ClientResponse) -> bytes:
    """Read the response body. Raises aiohttp.ClientPayloadError if the body is too large."""
    chunks, size = [], 0
    async for chunk in response.content.iter_any():
        chunks.append(chunk)
        size += len(chunk)
        if size > RESPONSE_BYTES_MAX:
            raise aiohttp.ClientPayloadError(f"the response is larger than {RESPONSE_BYTES_MAX >> 20} MiB")
    return b"".join(chunks)


def _to_no_response_error(address: str, error: Exception) -> NoResponseError:
    sent = not isinstance(error, aiohttp.ClientConnectorError | aiohttp.ServerTimeoutError)
    return NoResponseError(f"{address}: {error or type(error).__name__}", sent=sent)


def _forwarded_headers(response: aiohttp.ClientResponse) -> dict[str, str]:
    return {name: response.headers[name] for name in FORWARDED_HEADERS if name in response.headers}


async def _iter_chunks(response: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
    """Yield the chunks of a response until the stream ends or is interrupted.

    Both cases end the iteration normally. The consumer can distinguish them by the last event.
    """
    try:
        async for chunk in response.content.iter_any():
            yield chunk
    except (aiohttp.ClientError, OSError, TimeoutError):
        return


class _StreamCloser:
    """A callback that ends a streaming response by closing its connection, which cannot be reused."""

    def __init__(self, response: aiohttp.ClientResponse) -> None:
        self._response = response

    async def __call__(self) -> None:
        self._response.close()
        await asyncio.sleep(0)
