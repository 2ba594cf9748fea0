"""Run the functions of `probe` on remote hosts, and describe what a host already has."""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

from cloudless.cli.install.host_package_commands import INSTALL_COMMANDS
from cloudless.cli.machines.preparation import probe
from cloudless.cli.machines.remote_host import Machine
from cloudless.core.text.environment import parse_env_file
from cloudless.errors import StartupError, Unavailable

T = TypeVar("T")
R = TypeVar("R")
CLOUD_INIT_TIMEOUT_S = 600
_CONCURRENT_HOSTS_MAX = 8
_PROGRAMS = (
    *INSTALL_COMMANDS,
    "dockerd",
    "nft",
    "ip",
    "mkfs.btrfs",
    "apparmor_parser",
    "wg",
    "wireguard-go",
    "wireguard",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Survey:
    """The software and the network of a host.

    `docker_unit` holds the systemd states of Docker, such as "active" and "enabled". `routes` holds pairs of a network
    and an interface. `settings` holds the network settings of each installed service. `wildcard_ports` are the
    `listening_ports` that are bound to all addresses. `lacks_addrtype` refers to a kernel module that Docker's iptables
    rules need.
    """

    distribution: str = ""
    codename: str = ""
    kernel: str = ""
    runs_cloud_init: bool = False
    programs: Collection[str] = ()
    has_btrfs: bool = True
    has_wireguard: bool = True
    lacks_addrtype: bool = False
    has_apparmor: bool = False
    has_docker_socket: bool = False
    has_docker_snap: bool = False
    has_prerelease_python: bool = False
    docker_unit: Collection[str] = ()
    listening_ports: Collection[int] = ()
    wildcard_ports: Collection[int] = ()
    routes: Sequence[Sequence[str]] = ()
    settings: Mapping[str, Mapping[str, str]] = field(default_factory=dict)


def survey_host(machine: Machine) -> Survey:
    values = run_probe(machine, probe.observe_host, _PROGRAMS)
    try:
        values["settings"] = {role: parse_env_file(text) for role, text in values["settings"].items()}
    except ValueError as error:
        raise StartupError(f"cannot read the settings in /etc/cloudless on {machine.ssh.target}: {error}") from error
    return Survey(**values)


def survey_booted_host(machine: Machine) -> Survey:
    """SSH starts before cloud-init has written the package sources, installed packages and configured the firewall."""
    survey = survey_host(machine)
    if not survey.runs_cloud_init:
        return survey
    machine.report("waiting for cloud-init to finish setting up the host")
    # The exit code is ignored, because cloud-init also reports the errors of unrelated steps.
    machine.ssh.run(machine.as_root(["timeout", str(CLOUD_INIT_TIMEOUT_S), "cloud-init", "status", "--wait"]))
    survey = survey_host(machine)
    if survey.runs_cloud_init:
        machine.report("warning: cloud-init has not finished; if the installation fails, run it again later")
    return survey


def run_probe(machine: Machine, function: Callable[..., R], *arguments: Any) -> R:
    """Call a function of `probe` on an inspected host. Raises Unavailable."""
    assert machine.host is not None
    command = [machine.host.python.path, "-I", "-", function.__name__, json.dumps(arguments)]
    result = machine.ssh.run(machine.as_root(command), inspect.getsource(probe).encode())
    _, found, document = result.out.partition(probe.RESULT_MARK)
    if result.code or not found:
        reason = result.err.strip().rpartition("\n")[2] or "it printed no result"
        raise Unavailable(f"cannot inspect host {machine.ssh.target}: {reason}")
    return cast("R", json.loads(document.partition("\n")[0]))


def map_hosts(function: Callable[[T], R], hosts: Iterable[T]) -> list[R]:
    """Call a function for several hosts concurrently."""
    with ThreadPoolExecutor(_CONCURRENT_HOSTS_MAX) as pool:
        return list(pool.map(function, hosts))
