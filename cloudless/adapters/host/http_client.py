"""A minimal HTTP/1.1 client for probes and for local servers, such as Docker and Caddy.

Each request has its own connection. The client never follows a redirect, retries or uses a proxy. `HttpConnection`
needs no thread, so its callers can set any timeout and cancel it immediately. It does not use aiohttp, which would cost
each agent 7 MB and would fail a probe because of a malformed header.
"""

from __future__ import annotations

import asyncio
import errno
import os
import re
import socket
from collections.abc import AsyncGenerator, Iterator, Mapping
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPResponse

_CHUNK_BYTES = 64 * 1024
_HEADERS_MAX = 100
_STATUS_LINE = re.compile(rb"HTTP/1\.\S* (\d{3})")


class InvalidResponseError(ValueError):
    """The response is not HTTP. `line` is the invalid line, which is empty if the server sent nothing."""

    def __init__(self, line: bytes) -> None:
        super().__init__(f"not HTTP: {line.decode(errors='replace').strip()[:40]!r}")
        self.line = line


class HttpConnection:
    """One request and its response. Methods raise OSError, or ValueError if the response is malformed."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._headers: dict[str, str] = {}

    def send(self, method: str, target: str, headers: Mapping[str, object], body: bytes = b"") -> None:
        """Queue the request. `target` must be percent-encoded, and `headers` must include `Host`."""
        fields = {"Connection": "close", **headers, **({"Content-Length": len(body)} if body else {})}
        lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        self._write(f"{method} {target} HTTP/1.1\r\n{lines}\r\n".encode() + body)

    async def send_chunk(self, data: bytes) -> None:
        """Send one part of a chunked request body. An empty part ends the body."""
        self._write(b"%x\r\n%b\r\n" % (len(data), data))
        await self._writer.drain()

    async def send_fully(self, method: str, target: str, headers: Mapping[str, object], body: bytes) -> None:
        """Send the request, and return as soon as the kernel has accepted all of it."""
        if not self._writer.is_closing():
            self._writer.transport.set_write_buffer_limits(0)
        self.send(method, target, headers, body)
        await self._writer.drain()

    async def read_status(self) -> int:
        line = await self._reader.readline()
        if (match := _STATUS_LINE.match(line)) is None:
            raise InvalidResponseError(line)
        return int(match[1])

    async def read_headers(self) -> Mapping[str, str]:
        """Return the headers, with lowercase names. Raises EOFError if they are incomplete."""
        for _ in range(_HEADERS_MAX):
            if not (line := await self._read_line()):
                return self._headers
            name, _, value = line.decode("latin-1").partition(":")
            self._headers[name.lower()] = value.strip()
        raise InvalidResponseError(line)

    async def read_body(self) -> AsyncGenerator[bytes, None]:
        """Yield the body, after `read_headers`. Raises EOFError if it is incomplete."""
        is_chunked = "chunked" in self._headers.get("transfer-encoding", "").lower()
        if not is_chunked and "content-length" not in self._headers:
            while data := await self._reader.read(_CHUNK_BYTES):
                yield data
            return
        remaining = await self._read_chunk_size() if is_chunked else int(self._headers["content-length"])
        while remaining:
            data = await self._reader.readexactly(min(remaining, _CHUNK_BYTES))
            remaining -= len(data)
            yield data
            if is_chunked and not remaining:
                await self._read_line()
                remaining = await self._read_chunk_size()

    async def read_response(self) -> tuple[int, bytes]:
        """Return the status and the body, without a size limit. The body is truncated if the server closes early."""
        status, body = await self.read_status(), bytearray()
        with suppress(EOFError):
            await self.read_headers()
            async for data in self.read_body():
                body += data
        return status, bytes(body)

    async def discard(self, size_bytes: int) -> None:
        """Read at most `size_bytes` of the remaining response without parsing it."""
        while size_bytes > 0 and (data := await self._reader.read(size_bytes)):
            size_bytes -= len(data)

    def close(self) -> None:
        # A graceful close would wait for a frozen server to accept the pending data, or to confirm the end of TLS.
        self._writer.transport.abort()

    def _write(self, data: bytes) -> None:
        if self._writer.is_closing():  # uvloop would raise RuntimeError
            raise ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET))
        self._writer.write(data)

    async def _read_chunk_size(self) -> int:
        return int((await self._read_line()).partition(b";")[0], 16)

    async def _read_line(self) -> bytes:
        if not (line := await self._reader.readline()).endswith(b"\n"):
            raise EOFError("the response is incomplete")
        return line.strip()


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
