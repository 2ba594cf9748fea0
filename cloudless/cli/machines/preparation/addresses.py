"""Select the addresses of the hosts, and IP ranges that hide none of their networks."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import replace
from ipaddress import IPv4Network, ip_address

from cloudless.cli.machines.preparation import probe
from cloudless.cli.machines.preparation.plan import HostPlan, Plan
from cloudless.cli.machines.preparation.survey import run_probe
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import AGENT
from cloudless.core.cluster.seeds.addresses import is_ip, split_address
from cloudless.core.network.internal_dns.docker_networks import BRIDGE_PREFIX
from cloudless.errors import StartupError

SERVICE_RANGES = ("10.218.0.0/16", "172.29.0.0/16", "10.118.0.0/16", "198.18.0.0/16")
CONTAINER_RANGES = ("10.219.0.0/16", "172.28.0.0/16", "10.119.0.0/16", "198.19.0.0/16")
"""The default ranges, followed by their alternatives."""
_WIDEST_PREFIX = 8
"""Wider routes, such as OpenVPN's 0.0.0.0/1, are default routes."""
_DEFAULT_ROUTE_EXAMPLES = ("203.0.113.1", "2001:db8::1")


def select_address(host: HostPlan, coordinator_address: str) -> None:
    """Determine a host's address. The first host of a cluster has no `coordinator_address`. Raises StartupError.

    Like their services, the other hosts use the address from which they reach a coordinator.
    """
    assert host.machine is not None
    configured = (settings.get("CLOUDLESS_ADVERTISE_ADDR") for settings in host.settings.values())
    try:
        known = next((split_address(address)[0] for address in configured if address), host.address)
    except ValueError as error:
        raise StartupError(f"CLOUDLESS_ADVERTISE_ADDR is invalid: {error}") from error
    if is_ip(known):
        host.address = known
    elif destination := known or coordinator_address:
        if not (route := run_probe(host.machine, probe.find_route, destination)):
            raise StartupError(f"the host has no route to {destination}", hint="check its network configuration")
        host.address = route[1] if known else route[0]
    else:
        assert host.request is not None
        host.address = _find_first_address(host.machine)
        host.request = replace(host.request, address=host.address)


def find_ssh_host(machine: Machine) -> str:
    """Return the name or address to which ssh connects, after aliases. Return "" for a tunnel on this machine."""
    command = ["ssh", "-G", *machine.ssh.options, "--", machine.ssh.target]
    output = subprocess.run(command, input="", capture_output=True, text=True, check=False).stdout
    name = next((line.split()[-1] for line in output.splitlines() if line.startswith("hostname ")), "")
    return "" if name == "localhost" or (is_ip(name) and not _is_routable(name)) else name


def select_ranges(plan: Plan, service_range: str) -> None:
    """Avoid the hosts' routes. `service_range` is the range of an existing cluster, which is only checked."""
    if not service_range:
        service_range = _find_free_range(SERVICE_RANGES, plan.hosts)
        plan.service_range = "" if service_range == SERVICE_RANGES[0] else service_range
    for overlap in _list_overlaps(service_range, plan.joining):
        free = _find_free_range(SERVICE_RANGES, plan.hosts)
        plan.warnings.append(
            f"the service range {service_range} overlaps {overlap}. If machines there have addresses in this range, "
            f"run `cloudless network set --service-range {'RANGE' if free == service_range else free}`"
        )
    candidates = [text for text in CONTAINER_RANGES if not IPv4Network(text).overlaps(IPv4Network(service_range))]
    for host in plan.joining:
        if candidates and (free := _find_free_range(candidates, [host])) != CONTAINER_RANGES[0]:
            host.set_default(AGENT, "CONTAINER_RANGE", free)


def _find_first_address(machine: Machine) -> str:
    """Prefer the address at which SSH arrives, because users reach it, and IPv4, because service addresses need it."""
    candidates = machine.ssh.run("printenv SSH_CONNECTION").out.split()[-2:-1]
    for destination in _DEFAULT_ROUTE_EXAMPLES:
        if any(is_ip(address) and _is_routable(address) and ":" not in address for address in candidates):
            break
        candidates += run_probe(machine, probe.find_route, destination)[:1]
    if usable := [address for address in candidates if is_ip(address) and _is_routable(address)]:
        return min(usable, key=lambda address: ":" in address)
    raise StartupError("cannot detect the IP address of the host", hint="specify it with --address")


def _is_routable(address: str) -> bool:
    return not (ip_address(address).is_loopback or ip_address(address).is_link_local)


def _find_free_range(candidates: Sequence[str], hosts: Sequence[HostPlan]) -> str:
    return next((text for text in candidates if not any(_list_overlaps(text, hosts))), candidates[0])


def _list_overlaps(candidate: str, hosts: Sequence[HostPlan]) -> Iterator[str]:
    for host in hosts:
        for text, link in host.survey.routes:
            network, is_own = IPv4Network(text, strict=False), link == "lo" or link.startswith(BRIDGE_PREFIX)
            if not is_own and network.prefixlen >= _WIDEST_PREFIX and network.overlaps(IPv4Network(candidate)):
                yield f"the route of {host.name} to {text} ({link})"
                break
