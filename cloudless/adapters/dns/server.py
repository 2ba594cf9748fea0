"""A DNS server that listens for UDP and TCP queries on one address.

Each query is answered immediately from memory, so there is no queue. If a client exceeds its rate limit, its UDP
queries are dropped and its TCP connections are closed. If the global rate limit is exceeded, the server briefly stops
reading and leaves datagrams in the kernel's bounded receive buffer. Each client can open a limited number of TCP
connections, and idle connections are closed.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import ipaddress
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator

from loguru import logger

from cloudless.adapters.dns.rate_limiter import DnsLimits, QueryRateLimiter
from cloudless.adapters.host.server_sockets import Ancillary, bind_udp, listen_tcp, receive, reply
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.errors import PortInUse
from cloudless.ports import Clock

Respond = Callable[[bytes, str, bool], bytes | None]
"""A callback that returns the response to a DNS query.

Its arguments are the raw query, the client's address and whether the query arrived over UDP.
"""

_BATCH_SIZE = 32
_DATAGRAM_BYTES_MAX = 4_096


class DnsServer:
    """A DNS server that listens on one `host:port` address after `start` is called."""

    def __init__(self, address: str, respond: Respond, clock: Clock, limits: DnsLimits | None = None) -> None:
        self._address = address
        self._respond = respond
        self._clock = clock
        self._limits = limits or DnsLimits()
        self._rate_limiter = QueryRateLimiter(self._limits)
        self._datagrams: socket.socket | None = None
        self._server: asyncio.Server | None = None
        self._connections: Counter[str] = Counter()
        self._serving: set[asyncio.Task[None]] = set()

    async def start(self) -> int:
        """Start the DNS server and return the port on which it listens. Raises PortInUse."""
        host, port = split_address(self._address)
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            listening = listen_tcp(host, port, family)
            self._server = await asyncio.start_server(self._serve, sock=listening, limit=1 << 16)
            port = listening.getsockname()[1]
            self._datagrams = bind_udp(host, port, family)
        except OSError as error:
            await self.stop()
            hint = "set CLOUDLESS_DNS_ADDR to a free address; ports below 1024 require root or CAP_NET_BIND_SERVICE"
            raise PortInUse(
                f"cannot listen for DNS queries on {self._address}: {error.strerror or error}", hint=hint
            ) from error
        asyncio.get_running_loop().add_reader(self._datagrams, self._on_datagrams)
        return int(port)

    async def stop(self) -> None:
        if self._datagrams is not None:
            asyncio.get_running_loop().remove_reader(self._datagrams)
            self._datagrams.close()
            self._datagrams = None
        if self._server is not None:
            self._server.close()
        for task in tuple(self._serving):
            task.cancel()
        await asyncio.gather(*self._serving, return_exceptions=True)

    def _answer(self, raw: bytes, client: str, *, datagram: bool) -> bytes | None:
        with _gc_disabled():
            started_s = time.thread_time()
            response = self._respond(raw, client, datagram)
            self._rate_limiter.charge(client, time.thread_time() - started_s)
        return response

    # --- UDP ---

    def _on_datagrams(self) -> None:
        """Answer a batch of pending UDP queries. The event loop calls this method again if more are pending."""
        for _ in range(_BATCH_SIZE):
            if self._datagrams is None:
                return
            if self._rate_limiter.exhausted(self._clock.monotonic_s()):
                self._pause()
                return
            try:
                raw, sender, ancillary = receive(self._datagrams, _DATAGRAM_BYTES_MAX)
            except (BlockingIOError, InterruptedError):
                return
            except OSError as error:  # an earlier response was undeliverable, which does not affect the next query
                logger.debug("DNS: {}", error)
                continue
            self._answer_datagram(raw, sender, ancillary)

    def _answer_datagram(self, raw: bytes, sender: tuple[str, int], ancillary: Ancillary) -> None:
        client = _normalize_address(sender[0])
        # No real client uses source port 0. Replying to a service such as echo or chargen would cause an endless loop.
        if not sender[1] or not self._rate_limiter.allow(client, self._clock.monotonic_s()):
            return
        response = self._answer(raw, client, datagram=True)
        if response is not None and self._datagrams is not None:
            with contextlib.suppress(OSError):  # UDP is unreliable anyway, so the client will retry
                reply(self._datagrams, response, sender, ancillary)

    def _pause(self) -> None:
        assert self._datagrams is not None
        loop = asyncio.get_running_loop()
        loop.remove_reader(self._datagrams)
        loop.call_later(self._limits.full_pause_s, self._resume)

    def _resume(self) -> None:
        if self._datagrams is not None:
            asyncio.get_running_loop().add_reader(self._datagrams, self._on_datagrams)

    # --- TCP ---

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        client = _normalize_address(writer.get_extra_info("peername")[0])
        full = self._connections.total() >= self._limits.connections_max
        try:
            if full or self._connections[client] >= self._limits.connections_client_max:
                return
            self._connections[client] += 1
            self._serving.add(task)
            try:
                await self._answer_all(reader, writer, client)
            finally:
                self._serving.discard(task)
                self._connections[client] -= 1
                self._connections += Counter()  # removes clients that have no connections
        except (OSError, TimeoutError, asyncio.IncompleteReadError):
            return
        finally:
            writer.close()

    async def _answer_all(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, client: str) -> None:
        while True:
            async with asyncio.timeout(self._limits.idle_s):
                size = int.from_bytes(await reader.readexactly(2))
                if size > self._limits.question_bytes_max:
                    return
                raw = await reader.readexactly(size)
            if not self._rate_limiter.allow(client, self._clock.monotonic_s()):
                return
            response = self._answer(raw, client, datagram=False)
            if response is None:
                return
            writer.write(len(response).to_bytes(2) + response)
            async with asyncio.timeout(self._limits.write_s):
                await writer.drain()


@contextlib.contextmanager
def _gc_disabled() -> Iterator[None]:
    """Disable garbage collection temporarily. Otherwise, the CPU time of a collection would count toward the current
    client's rate limit.
    """
    enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if enabled:
            gc.enable()


def _normalize_address(host: str) -> str:
    """Convert a client's IP address to the canonical format in which agents report addresses.

    IPv4-mapped IPv6 addresses are converted to IPv4, and the zone ID is removed.
    """
    try:
        address = ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return host
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return str(mapped or address)
