"""The name server's two sockets. The port follows from the data directory, so it is the same after a restart."""

from __future__ import annotations

import errno
import socket
import zlib
from contextlib import ExitStack
from pathlib import Path

from cloudless.adapters.name_server.listening import IP_PKTINFO

PORTS = range(61000, 65000)
"""Above those of tasks, and those that the kernel hands out."""
TRIES_MAX = 50
QUEUE_BYTES = 1024 * 1024
BACKLOG = 512


def usual_port(data_dir: Path, tried: int = 0) -> int:
    """Return the port of this agent's name server when so many were found taken."""
    return PORTS[(zlib.crc32(bytes(data_dir)) + tried) % len(PORTS)]


def bind_sockets(host: str, data_dir: Path) -> list[socket.socket]:
    """Return a UDP and a TCP socket on one port. Raises OSError."""
    for tried in range(TRIES_MAX):
        try:
            return _bind(host, usual_port(data_dir, tried))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
    raise OSError(errno.EADDRINUSE, f"{TRIES_MAX} ports from {usual_port(data_dir)} on are in use")


def _bind(host: str, port: int) -> list[socket.socket]:
    with ExitStack() as stack:
        udp = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        udp.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, QUEUE_BYTES)
        udp.bind((host, port))
        tcp = socket.create_server((host, port), backlog=BACKLOG)
        stack.pop_all()
    udp.setblocking(False)
    tcp.setblocking(False)
    return [udp, tcp]
