"""The sockets that Caddy listens on: two for each port, of which the kernel gives new connections to one.

A server of Go that is shut down drops the connections that it has accepted but not read from yet. So configurations
take turns between the two *sides*: the new one gets all new connections, while the old one finishes with its own.
No socket is closed at a reload, so nothing that waits to be accepted is reset.
"""

from __future__ import annotations

import ctypes
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager

_SO_ATTACH_REUSEPORT_CBPF = 51
_BPF_RETURN = 0x06
_BACKLOG = 4096


@contextmanager
def listening(host: str, port: int, user: int | None) -> Iterator[tuple[int, int]]:
    """Give the descriptors of both sides, with side 0 in use. Raises OSError, also if anybody has the port."""
    with _open(host, user) as first, _open(host, user) as second:
        _choose(first, 0)
        # Not while it binds: it would join another program that has this option too, as every Caddy has.
        first.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 0)
        _listen(first, host, port)
        first.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        _listen(second, host, port)
        yield first.fileno(), second.fileno()


def steer(host: str, port: int, user: int | None, side: int) -> None:
    """Have new connections arrive at `side`. Raises OSError.

    The sockets are Caddy's alone, so that they end with it. A third one, which never gets a connection, speaks for all.
    """
    with _open(host, user) as third:
        _listen(third, host, port)
        _choose(third, side)


@contextmanager
def _open(host: str, user: int | None) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as listener:
        if user is not None:
            os.fchown(listener.fileno(), user, user)  # only sockets of the same user can share a port
        if listener.family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        yield listener


def _listen(listener: socket.socket, host: str, port: int) -> None:
    listener.bind((host, port))
    listener.listen(_BACKLOG)


def _choose(listener: socket.socket, side: int) -> None:
    """Attach the program "return `side`" to the port's sockets, which count in the order of their listen: socket(7)."""
    program = ctypes.create_string_buffer(struct.pack("HBBI", _BPF_RETURN, 0, 0, side))
    listener.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_REUSEPORT_CBPF, struct.pack("HP", 1, ctypes.addressof(program)))
