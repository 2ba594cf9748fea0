"""TCP and HTTP health probes.

A probe opens one connection or sends one GET request. It follows no redirects and reads only a limited part of the
response. Probes use plain asyncio streams, so any number of them can run concurrently without threads.
"""

from __future__ import annotations

import asyncio
import errno
import os
from contextlib import suppress

from cloudless.adapters.host.http_client import HttpConnection, InvalidResponseError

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
        connection = HttpConnection(*await asyncio.open_connection(host, port, limit=HEAD_BYTES_MAX))
    except OSError as error:
        return f"cannot connect to port {port}: {_describe_error(error)}"
    try:
        name = f"[{host}]" if ":" in host else host
        connection.send("GET", path, {"Host": f"{name}:{port}", "User-Agent": "cloudless-probe", "Accept": "*/*"})
        status = await connection.read_status()
        with suppress(OSError):
            async with asyncio.timeout(DRAIN_S):
                await connection.discard(BODY_BYTES_MAX)
        return "" if status in SUCCESS_STATUSES else f"GET {path} returned status {status}"
    except OSError as error:
        return f"GET {path}: {_describe_error(error)}"
    except ValueError as error:
        is_empty = isinstance(error, InvalidResponseError) and not error.line
        return f"GET {path}: " + ("the connection was closed" if is_empty else "the response is not valid HTTP")
    finally:
        connection.close()


def _describe_error(error: OSError) -> str:
    if isinstance(error, ConnectionRefusedError):
        return "connection refused"
    number = error.errno
    return os.strerror(number) if number and number in errno.errorcode else str(error)
