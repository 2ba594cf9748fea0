"""The agent's connection to one name server process: see `program` for what is said. Every call may block."""

from __future__ import annotations

import json
import os
import select
import signal
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.name_server.program import SOCKET_NAME

ANSWER_S = 3.0
"""A server that is silent for so long hangs."""
START_S = 20.0
_BOOT = "import sys; sys.path.append(sys.argv[2]); from cloudless.adapters.name_server.program import main; main()"
_CREDENTIALS = struct.Struct("3i")


class Link:
    """Holds the process by a pidfd, so that no other with its pid is ever signalled."""

    def __init__(self, connection: socket.socket, pid: int) -> None:
        self.pid = pid
        self._connection = connection
        self._pidfd = os.pidfd_open(pid)

    def read_greeting(self) -> tuple[str, list[socket.socket]]:
        """Return the version and the sockets of a server that was found. Raises OSError."""
        version, handles, _, _ = socket.recv_fds(self._connection, 256, 2)
        if not handles:
            raise ConnectionResetError("it has ended")
        for handle in handles:
            os.set_inheritable(handle, False)
        return version.decode(), [socket.socket(fileno=handle) for handle in handles]

    def tell(self, order: Mapping[str, object], timeout_s: float = ANSWER_S) -> None:
        """Return when the order is in effect. Raises OSError."""
        self._connection.settimeout(timeout_s)
        self._connection.sendall(json.dumps(order).encode() + b"\n")
        if not self._connection.recv(1):
            raise ConnectionResetError("it has ended")

    def kill(self) -> None:
        """End the server, wait until its port is free, and close."""
        with suppress(OSError):
            signal.pidfd_send_signal(self._pidfd, signal.SIGKILL)
            poll = select.poll()
            poll.register(self._pidfd, select.POLLIN)
            poll.poll(ANSWER_S * 1000)
        self.close()

    def close(self) -> None:
        """Let go of the server, which goes on."""
        self._connection.close()
        os.close(self._pidfd)


def find_server(data_dir: Path) -> Link | None:
    """Return a link to the server that an earlier agent has left, None if there is none."""
    connection = socket.socket(socket.AF_UNIX)
    connection.settimeout(ANSWER_S)
    try:
        # By way of a handle: a socket's path may have 107 bytes at most.
        handle = os.open(data_dir / SOCKET_NAME, os.O_PATH)
        try:
            connection.connect(f"/proc/self/fd/{handle}")
        finally:
            os.close(handle)
        pid, _, _ = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
        return Link(connection, pid)
    except OSError:
        connection.close()
        return None


def start_server(data_dir: Path, sockets: Sequence[socket.socket], given: Mapping[str, object]) -> Link:
    """Start a server, which waits for its first table. Raises OSError."""
    handles = [one.fileno() for one in sockets]
    arguments = ["cloudless-names", str(Path(__file__).parents[3]), json.dumps({**given, "sockets": handles})]
    ours, theirs = socket.socketpair()
    with ours, theirs:
        process = subprocess.Popen(
            [sys.executable, "-I", "-S", "-c", _BOOT, *arguments],
            stdin=theirs.fileno(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd=data_dir,
            env={"MALLOC_ARENA_MAX": "1"},
            pass_fds=handles,
            start_new_session=True,
        )
        link = Link(ours.dup(), process.pid)
    threading.Thread(target=process.wait, name="names-reaper", daemon=True).start()
    return link


def end_server(data_dir: Path) -> None:
    """End the server of a data directory, if it has one."""
    if link := find_server(data_dir):
        link.kill()
    with suppress(OSError):
        (data_dir / SOCKET_NAME).unlink()
