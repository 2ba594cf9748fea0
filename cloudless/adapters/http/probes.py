"""TCP and HTTP health probes.

A probe opens one connection or sends one GET request. It follows no redirects and reads only a limited part of the
response. Probes use plain asyncio streams, so any number of them can run concurrently without threads.

The HTTP probe reads only the status line, and uses no HTTP library. aiohttp and `http.client` reject some responses of
working servers, such as very long headers, or wait for the end of headers that never comes. A failed liveness probe
would then restart the task.
"""

from __future__ import annotations

import asyncio
import errno
import os

HEAD_BYTES_MAX = 16 * 1024
BODY_BYTES_MAX = 64 * 1024
DRAIN_S = 0.5
SUCCESS_STATUSES = range(200, 400)


async def probe_tcp(host: str, port: int) -> str:
    """Open and close a TCP connection. Return an error message, or "" on success. `host` must be an IP address."""
    try:
        _, writer = await asyncio.open_connection(host, port)
    except OSError as error:
        return f"cannot connect to port {port}: {_describe_error(error)}"
    writer.close()
    return ""


async def probe_http(host: str, port: int, path: str) -> str:
    """Probe an HTTP server with a GET request for `path`. Return "" if the status is between 200 and 399, and an error
    message otherwise.

    Redirects are not followed, and only the status is evaluated. A limited part of the body is read, so that the server
    is not disconnected while it responds.
    """
    try:
        reader, writer = await asyncio.open_connection(host, port, limit=HEAD_BYTES_MAX)
    except OSError as error:
        return f"cannot connect to port {port}: {_describe_error(error)}"
    try:
        name = f"[{host}]" if ":" in host else host
        head = f"GET {path} HTTP/1.1\r\nHost: {name}:{port}\r\nUser-Agent: cloudless-probe\r\nAccept: */*\r\n"
        if not writer.is_closing():  # uvloop would raise RuntimeError
            writer.write(f"{head}Connection: close\r\n\r\n".encode())
        line = await reader.readline()
        status = _read_status(line)
        if status is None:
            return f"GET {path}: " + ("the connection was closed" if not line else "the response is not valid HTTP")
        await _drain(reader)
        return "" if status in SUCCESS_STATUSES else f"GET {path} returned status {status}"
    except OSError as error:
        return f"GET {path}: {_describe_error(error)}"
    except ValueError:  # the status line exceeds the read limit
        return f"GET {path}: the response is not valid HTTP"
    finally:
        writer.close()


def _read_status(line: bytes) -> int | None:
    protocol, _, rest = line.partition(b" ")
    digits = rest[:3]
    return int(digits) if protocol.startswith(b"HTTP/1.") and len(digits) == 3 and digits.isdigit() else None


async def _drain(reader: asyncio.StreamReader) -> None:
    remaining = BODY_BYTES_MAX
    try:
        async with asyncio.timeout(DRAIN_S):
            while remaining > 0 and (data := await reader.read(remaining)):
                remaining -= len(data)
    except (TimeoutError, OSError):
        return


def _describe_error(error: OSError) -> str:
    if isinstance(error, ConnectionRefusedError):
        return "connection refused"
    number = error.errno
    return os.strerror(number) if number and number in errno.errorcode else str(error)
