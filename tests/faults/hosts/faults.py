"""The faults of a host. Each context manager causes one fault, and repairs it as an administrator would."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

from tests.faults.hosts.host import Host

Fault = Callable[[Host], AbstractContextManager[None]]


def _from_commands(cause: str, repair: str) -> Fault:
    @contextmanager
    def apply(host: Host) -> Iterator[None]:
        try:
            host.run(cause)
            yield
        finally:
            host.run(repair)

    return apply


docker_down = _from_commands(
    "systemctl mask --now docker.socket docker", "systemctl unmask docker.socket docker; systemctl start docker"
)
agent_down = _from_commands("systemctl stop cloudless-agent", "systemctl start cloudless-agent")
docker_hang = _from_commands(
    "systemctl kill --kill-who=main -s STOP docker", "systemctl kill --kill-who=main -s CONT docker"
)
disk_hang = _from_commands("fsfreeze --freeze /var/lib", "fsfreeze --unfreeze /var/lib")
partition = _from_commands(
    """nft 'table inet cut {
        chain input { type filter hook prerouting priority -500; iif eth0 drop; }
        chain output { type filter hook postrouting priority 500; oif eth0 drop; }
    }'""",
    "nft delete table inet cut",
)
_stopped_services = _from_commands(
    *(f"systemctl kill -s {name} cloudless-agent cloudless-coordinator docker containerd" for name in ("STOP", "CONT"))
)


@contextmanager
def system_hang(host: Host) -> Iterator[None]:
    """The disk hangs, and so do the services, as if their programs were on that disk."""
    with _stopped_services(host), disk_hang(host):
        yield


@contextmanager
def power_cut(host: Host) -> Iterator[None]:
    host.cut_power()
    try:
        yield
    finally:
        host.switch_on()
        host.wait_until_booted()


@contextmanager
def disk_errors(host: Host) -> Iterator[None]:
    host.fail_disk()
    try:
        yield
    finally:
        host.cut_power()
        host.switch_on()
        host.wait_until_booted()
