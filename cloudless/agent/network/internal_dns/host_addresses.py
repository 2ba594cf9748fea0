"""Resolve the addresses of nodes that advertise a host name.

The agent resolves these names because they may be defined only in this host's /etc/hosts.
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from cloudless.core.cluster.seeds.addresses import is_ip
from cloudless.core.network.service_map import ServiceMap

LOOKUPS_MAX = 2
FIRST_WAIT_S = 0.3
CACHE_TTL_S = 15.0


class HostAddresses:
    """Resolves host names in the background. If a lookup fails, the last known address stays in use."""

    def __init__(self) -> None:
        self._addresses: dict[str, str] = {}
        self._lookups: dict[str, tuple[float, asyncio.Future[None]]] = {}
        self._threads = ThreadPoolExecutor(LOOKUPS_MAX, thread_name_prefix="node-names")

    async def find(self, services: ServiceMap) -> Mapping[str, str]:
        """Return the cached IP addresses of nodes, keyed by host name. Waits briefly for the first lookup of a new
        name.
        """
        hosts = {node.host for node in services.nodes if node.host and not is_ip(node.host.strip("[]"))}
        for host, (started_s, lookup) in list(self._lookups.items()):
            if host not in hosts:
                del self._lookups[host]
                self._addresses.pop(host, None)
            elif lookup.done() and time.monotonic() - started_s > CACHE_TTL_S:
                self._start_lookup(host)
        if new := [self._start_lookup(host) for host in hosts - self._lookups.keys()]:
            await asyncio.wait(new, timeout=FIRST_WAIT_S)
        return dict(self._addresses)

    def _start_lookup(self, host: str) -> asyncio.Future[None]:
        lookup = asyncio.get_running_loop().run_in_executor(self._threads, self._look_up, host)
        self._lookups[host] = time.monotonic(), lookup
        return lookup

    def _look_up(self, host: str) -> None:
        with suppress(OSError, ValueError):
            results = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            *_, address = min(results, key=lambda result: result[0] != socket.AF_INET)
            self._addresses[host] = str(address[0])
