"""Observe over HTTP when services stop serving the old version and start serving the new version."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

PROBE_INTERVAL_S = 0.02
_PROBE_TIMEOUT_S = 0.5
ROUTE_HOST = "bench.test"


@dataclass(slots=True)
class Observation:
    """The responses of one service. Times are from `time.perf_counter`, and are None until such a response arrives."""

    new_version: str
    last_old_s: float | None = None
    first_new_s: float | None = None

    def record(self, version: str, now_s: float) -> None:
        if self.first_new_s is not None:
            return
        if version == self.new_version:
            self.first_new_s = now_s
        else:
            self.last_old_s = now_s

    @property
    def downtime_s(self) -> float:
        if self.first_new_s is None or self.last_old_s is None:
            raise RuntimeError("the service did not respond with both the old and the new version")
        return self.first_new_s - self.last_old_s


async def observe(
    host: str, ports: Sequence[int], new_version: str, interval_s: float, route: str = ROUTE_HOST
) -> list[Observation]:
    """Probe each port until it serves the new version.

    Every probe uses a new connection and starts on schedule, so a dropped packet does not delay the next probe.
    """
    observations = {port: Observation(new_version) for port in ports}
    async with asyncio.TaskGroup() as probes:
        while pending := [port for port in ports if observations[port].first_new_s is None]:
            for port in pending:
                probes.create_task(_probe((host, port), route, observations[port]))
            await asyncio.sleep(interval_s)
    return list(observations.values())


async def _probe(address: tuple[str, int], route: str, observation: Observation) -> None:
    loop, response = asyncio.get_running_loop(), b""
    with socket.socket() as connection, suppress(OSError):
        connection.setblocking(False)
        async with asyncio.timeout(_PROBE_TIMEOUT_S):
            await loop.sock_connect(connection, address)
            await loop.sock_sendall(connection, f"GET /version HTTP/1.0\r\nHost: {route}\r\n\r\n".encode())
            while chunk := await loop.sock_recv(connection, 4096):
                response += chunk
    header, _, body = response.partition(b"\r\n\r\n")
    if header.split()[1:2] == [b"200"] and body.endswith(b"\n"):
        observation.record(body.decode().strip(), time.perf_counter())
