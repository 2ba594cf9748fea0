"""Manage Caddy's listening sockets so that a configuration reload does not drop connections.

When a Go server shuts down, it drops the connections that it has accepted but not yet read from. Each port therefore
has two sockets, called *sides*, and the kernel sends new connections to only one of them.

Successive configurations alternate between the sides. The new configuration receives all new connections while the old
configuration finishes its requests. A reload closes no socket, so connections in the accept queue are not reset.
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
_SYS_PIDFD_GETFD = 438


@contextmanager
def open_socket_pair(host: str, port: int, user: int | None) -> Iterator[tuple[int, int]]:
    """Open two listening sockets on one port and yield their file descriptors.

    New connections initially go to the first socket (side 0). Raises OSError on failure, for example if the port is in
    use.
    """
    with _open(host, user) as first, _open(host, user) as second:
        _select_side(first, 0)
        # Disable SO_REUSEPORT while binding. Otherwise the socket could share the port with another program that sets
        # this option, as every Caddy does.
        first.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 0)
        _listen(first, host, port)
        first.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        _listen(second, host, port)
        yield first.fileno(), second.fileno()


def steer(host: str, port: int, user: int | None, side: int) -> None:
    """Select which of a port's two listening sockets receives new connections. `side` is the index of that socket.
    Raises OSError.

    Only Caddy holds the two sockets, so that they close when Caddy exits. This function therefore sets the selection
    for the whole SO_REUSEPORT group through a temporary third socket, which never receives a connection.
    """
    with _open(host, user) as third:
        _listen(third, host, port)
        _select_side(third, side)


def copy_descriptor(pidfd: int, descriptor: int) -> int:
    """Duplicate a descriptor of another process. Raises OSError before Linux 5.6, or if tracing it is not permitted."""
    duplicate: int = ctypes.CDLL(None, use_errno=True).syscall(_SYS_PIDFD_GETFD, pidfd, descriptor, 0)
    if duplicate < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return duplicate


def stop_listening(pidfd: int, descriptor: int) -> None:
    """Make a listening socket of another process refuse new connections. Its accepted connections stay open.

    Caddy keeps its inherited sockets open until it exits, so clients would otherwise wait for a server that no longer
    accepts them. Raises OSError.
    """
    with socket.socket(fileno=copy_descriptor(pidfd, descriptor)) as listener:
        if listener.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            listener.shutdown(socket.SHUT_RD)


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


def _select_side(listener: socket.socket, side: int) -> None:
    """Attach a BPF program that selects which of a port's listening sockets receives all new connections. `side` is the
    index of that socket in the port's SO_REUSEPORT group.

    Sockets are numbered in the order in which they called listen(). See socket(7).
    """
    program = ctypes.create_string_buffer(struct.pack("HBBI", _BPF_RETURN, 0, 0, side))
    listener.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_REUSEPORT_CBPF, struct.pack("HP", 1, ctypes.addressof(program)))
