"""The ports that a container was seen to listen on, though nobody has declared them.

Each is among its task's ports under a name that no manifest can give, such as `27017/tcp`, with the number that it has
on the node. So it is journalled, reported, mapped and drained as any other. It stays until the attempt ends, and there
are only so many: a program that opens and closes ports all the time causes a bounded number of writes.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping

from cloudless.core.model import ExecutorKind, Port, PortProtocol, TaskSpec, TaskState, WorkloadSpec
from cloudless.core.tasks.environment import inside_ports
from cloudless.core.tasks.local_task import LocalTask

PORTS_MAX = 32
"""Of each kind: UDP, TCP, and TCP with an ephemeral number. Passing ones must not crowd out the server's own."""
PERIOD_LEAST_S = 0.2
PERIOD_MAX_S = 5.0
AGE_SHARE = 0.02

_NAME = re.compile(r"([1-9][0-9]{0,4})/(tcp|udp)")
_RANGE_SYSCTL = "net.ipv4.ip_local_port_range"
_EPHEMERAL = range(32768, 61000)
"""As every new network namespace has it."""


def discovers_ports(spec: TaskSpec | WorkloadSpec) -> bool:
    container = spec.container
    return container.discover_ports and spec.executor is ExecutorKind.DOCKER and not container.host_network


def has_ports(spec: TaskSpec | WorkloadSpec) -> bool:
    """Return whether it has ports, or may come to have some."""
    return bool(spec.ports) or discovers_ports(spec)


def is_watched(task: LocalTask) -> bool:
    return discovers_ports(task.desired.spec) and task.state is TaskState.RUNNING and task.wanted


def build_discovered(protocol: PortProtocol, number: int) -> Port:
    return Port(name=f"{number}/{protocol.value}", container_port=number, protocol=protocol)


def is_discovered(name: str) -> bool:
    return "/" in name


def list_discovered(names: Iterable[str]) -> list[Port]:
    """Return the discovered ports among those of a task. What cannot be one is left out."""
    found = (_NAME.fullmatch(name) for name in sorted(filter(is_discovered, names)))
    return [build_discovered(PortProtocol(one[2]), int(one[1])) for one in found if one and int(one[1]) < 2**16]


def keep_declared(ports: Mapping[str, int]) -> dict[str, int]:
    return {name: number for name, number in ports.items() if not is_discovered(name)}


def plan_new_ports(task: LocalTask, listening: Iterable[Port]) -> tuple[list[Port], list[Port]]:
    """Return those of `listening` that the task is to get, and those for which it has no room."""
    spec, held = task.desired.spec, list_discovered(task.ports)
    inside, ephemeral = inside_ports(spec.ports, task.ports), _find_ephemeral(spec)
    known = {*held, *(build_discovered(port.protocol, inside.get(port.name, 0)) for port in spec.ports)}
    counts = Counter((port.protocol, port.container_port in ephemeral) for port in held)
    new: list[Port] = []
    left_out: list[Port] = []
    for port in sorted(set(listening) - known, key=lambda one: (one.container_port, one.name)):
        kind = (port.protocol, port.container_port in ephemeral)
        if kind != (PortProtocol.UDP, True):  # a client's, which looks just like a server's
            counts[kind] += 1
            (new if counts[kind] <= PORTS_MAX else left_out).append(port)
    return new, left_out


def find_pause_s(age_s: float) -> float:
    """Return how long to wait for the next look at an attempt of this age."""
    return min(PERIOD_MAX_S, max(PERIOD_LEAST_S, age_s * AGE_SHARE))


def _find_ephemeral(spec: TaskSpec) -> range:
    told = re.fullmatch(r"\s*([0-9]{1,5})\s+([0-9]{1,5})\s*", spec.container.sysctls.get(_RANGE_SYSCTL, ""))
    return range(int(told[1]), int(told[2]) + 1) if told else _EPHEMERAL
