"""Connect a pipe on one agent to a pipe on another agent over mutual TLS, with less CPU time than gRPC needs.

The sender listens on a transfer port for one connection. The receiver connects and presents a token. Each chunk is
preceded by its length, and an empty chunk is a heartbeat. The caller must verify that the stream is complete.

Threads copy the data through one buffer that fits in the CPU cache. Passing each chunk through the event loop would
cost almost as much as gRPC.
"""

from __future__ import annotations

import asyncio
import errno
import random
import secrets
import select
import socket
import ssl
import struct
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, TypeVar

from cloudless.adapters.host.descriptors import create_memfd
from cloudless.core.identity.identity_uri import IdentityKind, server_name
from cloudless.core.network.port_ranges import TRANSFER_PORTS
from cloudless.ports import Credentials

CONNECT_TIMEOUT_S = 2.0
BUFFER_BYTES = 256 << 10
BATCH_BYTES = 32 << 20
BATCH_S = 1.0
"""A batch ends at either limit, so that the caller can report progress and check the free space."""
_LENGTH = struct.Struct("!I")

T = TypeVar("T")


def listen(host: str) -> socket.socket:
    """Listen on a free transfer port. The order is random, because a NAT rule may redirect a port that seems free."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    for port in random.sample(TRANSFER_PORTS, len(TRANSFER_PORTS)):
        try:
            listener = socket.create_server((host, port), family=family, dualstack_ipv6=host == "::")
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
        else:
            listener.setblocking(False)
            return listener
    raise OSError(errno.EADDRINUSE, f"the ports {TRANSFER_PORTS[0]} to {TRANSFER_PORTS[-1]} are all in use")


class BulkSocket:
    """One end of a stream. Call `accept` or `connect` first, which raise OSError, and always call `close`."""

    def __init__(self, credentials: Credentials, peer_node_id: str, token: str) -> None:
        self._credentials = credentials
        self._peer_name = server_name(IdentityKind.AGENT, peer_node_id)
        self._token = token.encode()
        self._thread = ThreadPoolExecutor(1, "bulk-socket")
        self._socket: Any = None
        self._socket_lock = threading.Lock()
        self._buffer = memoryview(bytearray(BUFFER_BYTES))
        self.received_bytes = 0
        self.has_ended = False

    async def accept(self, listener: socket.socket) -> None:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            self._socket, _ = await asyncio.get_running_loop().sock_accept(listener)
            await self._start_tls(server_side=True)
            is_peer = ("DNS", self._peer_name) in self._socket.getpeercert().get("subjectAltName", ())
            token = await self._run(self._read_exactly, len(self._token))
        if not is_peer or not secrets.compare_digest(token, self._token):
            raise PermissionError("the client presented the wrong certificate or token")
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)  # send several TLS records per segment

    async def connect(self, host: str, port: int, silence_timeout_s: float) -> None:
        self._socket = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
        self._socket.setblocking(False)
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            await asyncio.get_running_loop().sock_connect(self._socket, (host, port))
            await self._start_tls(server_side=False)
            await self._run(self._socket.sendall, self._token)
        self._socket.settimeout(silence_timeout_s)

    def send_batch(self, pipe: Any) -> int:
        """Block while copying data from the pipe. Return its size, which is 0 at the end of the pipe."""
        total_bytes, deadline_s = 0, time.monotonic() + BATCH_S
        payload, poller = self._buffer[_LENGTH.size :], select.poll()
        poller.register(pipe, select.POLLIN)
        with self._socket_lock:
            while not _is_batch_complete(total_bytes, deadline_s):
                size_bytes = 0
                if poller.poll(BATCH_S * 1000) and not (size_bytes := pipe.readinto1(payload)):
                    break
                _LENGTH.pack_into(self._buffer, 0, size_bytes)
                self._socket.sendall(self._buffer[: _LENGTH.size + size_bytes])
                total_bytes += size_bytes
        return total_bytes

    def receive_batch(self, pipe: Any) -> None:
        """Block while copying data to the pipe. Set `has_ended` if the connection closes, fails or is silent."""
        total_bytes, deadline_s = 0, time.monotonic() + BATCH_S
        with self._socket_lock:
            while not self.has_ended and not _is_batch_complete(total_bytes, deadline_s):
                try:
                    chunk = self._read_exactly(*_LENGTH.unpack(self._read_exactly(_LENGTH.size)))
                except OSError:
                    self.has_ended = True
                else:
                    total_bytes += pipe.write(chunk)
        pipe.flush()
        self.received_bytes += total_bytes

    def close(self) -> None:
        if self._socket is not None:
            with suppress(OSError):  # interrupt the thread; `SSLSocket.shutdown` would also turn off its encryption
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
            self._thread.submit(self._close_socket)
        self._thread.shutdown(wait=False)

    async def _run(self, function: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.wrap_future(self._thread.submit(function, *arguments))

    async def _start_tls(self, *, server_side: bool) -> None:
        self._socket.setblocking(True)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._socket = _build_context(self._credentials, server_side=server_side).wrap_socket(
            self._socket,
            server_side=server_side,
            server_hostname=None if server_side else self._peer_name,
            do_handshake_on_connect=False,
        )
        await self._run(self._socket.do_handshake)

    def _close_socket(self) -> None:
        with self._socket_lock:
            self._socket.close()

    def _read_exactly(self, size_bytes: int) -> memoryview:
        if size_bytes > BUFFER_BYTES:
            raise ConnectionError(f"a chunk of {size_bytes} bytes exceeds the size limit")
        data = remaining = self._buffer[:size_bytes]
        while remaining:
            if not (count := self._socket.read(len(remaining), remaining)):
                raise ConnectionError("the peer closed the connection")
            remaining = remaining[count:]
        return data


def _is_batch_complete(size_bytes: int, deadline_s: float) -> bool:
    return size_bytes >= BATCH_BYTES or (size_bytes > 0 and time.monotonic() >= deadline_s)


def _build_context(credentials: Credentials, *, server_side: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server_side else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_mode = ssl.CERT_REQUIRED
    context.hostname_checks_common_name = False
    context.load_verify_locations(cadata=credentials.roots_pem.decode("ascii"))
    with open(create_memfd("identity"), "wb", buffering=0) as file:  # Python loads private keys only from files
        file.write(credentials.key_pem + credentials.chain_pem)
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    return context
