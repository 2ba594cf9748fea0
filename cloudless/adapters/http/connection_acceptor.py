"""Accept connections for an HTTP server, subject to connection limits.

Each TLS connection uses about a third of a megabyte, and its handshake takes a few milliseconds on the event loop, even
if the peer never sends a request. Connections are therefore limited per address and in total. Excess connections are
closed immediately, before the TLS handshake.

A handshake times out after `HANDSHAKE_MAX_S`, or after `CONTENDED_HANDSHAKE_MAX_S` if another connection needs its
slot. A legitimate handshake takes a few milliseconds, so idle connections cannot block other clients for long.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable, Collection, Coroutine
from dataclasses import dataclass

from loguru import logger

from cloudless.adapters.host.server_sockets import listen_tcp
from cloudless.adapters.http.aiohttp_loader import web

HANDSHAKE_MAX_S = 10.0
CONTENDED_HANDSHAKE_MAX_S = 1.0
CONNECTIONS_PER_ADDRESS_MAX = 48
CONNECTIONS_PER_PROXY_MAX = 192
"""The limit for a proxy of the published console, which carries the requests and streams of many users."""
CONNECTIONS_MAX = 384
SEND_TIMEOUT_S = 30.0
"""The kernel closes a connection if the client does not accept response data for this long."""
ACCEPT_RETRY_DELAY_S = 0.5
BACKLOG = 128


@dataclass(frozen=True, slots=True)
class _Handshake:
    """A TLS handshake in progress."""

    peer_host: str
    since_s: float


class Acceptor:
    """Accept connections for an aiohttp server on one host and port. If `tls` is None, use plain HTTP."""

    def __init__(
        self, server: web.Server, tls: ssl.SSLContext | None, list_proxies: Callable[[], Collection[str]] = tuple
    ) -> None:
        self._list_proxies = list_proxies
        self._server = server
        self._tls = tls
        self._handshakes: dict[asyncio.Task[None], _Handshake] = {}
        self._listeners: list[socket.socket] = []
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def port(self) -> int:
        """Return the port of the first listening socket, or 0 if there is no socket yet."""
        return int(self._listeners[0].getsockname()[1]) if self._listeners else 0

    async def start(self, host: str, port: int) -> None:
        """Start listening on all IP addresses that `host` resolves to. Raises OSError."""
        loop = asyncio.get_running_loop()
        address_infos = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        for family, address in sorted({(info[0], info[4][:2]) for info in address_infos}):
            listener = listen_tcp(str(address[0]), int(address[1]), family, BACKLOG)
            self._listeners.append(listener)
            self._start_task(self._accept_on(listener))

    async def stop(self) -> None:
        """Stop accepting connections. Established connections stay open."""
        for task in tuple(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        while self._listeners:
            self._listeners.pop().close()

    async def _accept_on(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                connection, peer_address = await loop.sock_accept(listener)
            except OSError as error:
                # The process is out of file descriptors, or the peer has already disconnected.
                logger.warning("cannot accept HTTP connections: {}", error)
                await asyncio.sleep(ACCEPT_RETRY_DELAY_S)
                continue
            peer_host = str(peer_address[0])
            if self._try_admit(peer_host, self._find_limit(connection, peer_host), loop.time()):
                self._handshakes[self._start_task(self._set_up_connection(connection))] = _Handshake(
                    peer_host, loop.time()
                )
            else:
                connection.close()

    def _find_limit(self, connection: socket.socket, peer_host: str) -> int:
        proxies = self._list_proxies()
        # The proxy on this host may be listed by its DNS name.
        is_proxy = proxies and (peer_host in proxies or peer_host == connection.getsockname()[0])
        return CONNECTIONS_PER_PROXY_MAX if is_proxy else CONNECTIONS_PER_ADDRESS_MAX

    def _try_admit(self, peer_host: str, host_limit: int, now_s: float) -> bool:
        """Return whether a new connection from `peer_host` is within the connection limits.

        If a limit is reached, the oldest pending handshake may be canceled to make space.
        """
        connected_hosts = [(connection.peername or ("",))[0] for connection in self._server.connections]
        host_handshakes = [task for task, handshake in self._handshakes.items() if handshake.peer_host == peer_host]
        host_limit_reached = connected_hosts.count(peer_host) + len(host_handshakes) >= host_limit
        if not host_limit_reached and len(connected_hosts) + len(self._handshakes) < CONNECTIONS_MAX:
            return True
        oldest = next(iter(host_handshakes if host_limit_reached else self._handshakes), None)
        if oldest is None or now_s - self._handshakes[oldest].since_s < CONTENDED_HANDSHAKE_MAX_S:
            return False
        del self._handshakes[oldest]
        oldest.cancel()
        return True

    async def _set_up_connection(self, connection: socket.socket) -> None:
        seconds = HANDSHAKE_MAX_S if self._tls else None
        with contextlib.suppress(OSError):  # includes ssl.SSLError; failed handshakes are routine
            if hasattr(socket, "TCP_USER_TIMEOUT"):  # `cloudless console` also runs on macOS
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(SEND_TIMEOUT_S * 1000))
            await asyncio.get_running_loop().connect_accepted_socket(
                self._server, connection, ssl=self._tls, ssl_handshake_timeout=seconds
            )

    def _start_task(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._handshakes.pop(task, None)
