"""Test whether a task's port accepts connections at the node's address, which is where proxies connect.

Docker's userland proxy accepts every connection, and closes it if the container is not listening. A connection to a
container therefore counts only if it stays open.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import closing, suppress
from ipaddress import ip_address
from typing import NamedTuple

from cloudless.adapters.host.procfs import is_namespace_init
from cloudless.adapters.nftables.listening_ports import count_accepted_connections, find_listeners
from cloudless.core.model import ExecutorKind, Port
from cloudless.core.network.external_access.connection_failures import explain_connection_failure, list_server_ports
from cloudless.core.tasks.probes import PORT_WATCH_MAX_S, choose_port_watch_period_s
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.ports import Clock

CONNECT_TIMEOUT_S = 1.0
ARRIVED_CLOSE_WAIT_S = 0.02
"""Applies if the agent sees that the connection has reached the container. Every start takes this much longer."""
CLOSE_WAIT_S = 0.1
"""Applies if the agent sees only the listening socket."""
UNCONFIRMED_CLOSE_WAIT_S = 2.0
"""Applies if the agent sees no listening socket, because Docker's proxy can be slow to close on a busy host."""
_SSH_PORT = 22
"""Images of Git servers start sshd long before their web server, so this port does not indicate a wrong route."""


class PortFailure(NamedTuple):
    """Why a port accepts no connections. `listens_elsewhere` refers to other ports and to the loopback address."""

    message: str
    hint: str
    listens_elsewhere: bool


async def check_port(host: str, task: LocalTask, port: Port) -> PortFailure | None:
    """Connect to a declared port of a running task. Return None if the task accepts the connection."""
    host_port = task.ports.get(port.name, 0)
    number = port.container_port or host_port
    in_container = _has_own_network(task)
    listening, on_loopback = await asyncio.to_thread(_list_tcp_ports, task.pid if in_container else None)
    close_wait_s = CLOSE_WAIT_S if number in listening else UNCONFIRMED_CLOSE_WAIT_S
    has_arrived = _watch_arrival(task.pid, number) if in_container else None
    if await accepts_connection(host, host_port, close_wait_s if in_container else 0.0, has_arrived):
        return None
    message, hint = explain_connection_failure(
        port, number, in_container=in_container, listening=listening, on_loopback=on_loopback
    )
    other_ports = {*listening, *list_server_ports(on_loopback)} - {_SSH_PORT}
    elsewhere = number in on_loopback or (in_container and bool(other_ports))
    return PortFailure(message, hint, elsewhere and number not in listening)


def _watch_arrival(pid: int, port: int) -> Callable[[], bool]:
    """Return a blocking test of whether a container listens on a port, and has accepted a connection since now."""
    accepted_count = count_accepted_connections(pid)
    return lambda: count_accepted_connections(pid) > accepted_count and port in _list_tcp_ports(pid)[0]


class PortWatch:
    """Detects when a starting task opens a port. `opened_s` is the monotonic time at which it last did so."""

    def __init__(self, task: LocalTask, clock: Clock) -> None:
        self._task = task
        self._clock = clock
        self._open_ports: set[int] = set()
        self.opened_s = -math.inf

    async def wait(self, host: str, until_s: float) -> None:
        """Return at `until_s`, or as soon as the task has opened another port."""
        end_s = min(until_s, self._task.attempt_started_s + PORT_WATCH_MAX_S)
        while self._has_unopened_ports():
            now_s = self._clock.monotonic_s()
            period_s = choose_port_watch_period_s(now_s - self._task.attempt_started_s)
            if now_s + period_s >= end_s:
                break
            await self._clock.sleep(period_s)
            if opened := await self._find_new_ports(host):
                self._open_ports |= opened
                self.opened_s = self._clock.monotonic_s()
                return
        await self._clock.sleep(max(0.0, until_s - self._clock.monotonic_s()))

    def _has_unopened_ports(self) -> bool:
        return _has_own_network(self._task) or not self._open_ports.issuperset(self._task.ports.values())

    async def _find_new_ports(self, host: str) -> set[int]:
        if _has_own_network(self._task):
            return await asyncio.to_thread(list_open_ports, host, self._task) - self._open_ports
        # The socket tables of a host can be large, so a connection attempt is cheaper than reading them.
        closed = set(self._task.ports.values()) - self._open_ports
        return {port for port in closed if await accepts_connection(host, port, 0.0)}


def list_open_ports(host: str, task: LocalTask) -> set[int]:
    """Return the TCP ports in the task's network that visibly listen for connections to `host`. This call blocks."""
    if _has_own_network(task):
        return _list_tcp_ports(task.pid)[0]
    listening, on_loopback = _list_tcp_ports(None)
    return listening | on_loopback if ip_address(host).is_loopback else listening


def is_visible(task: LocalTask) -> bool:
    """Return whether the task's process is in /proc. An agent in a container cannot see other containers."""
    with suppress(OSError):
        return task.desired.spec.executor is not ExecutorKind.DOCKER or is_namespace_init(task.pid)
    return False


def _has_own_network(task: LocalTask) -> bool:
    return task.desired.spec.executor is ExecutorKind.DOCKER and not task.desired.spec.container.host_network


async def accepts_connection(
    host: str, port: int, close_wait_s: float, has_arrived: Callable[[], bool] | None = None
) -> bool:
    """Return whether a connection stays open for `close_wait_s`. The wait is shorter if `has_arrived` returns true."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(host, port)
        with closing(writer):
            if has_arrived is not None:
                if (data := await _read_first_byte(reader, ARRIVED_CLOSE_WAIT_S)) is not None:
                    return bool(data)
                if await asyncio.to_thread(has_arrived):
                    return True
            return not close_wait_s or await _read_first_byte(reader, close_wait_s) != b""
    except OSError:
        return False


async def _read_first_byte(reader: asyncio.StreamReader, timeout_s: float) -> bytes | None:
    """Return no bytes if the connection is closed, and None if it stays silent."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            return await reader.read(1)
    return None


def _list_tcp_ports(container_pid: int | None) -> tuple[set[int], set[int]]:
    """Return the external and the loopback TCP ports on which a container, or else the host, listens.

    Both sets are empty if the agent cannot read the socket tables.
    """
    with suppress(OSError):
        if container_pid is None or is_namespace_init(container_pid):
            external, on_loopback = find_listeners(container_pid or 0)
            return (
                {port.number for port in external if port.protocol == "tcp"},
                {port.number for port in on_loopback if port.protocol == "tcp"},
            )
    return set(), set()
