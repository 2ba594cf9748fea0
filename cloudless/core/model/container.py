"""What a container is, beside its image and its command: its names, its network, its kernel settings, its labels."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.model.evolving import Evolving

_STANDARD = (
    "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN TTOU URG "
    "XCPU XFSZ VTALRM PROF WINCH IO PWR SYS"
).split()
_REAL_TIME = ("RTMIN", *(f"RTMIN+{n}" for n in range(1, 16)), *(f"RTMAX-{n}" for n in range(14, 0, -1)), "RTMAX")
SIGNALS: Mapping[str, int] = {
    f"SIG{name}": number
    for number, name in (*enumerate(_STANDARD, 1), *enumerate(_REAL_TIME, 34))
    if name != "STOP"  # no program can answer it, and it ends none
}
"""What a task may be asked to end with, and the numbers on Linux. SIGRTMIN+3 is what systemd wants."""

HOST_GATEWAY = "host-gateway"
"""Stands for the address at which a container reaches its node."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Dns(Evolving):
    """How a container looks names up; what is empty is as the engine has it."""

    servers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Device(Evolving):
    """A device of the node, or a directory of them; `container_path` "": the container finds it at the same path."""

    path: str
    container_path: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerSettings(Evolving):
    """What only containers have. The defaults are the engine's.

    `extra_hosts`: addresses by name, or HOST_GATEWAY. `shm_mb`: size of /dev/shm. `tty`: its first
    process has a terminal; `stdin`: its input stays open, with nothing in it. `host_network`: it has the node's
    network instead of one of its own; `host_pid` and `host_ipc` likewise. `tmpfs`: mount options by path.
    `discover_ports`: every port that it listens on answers at the workload's name, declared or not.
    """

    hostname: str = ""
    extra_hosts: Mapping[str, str] = field(default_factory=dict)
    dns: Dns = field(default_factory=Dns)
    shm_mb: int = 0
    sysctls: Mapping[str, str] = field(default_factory=dict)
    host_network: bool = False
    labels: Mapping[str, str] = field(default_factory=dict)
    devices: tuple[Device, ...] = ()
    tty: bool = False
    stdin: bool = False
    tmpfs: Mapping[str, str] = field(default_factory=dict)
    host_pid: bool = False
    host_ipc: bool = False
    discover_ports: bool = False
