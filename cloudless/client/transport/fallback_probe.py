"""Detect in the background whether coordinators listen on the uncommon API port.

A firewall may drop the packets to either port. Trying the addresses one after another would therefore delay the errors
of a cluster on the common ports, and use up the timeout before it reaches a cluster on the uncommon ports.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterable
from contextlib import suppress

from cloudless.core.cluster.seeds.addresses import split_address

CONNECT_TIMEOUT_S = 1.0


class FallbackProbe:
    """Opens TCP connections concurrently and sends no data. `open_addresses` holds the addresses that accepted one."""

    def __init__(self) -> None:
        self.open_addresses: set[str] = set()
        self._started: set[str] = set()
        self._finished: set[str] = set()
        self._running: set[str] = set()

    def start(self, addresses: Iterable[str]) -> None:
        """Probe each address that is neither known to be open nor being probed."""
        for address in set(addresses) - self.open_addresses - self._running:
            self._started.add(address)
            self._running.add(address)
            threading.Thread(target=self._connect, args=(address,), name="fallback-probe", daemon=True).start()

    @property
    def is_pending(self) -> bool:
        """Whether the first probe of any address is still running."""
        return self._started != self._finished

    def _connect(self, address: str) -> None:
        with suppress(OSError, ValueError), socket.create_connection(split_address(address), CONNECT_TIMEOUT_S):
            self.open_addresses.add(address)
        self._finished.add(address)
        self._running.discard(address)
