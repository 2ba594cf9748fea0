"""The agent's control connection to a name server process.

See `program` for the protocol. Every call can block.
"""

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

from cloudless.adapters.host.descriptors import open_pidfd, signal_pidfd
from cloudless.adapters.name_server import SOCKET_NAME

RESPONSE_TIMEOUT_S = 3.0
"""A name server that does not respond within this time is considered hung."""
START_TIMEOUT_S = 20.0
_BOOT = "import sys; sys.path.append(sys.argv[2]); from cloudless.adapters.name_server.program import main; main()"
_CREDENTIALS = struct.Struct("3i")


class ControlConnection:
    """A control connection to a name server process.

    The process is referenced by a pidfd, so a signal can never reach another process that reuses the PID.
    """

    def __init__(self, connection: socket.socket, pid: int) -> None:
        self.pid = pid
        self._connection = connection
        self._pidfd = open_pidfd(pid)

    def read_greeting(self) -> tuple[str, list[socket.socket]]:
        """Read the handshake message from a running name server. The message carries the server's version and its
        listening sockets. Raises OSError.
        """
        version, handles, _, _ = socket.recv_fds(self._connection, 256, 2)
        if not handles:
            raise ConnectionResetError("the name server process has exited")
        for handle in handles:
            os.set_inheritable(handle, False)
        return version.decode(), [socket.socket(fileno=handle) for handle in handles]

    def send_command(self, command: Mapping[str, object], timeout_s: float = RESPONSE_TIMEOUT_S) -> None:
        """Send a command to the name server and wait for the acknowledgment. Raises OSError."""
        self._connection.settimeout(timeout_s)
        self._connection.sendall(json.dumps(command).encode() + b"\n")
        if not self._connection.recv(1):
            raise ConnectionResetError("the name server process has exited")

    def kill(self) -> None:
        """Kill the name server, wait until it has released its port, and close the connection."""
        with suppress(OSError):
            signal_pidfd(self._pidfd, signal.SIGKILL)
            poll = select.poll()
            poll.register(self._pidfd, select.POLLIN)
            poll.poll(RESPONSE_TIMEOUT_S * 1000)
        self.close()

    def close(self) -> None:
        """Close the control connection and leave the name server running."""
        self._connection.close()
        os.close(self._pidfd)


def find_server(data_dir: Path) -> ControlConnection | None:
    """Connect to the name server that a previous agent started, or return None if no server is running."""
    connection = socket.socket(socket.AF_UNIX)
    connection.settimeout(RESPONSE_TIMEOUT_S)
    try:
        # Connect through a file descriptor, because a Unix socket path is limited to 107 bytes.
        handle = os.open(data_dir / SOCKET_NAME, os.O_PATH)
        try:
            connection.connect(f"/proc/self/fd/{handle}")
        finally:
            os.close(handle)
        pid, _, _ = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
        return ControlConnection(connection, pid)
    except OSError:
        connection.close()
        return None


def start_server(data_dir: Path, sockets: Sequence[socket.socket], config: Mapping[str, object]) -> ControlConnection:
    """Start a name server process. The new process waits until the agent sends it the DNS records. Raises OSError."""
    handles = [sock.fileno() for sock in sockets]
    arguments = ["cloudless-names", str(Path(__file__).parents[3]), json.dumps({**config, "sockets": handles})]
    parent_end, child_end = socket.socketpair()
    with parent_end, child_end:
        process = subprocess.Popen(
            [sys.executable, "-I", "-S", "-c", _BOOT, *arguments],
            stdin=child_end.fileno(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd=data_dir,
            env={"MALLOC_ARENA_MAX": "1"},
            pass_fds=handles,
            start_new_session=True,
        )
        link = ControlConnection(parent_end.dup(), process.pid)
    threading.Thread(target=process.wait, name="names-reaper", daemon=True).start()
    return link


def stop_server(data_dir: Path) -> None:
    """Stop the name server that belongs to a data directory, if one is running."""
    if link := find_server(data_dir):
        link.kill()
    with suppress(OSError):
        (data_dir / SOCKET_NAME).unlink()
