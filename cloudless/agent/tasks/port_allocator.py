"""Allocate host ports for a task.

Fixed ports are used as requested, and the other ports are chosen at random. A port is tested by binding it briefly.
Another process can still take the port afterwards, in which case the task fails to listen. The random range is below
the kernel's ephemeral range (32768 and up), where any outgoing connection could take a port between the test and the
start of the task.
"""

from __future__ import annotations

import errno
import os
import random
import socket
from collections.abc import Callable, Collection, Mapping, Sequence

from cloudless.agent.config import AgentLimits
from cloudless.core.model import Port, PortProtocol
from cloudless.core.network.port_ranges import TRANSFER_PORTS
from cloudless.errors import PortTaken

ResolvePorts = Callable[[Sequence[Port], Mapping[str, int], Collection[int], AgentLimits], dict[str, int]]
RESERVATIONS_MAX = 64
_reservations: dict[int, int] = {}
"""The file descriptor that reserves each recently chosen port, oldest first."""


def resolve_ports(
    ports: Sequence[Port], previous: Mapping[str, int], taken: Collection[int], limits: AgentLimits
) -> dict[str, int]:
    """Return a host port number for each of the task's ports.

    A fixed `hostPort` is used as requested. Otherwise, the previous number is reused if it is free, or a random number
    is chosen. `taken` contains the ports of other tasks. Raises PortTaken with the name of the port.
    """
    resolved: dict[str, int] = {}
    for port in ports:
        busy = {*taken, *resolved.values()}
        if port.host_port:
            if not is_free(port.host_port, port.protocol):
                raise PortTaken(
                    f"host port {port.host_port} is already in use on this node, so it cannot be used for task port "
                    f"{port.name}",
                    hint="stop the process that listens on this port, or set `hostPort` to a free port",
                )
            resolved[port.name] = port.host_port
        else:
            previous_port = previous.get(port.name, 0)
            usable = previous_port and previous_port not in busy and is_free(previous_port, port.protocol)
            resolved[port.name] = previous_port if usable else _choose(busy, port, limits)
    return resolved


def is_free(port: int, protocol: PortProtocol = PortProtocol.TCP) -> bool:
    """Return whether `port` is free on all addresses of this host."""
    tcp = protocol is PortProtocol.TCP
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM if tcp else socket.SOCK_DGRAM) as probe:
        if tcp:
            # Set SO_REUSEADDR as servers do, so that TIME_WAIT connections of an earlier attempt are ignored.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("0.0.0.0", port))
            if tcp:
                probe.listen(1)
        except OSError:
            return False
    return True


def _reserve(port: int, busy: Collection[int]) -> bool:
    """Keep other agents on this host, as in a development cluster, from choosing a port before its task listens."""
    for unused in _reservations.keys() - busy:
        os.close(_reservations.pop(unused))
    with socket.socket(socket.AF_UNIX) as lock:
        try:
            lock.bind(f"\0cloudless-task-port-{port}")
        except OSError as error:
            return error.errno != errno.EADDRINUSE
        _reservations[port] = lock.detach()
    if len(_reservations) > RESERVATIONS_MAX:
        os.close(_reservations.pop(next(iter(_reservations))))
    return True


def _choose(busy: Collection[int], port: Port, limits: AgentLimits) -> int:
    for _ in range(limits.port_tries_max):
        number = random.randint(limits.port_lowest, limits.port_highest)
        if (
            number not in busy
            and number not in TRANSFER_PORTS
            and is_free(number, port.protocol)
            and _reserve(number, busy)
        ):
            return number
    raise PortTaken(
        f"cannot find a free host port between {limits.port_lowest} and {limits.port_highest} for task port {port.name}"
    )
