"""Test whether hosts can reach a coordinator's new ports, before the coordinator starts to depend on them.

The coordinator opens temporary listeners that send a fixed greeting. The greeting distinguishes these listeners from
another program that uses or intercepts the port.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable
from contextlib import closing

from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.core.cluster.seeds.common_ports import UNCOMMON_PORTS, port_of
from cloudless.errors import Conflict, FieldViolation, InvalidSpec

GREETING = b"cloudless port test\n"
PROBE_TIMEOUT_S = 3.0
OPEN_S = 30.0
ADDRESSES_MAX = 64


class TrialListeners:
    """Temporary listeners that close automatically, so an abandoned test leaves nothing behind."""

    def __init__(self, open_s: float = OPEN_S) -> None:
        self._open_s = open_s
        self._servers: list[asyncio.Server] = []
        self._timer: asyncio.TimerHandle | None = None
        self._lock = asyncio.Lock()

    async def open(self, addresses: Iterable[str]) -> None:
        """Listen on all addresses, or extend the time if the listeners are already open. Raises Conflict."""
        async with self._lock:
            if self._timer is not None:
                self._timer.cancel()
            try:
                for address in () if self._servers else dict.fromkeys(addresses):
                    self._servers.append(await _listen(address))
            except BaseException:
                self.close()
                raise
            self._timer = asyncio.get_running_loop().call_later(self._open_s, self.close)

    def close(self) -> None:
        while self._servers:
            self._servers.pop().close()


async def probe_trial_listeners(addresses: Iterable[str]) -> dict[str, str]:
    """Connect to the listeners concurrently, and return the error for each address that fails.

    Raises InvalidSpec for any other port than a coordinator's new ports, so that a request cannot scan the network.
    """
    unique = list(dict.fromkeys(addresses))
    if len(unique) > ADDRESSES_MAX or any(port_of(address) not in UNCOMMON_PORTS.values() for address in unique):
        raise InvalidSpec(
            [FieldViolation("addresses", f"must be at most {ADDRESSES_MAX} new addresses of coordinators")]
        )
    errors = await asyncio.gather(*map(_probe, unique))
    return {address: error for address, error in zip(unique, errors, strict=True) if error}


async def _listen(address: str) -> asyncio.Server:
    host, port = split_address(address)
    try:
        # asyncio restricts a socket on `::` to IPv6, whereas gRPC and etcd also accept IPv4 there.
        return await asyncio.start_server(_greet, None if host in ("", "::") else host, port)
    except OSError as error:
        raise Conflict(f"cannot listen on port {port}: {_describe(error)}") from error


def _greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(GREETING)
    writer.close()


async def _probe(address: str) -> str:
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(*split_address(address))
            with closing(writer):
                greeting = await reader.readline()
    except TimeoutError:
        return "no response"
    except OSError as error:
        return _describe(error)
    except ValueError as error:
        return str(error)
    return "" if greeting == GREETING else "another program responded"


def _describe(error: OSError) -> str:
    return os.strerror(error.errno).lower() if error.errno and error.errno > 0 else str(error)
