"""Survey all hosts and complete the plan for them. No host is changed."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from ipaddress import ip_address

from cloudless.cli.install.host_package_commands import NO_BTRFS
from cloudless.cli.machines.membership import Membership
from cloudless.cli.machines.preparation import probe
from cloudless.cli.machines.preparation.addresses import select_address
from cloudless.cli.machines.preparation.firewall import plan_firewall
from cloudless.cli.machines.preparation.packages import plan_packages
from cloudless.cli.machines.preparation.plan import HostPlan, Plan, require_no_failure
from cloudless.cli.machines.preparation.ports import list_ports
from cloudless.cli.machines.preparation.survey import map_hosts, run_probe, survey_booted_host, survey_host
from cloudless.cli.machines.public_addresses import find_public_addresses, is_global
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import AGENT, COORDINATOR
from cloudless.core.cluster.seeds.addresses import is_ip, split_address
from cloudless.core.cluster.seeds.common_ports import UNCOMMON_API_PORT, port_of
from cloudless.core.tasks.docker_snap import SNAP_FIX, SNAP_PROBLEM
from cloudless.errors import CloudlessError, PortInUse, StartupError


def complete_plan(plan: Plan, membership: Membership | None) -> None:
    """Plan the addresses, packages and firewall rules. Raises StartupError after printing each host's error."""
    run_step(plan.hosts, _survey)
    if membership is None:
        first = plan.hosts[0]
        run_step([first], lambda host, _: select_address(host, ""))
        seed, free_ports = first.address, _has_free_ports(first)
    else:
        seed = split_address(membership.coordinators[0])[0]
        free_ports = set(map(port_of, membership.coordinators)) == {UNCOMMON_API_PORT}
    run_step(plan.hosts, lambda host, _: select_address(host, seed))
    _propose_public_addresses(plan)
    for host in plan.hosts:
        host.ports = list_ports(host.settings, free_ports=free_ports)
    run_step(plan.hosts, lambda host, machine: _plan_changes(host, machine, plan))
    plan.warnings += [f"{host.name}: {text}" for host in plan.joining for text in _list_host_warnings(host)]
    plan.warnings += _list_network_warnings(plan)


def run_step(
    hosts: Sequence[HostPlan], step: Callable[[HostPlan, Machine], None], consequence: str = "no host was changed"
) -> None:
    """Run a step on all reachable hosts concurrently. Raises StartupError after printing each host's error."""

    def run(host: HostPlan) -> None:
        if host.machine is not None:
            try:
                step(host, host.machine)
            except CloudlessError as error:
                host.machine.fail(error)

    map_hosts(run, hosts)
    require_no_failure((host.machine for host in hosts if host.machine), consequence)


def _survey(host: HostPlan, machine: Machine) -> None:
    host.survey = survey_booted_host(machine) if host.new_roles else survey_host(machine)


def _propose_public_addresses(plan: Plan) -> None:
    addresses = find_public_addresses(plan.machines)
    for host in plan.joining:
        if (AGENT in host.new_roles or plan.restore) and not is_global(host.address):
            host.public_address = addresses.get(host.name, "")


def _has_free_ports(first: HostPlan) -> bool:
    """An installed coordinator keeps its ports. Its settings may predate `cluster free-ports`."""
    if COORDINATOR in first.new_roles:
        return True
    advertised = first.settings[COORDINATOR].get("CLOUDLESS_ADVERTISE_ADDR", "")
    return UNCOMMON_API_PORT in (port_of(advertised), *first.survey.listening_ports)


def _plan_changes(host: HostPlan, machine: Machine, plan: Plan) -> None:
    if host.request is not None:
        _require_unique_address(host, plan)
        _require_unused_ports(host)
    installs_agent = host.request is not None and AGENT in host.request.roles
    if installs_agent:
        host.packages = plan_packages(host.survey, host.settings[AGENT])
    public_ports = host.ports.public if installs_agent else host.ports.clients if host.request else ()
    # A single host also gets a rule for its own address. Without any rule, it would report its ports as blocked.
    others = [other for other in (plan.hosts if host.request else plan.joining) if other is not host] or [host]
    peers = [other.address for other in others if is_ip(other.address)]
    host.firewall = plan_firewall(run_probe(machine, probe.observe_firewall), host.ports, public_ports, peers)


def _require_unique_address(host: HostPlan, plan: Plan) -> None:
    for other in plan.hosts:
        if other is not host and other.address == host.address and not other.is_down and not host.installed_roles:
            raise StartupError(
                f"the hosts {host.name} and {other.name} both have the address {host.address}",
                hint="use --address to select a network that connects the hosts; see docs/start/deploying.md",
            )


def _require_unused_ports(host: HostPlan) -> None:
    by_role = {COORDINATOR: host.ports.coordinator, AGENT: host.ports.agent}
    if used := sorted(port for role in host.new_roles for port in by_role[role] if port in host.survey.listening_ports):
        raise PortInUse(
            f"another program listens on these ports, which cloudless needs: {', '.join(map(str, used))}",
            hint="find the program with `ss -ltnp` and stop it, or select other ports with --set",
        )


def _list_host_warnings(host: HostPlan) -> Iterator[str]:
    if host.survey.has_prerelease_python:
        yield "its Python is a prerelease, with which cloudless is not tested; use Ubuntu 24.04, Debian 12 or newer"
    if AGENT not in host.new_roles:
        return
    if not host.survey.has_btrfs:
        yield NO_BTRFS
    if host.survey.has_docker_snap and "dockerd" not in host.survey.programs:
        yield f"{SNAP_PROBLEM}; {SNAP_FIX}"
    if used := [str(port) for port in host.ports.web if port in host.survey.listening_ports]:
        yield f"another program listens on port {' and '.join(used)}; the host serves no routes until you stop it"


def _list_network_warnings(plan: Plan) -> Iterator[str]:
    addresses = [ip_address(host.address) for host in plan.joining]
    if any(address.version == 6 for address in addresses):
        yield "service addresses and published ports need IPv4, but the hosts use IPv6; see docs/start/deploying.md"
