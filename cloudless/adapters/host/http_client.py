"""Send one HTTP request on a dedicated connection with `http.client`.

A request is never redirected, retried or sent through a proxy. An asynchronous request has threads of its own, so a
hung server cannot exhaust a shared pool. It has no timeout, but cancelling it ends these threads immediately. aiohttp
and urllib3 are not used, because they would add 8 MB and 0.6 MB to every agent.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import ssl
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse, IncompleteRead
from typing import Any, Self, TypeVar

T = TypeVar("T")


class InvalidResponseError(ValueError):
    """The server has sent something other than HTTP, or has closed the connection too early."""


class ThreadedConnection:
    """An open socket for one request. Use it in `with`, and pass the blocking methods of `http` to `run`."""

    def __init__(self, connected: socket.socket) -> None:
        connected.setblocking(True)
        self.http = HTTPConnection("server")
        self.http.sock, self.http.auto_open = connected, False
        # `http.client` may close its descriptor in a thread at any time, so `abort` needs a descriptor of its own.
        self._handle = socket.socket(fileno=os.dup(connected.fileno()))
        self._threads = ThreadPoolExecutor(2, "http")  # One thread can send a body while the other receives.
        self._response: HTTPResponse | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.abort()
        self._threads.shutdown(cancel_futures=True)  # No call blocks after the abort.
        for resource in (self._response, self.http, self._handle):
            if resource is not None:
                resource.close()

    def abort(self) -> None:
        """End all pending calls. The server still receives the data that has been sent."""
        with suppress(OSError):
            self._handle.shutdown(socket.SHUT_RDWR)

    async def run(self, function: Callable[..., T], *arguments: Any) -> T:
        """Raises OSError or InvalidResponseError."""
        try:
            result = self._threads.submit(function, *arguments)
        except RuntimeError as error:
            raise OSError(errno.EAGAIN, f"cannot start a thread for an HTTP request: {error}") from error
        try:
            return await asyncio.wrap_future(result)
        except HTTPException as error:
            raise InvalidResponseError(f"not HTTP: {str(error).strip()[:60]!r}") from error

    def send(self, data: bytes) -> None:
        """Block until a part of the body has been sent, even during `read_head`. TLS is not supported."""
        self._handle.sendall(data)

    def read_head(self) -> HTTPResponse:
        """Block until the headers of the response have arrived."""
        self._response = self.http.getresponse()
        return self._response


def connect_unix(path: str) -> socket.socket:
    """Raises OSError instead of blocking if the server accepts no more connections."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.setblocking(False)
        connection.connect(path)
        return connection.dup()


async def connect_tcp(host: str, port: int, tls: ssl.SSLContext | None = None, server_name: str = "") -> socket.socket:
    """The TLS handshake happens during the request. `server_name` defaults to `host`. Raises OSError."""
    transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, host, port)
    try:
        connected = socket.socket(fileno=os.dup(transport.get_extra_info("socket").fileno()))
    finally:
        transport.abort()
    if tls is None:
        return connected
    return tls.wrap_socket(connected, server_hostname=server_name or host, do_handshake_on_connect=False)


async def fetch(
    connected: socket.socket,
    method: str,
    target: str,
    headers: Mapping[str, str],
    body: bytes | None = None,
    on_sent: Callable[[], None] = lambda: None,
) -> tuple[int, bytes]:
    """Return the status and the body of the response, and close the socket. Raises OSError or InvalidResponseError.

    `target` must be percent-encoded, and `headers` must include `Host`. `on_sent` is called on the event loop once the
    kernel has accepted the whole request, and its errors propagate.
    """

    def receive() -> tuple[int, bytes]:
        response = connection.read_head()
        return response.status, read_body(response)

    with ThreadedConnection(connected) as connection:
        await connection.run(connection.http.request, method, target, body, {"Connection": "close", **headers})
        on_sent()
        return await connection.run(receive)


def read_body(response: HTTPResponse) -> bytes:
    """Block until the body has arrived. It is truncated if the server closes the connection early."""
    try:
        return response.read()
    except IncompleteRead as error:
        return error.partial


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
