"""List the TCP sockets that a task's processes hold.

Only the descendants of the task's main process count, which excludes health checks and `exec` sessions.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.host.descriptors import copy_descriptor
from cloudless.core.tasks.migration_progress import Connection, TcpCounters

PROCESSES_MAX = 256
CONNECTIONS_MAX = 128
_ESTABLISHED, _LISTEN = "01", "0A"
_DOCKER_DNS = "0B00007F:"
_TCP_INFO = struct.Struct("=44xI4xII92xII40xQ")
"""The fields `last_data_sent`, `last_data_recv`, `last_ack_recv`, `data_segs_in`, `data_segs_out` and `bytes_sent`."""


def observe_sockets(
    pid: int, ports: Collection[int], read_clock: Callable[[], float], *, has_own_network: bool
) -> tuple[list[Connection], bool]:
    """Return the task's connections to the remote `ports`, and whether it listens on any port. This call blocks.

    If the agent may not inspect the processes, all sockets in the task's own network count, and have no counters.
    """
    holders = _map_sockets(pid)
    connections: list[Connection] = []
    is_listening = False
    for _, local, remote, state, *_, inode in _list_tcp_sockets(pid):
        if not (has_own_network if holders is None else inode in holders):
            continue
        is_listening |= state == _LISTEN and not local.startswith(_DOCKER_DNS)
        port = int(remote.rpartition(":")[2], 16)
        if state == _ESTABLISHED and port in ports and len(connections) < CONNECTIONS_MAX:
            counters = _read_counters(*holders[inode], read_clock()) if holders else None
            connections.append(Connection(int(inode), port, counters))
    return connections, is_listening


def _list_tcp_sockets(pid: int) -> Iterator[list[str]]:
    for name in ("tcp", "tcp6"):
        with suppress(OSError), open(f"/proc/{pid}/net/{name}", encoding="ascii") as table:
            table.readline()
            yield from (line.split()[:10] for line in table)


def _map_sockets(root: int) -> dict[str, tuple[int, int]] | None:
    """Return the process and the descriptor for each socket inode, or None if the agent lacks the permission."""
    holders = {}
    for pid in _list_processes(root):
        try:
            for name in os.listdir(f"/proc/{pid}/fd"):
                with suppress(FileNotFoundError):
                    if (target := os.readlink(f"/proc/{pid}/fd/{name}")).startswith("socket:["):
                        holders[target.removeprefix("socket:[").removesuffix("]")] = pid, int(name)
        except PermissionError:
            return None
        except OSError:  # The process has exited.
            continue
    return holders


def _list_processes(root: int) -> list[int]:
    pids = [root]
    for pid in pids:
        with suppress(OSError):
            for thread in os.listdir(f"/proc/{pid}/task"):
                children = Path(f"/proc/{pid}/task/{thread}/children").read_bytes().split()
                pids.extend(map(int, children[: PROCESSES_MAX - len(pids)]))
    return pids


def _read_counters(pid: int, descriptor: int, now_s: float) -> TcpCounters | None:
    try:
        copy = copy_descriptor(pid, descriptor)
    except OSError:
        return None
    # With explicit arguments and SOCK_NONBLOCK, Python does not change the flags, which the task shares.
    try:
        connection = socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK, 0, copy)
    except OSError:  # The task has reused the descriptor for a file.
        os.close(copy)
        return None
    with connection, suppress(OSError, struct.error):
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        *ages_ms, received_segments, sent_segments, sent_bytes = _TCP_INFO.unpack(info)
        sent_s, received_s, acknowledged_s = (now_s - age_ms / 1000 for age_ms in ages_ms)
        has_replied = not connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK)
        return TcpCounters(
            sent_segments, received_segments, sent_bytes, sent_s, received_s, acknowledged_s, has_replied
        )
    return None
