"""Cut a task off through its cgroups, without Docker, a disk or another program.

A process that waits for a hung disk does not exit on SIGKILL. It never runs its own code again, but its sockets stay
open, so their connections are aborted too. The watchdog imports this module, which must not import cloudless.

On a kernel without CONFIG_INET_DIAG_DESTROY, the connections stay silent until their peers give up.
"""

from __future__ import annotations

import ctypes
import errno
import os
import signal
import socket
import struct
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

CGROUP_ROOT = "/sys/fs/cgroup"
CONTAINER_ID_LENGTH = 64
LIBC = ctypes.CDLL(None)

OnError = Callable[[OSError], None]
"""Receives a read error, after which an empty result proves nothing. The kill continues with the other cgroups."""
_ABSENT_ERRNOS = (errno.ENOENT, errno.ENOTDIR, errno.ENODEV, errno.EOPNOTSUPP)
"""A cgroup that is being removed returns ENODEV. A threaded one returns EOPNOTSUPP, and its parent has the PIDs."""

# See sock_diag(7).
_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, _SOCK_DESTROY = 4, 20, 21
_REQUEST, _DUMP, _ALL_STATES = 0x1, 0x300, 0xFFFFFFFF
_HEADER = struct.Struct("IHH8x")
_QUERY = struct.Struct("BB2xI48s")
_ID_AND_INODE = struct.Struct("4x48s16xI")


class Cgroups:
    """Find and kill tasks through cgroups of version 1 or 2.

    `ids_dir` contains a file with the container ID of each task. `scope` is the parent cgroup of the process tasks.
    """

    def __init__(self, ids_dir: str, scope: str) -> None:
        self.ids_dir = ids_dir
        self.scope = scope
        self._aborts: dict[str, threading.Thread] = {}

    def kill(self, task_id: str) -> int | None:
        """Kill a task. Return how many of its processes have not exited yet, or None if one may still run."""
        errors: list[OSError] = []
        container_id = self._read_container_id(task_id, errors.append)
        cgroups = self._find(task_id, container_id, errors.append)
        killed = {pid for cgroup in cgroups for pid in _kill_members(cgroup)}
        for cgroup in cgroups:  # in version 1, a killed process exits only after it is thawed
            write_control(f"{cgroup}/freezer.state", "THAWED")
        remaining = {pid for cgroup in cgroups for pid in read_members(cgroup, errors.append)}
        if remaining:
            self._start_abort(task_id, remaining)
        # An agent in a container sees neither systemd nor the cgroups of other containers.
        is_visible = cgroups or (container_id and os.path.isdir("/run/systemd/system"))
        return len(remaining) if is_visible and not errors and remaining <= killed else None

    def may_have_members(self, task_id: str) -> bool:
        errors: list[OSError] = []
        container_id = self._read_container_id(task_id, errors.append)
        cgroups = self._find(task_id, container_id, errors.append)
        return any(read_members(cgroup, errors.append) for cgroup in cgroups) or bool(errors)

    def _find(self, task_id: str, container_id: str, on_error: OnError) -> list[str]:
        """Return the directories of a task's cgroups, including nested cgroups."""
        is_unified = os.path.exists(f"{CGROUP_ROOT}/cgroup.controllers")
        hierarchies = [CGROUP_ROOT] if is_unified else [f"{CGROUP_ROOT}/freezer", f"{CGROUP_ROOT}/pids"]
        if container_id:
            return [path for root in hierarchies for path in _list_cgroups(root, on_error) if container_id in path]
        roots = [f"{hierarchy}/{self.scope}/{task_id}" for hierarchy in hierarchies] if self.scope else []
        return [path for root in roots for path in _list_cgroups(root, on_error)]

    def _read_container_id(self, task_id: str, on_error: OnError) -> str:
        container_id = _read_file(f"{self.ids_dir}/{task_id}", on_error)
        return container_id if len(container_id) == CONTAINER_ID_LENGTH else ""  # A partial ID could match others.

    def _start_abort(self, task_id: str, pids: set[int]) -> None:
        """Use a new thread, which may change its network namespace and wait for a kernel module."""
        self._aborts = {id: thread for id, thread in self._aborts.items() if thread.is_alive()}
        if task_id not in self._aborts:
            self._aborts[task_id] = threading.Thread(target=abort_connections, args=(pids,), daemon=True)
            with suppress(RuntimeError):  # The host may have run out of threads.
                self._aborts[task_id].start()


def _kill_members(cgroup: str) -> list[int]:
    """Return the PIDs that are known to have received SIGKILL."""
    errors: list[OSError] = []
    members = read_members(cgroup, errors.append)
    if not (members or errors) or write_control(f"{cgroup}/cgroup.kill", "1"):
        return members
    # Version 1 has no `cgroup.kill`. Freezing keeps its processes from forking while they are being killed.
    write_control(f"{cgroup}/freezer.state", "FROZEN")
    killed = []
    for pid in filter(None, read_members(cgroup, errors.append)):
        with suppress(OSError):
            os.kill(pid, signal.SIGKILL)
            killed.append(pid)
    return killed


def read_members(cgroup: str, on_error: OnError) -> list[int]:
    """Return the PIDs in a cgroup. The kernel lists a process of another PID namespace as 0."""
    return list(map(int, _read_file(f"{cgroup}/cgroup.procs", on_error).split()))


def _list_cgroups(root: str, on_error: OnError) -> list[str]:
    return [path for path, _, _ in os.walk(root, onerror=lambda error: _report_unless_absent(error, on_error))]


def _read_file(path: str, on_error: OnError) -> str:
    try:
        with open(path, "rb") as file:
            return file.read().decode(errors="replace")
    except OSError as error:
        _report_unless_absent(error, on_error)
        return ""


def _report_unless_absent(error: OSError, on_error: OnError) -> None:
    if error.errno not in _ABSENT_ERRNOS:
        on_error(error)


def write_control(path: str, value: str) -> bool:
    """Write to an existing cgroup file, and return whether the kernel accepted the value."""
    with suppress(OSError), open(os.open(path, os.O_WRONLY), "wb", buffering=0) as file:
        return bool(file.write(value.encode()))
    return False


def abort_connections(pids: Iterable[int]) -> None:
    """Reset the TCP connections of processes, and close their listeners. The calling thread enters their network."""
    for pid in pids:
        for thread in _list_paths(f"/proc/{pid}/task"):  # The main thread may have exited.
            with suppress(OSError), open(f"{thread}/ns/net", "rb") as namespace:
                if (files := set(_list_open_files(thread))) and LIBC.setns(namespace.fileno(), 0) == 0:
                    destroy_sockets(files)
                    break


def destroy_sockets(open_files: set[str]) -> None:
    """Abort the TCP sockets among the link targets of /proc/PID/fd. Raises OSError."""
    for family in (socket.AF_INET, socket.AF_INET6):
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as netlink:
            for socket_id, inode in list(_list_sockets(netlink, family)):
                if f"socket:[{inode}]" in open_files:
                    netlink.send(_build_request(_SOCK_DESTROY, _REQUEST, family, socket_id))


def _list_sockets(netlink: socket.socket, family: int) -> Iterator[tuple[bytes, int]]:
    netlink.send(_build_request(_SOCK_DIAG_BY_FAMILY, _REQUEST | _DUMP, family))
    while messages := netlink.recv(1 << 16):
        while messages:
            length, kind, _ = _HEADER.unpack_from(messages)
            if kind != _SOCK_DIAG_BY_FAMILY:
                return
            yield _ID_AND_INODE.unpack_from(messages, _HEADER.size)
            messages = messages[length:]


def _build_request(kind: int, flags: int, family: int, socket_id: bytes = b"") -> bytes:
    query = _QUERY.pack(family, socket.IPPROTO_TCP, _ALL_STATES, socket_id)
    return _HEADER.pack(_HEADER.size + len(query), kind, flags) + query


def _list_open_files(thread: str) -> Iterator[str]:
    for descriptor in _list_paths(f"{thread}/fd"):
        with suppress(OSError):
            yield os.readlink(descriptor)


def _list_paths(directory: str) -> list[str]:
    with suppress(OSError):
        return [f"{directory}/{name}" for name in os.listdir(directory)]
    return []
