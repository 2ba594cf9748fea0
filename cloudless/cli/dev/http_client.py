"""GET requests for health checks and metrics. Each request has its own connection and deadline."""

from __future__ import annotations

import asyncio
import ssl

from cloudless.adapters.host.http_client import connect_tcp, fetch
from cloudless.core.identity.identity_uri import ANY_COORDINATOR


async def get(
    host: str,
    port: int,
    path: str = "/",
    timeout_s: float = 2.0,
    tls: ssl.SSLContext | None = None,
    server_name: str = ANY_COORDINATOR,
) -> tuple[int, str]:
    """Send a GET request and return (status, body). With TLS, the certificate must be valid for `server_name`.

    Raises OSError, TimeoutError, or ValueError if the response is not HTTP.
    """
    async with asyncio.timeout(timeout_s):
        connected = await connect_tcp(host, port, tls, server_name)
        status, body = await fetch(connected, "GET", path, {"Host": f"{host}:{port}"})
    return status, body.decode(errors="replace")


async def read_metric(host: str, port: int, name: str, tls: ssl.SSLContext | None = None) -> float | None:
    """Fetch the value of a Prometheus metric. Return the first sample, or None if the metric is unavailable."""
    try:
        _, body = await get(host, port, "/metrics", tls=tls)
    except (OSError, TimeoutError, ValueError):
        return None
    for line in body.splitlines():
        head, _, value = line.rpartition(" ")
        if head == name or head.startswith(name + "{"):
            return float(value)
    return None
