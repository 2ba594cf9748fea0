"""Test the cluster's ports between the hosts and from this machine, and select the timing profile."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from cloudless.cli.machines.preparation import probe
from cloudless.cli.machines.preparation.addresses import find_ssh_host
from cloudless.cli.machines.preparation.plan import HostPlan, Plan
from cloudless.cli.machines.preparation.survey import map_hosts, run_probe
from cloudless.cli.machines.remote_install import AGENT, COORDINATOR
from cloudless.core.cluster.seeds.addresses import join_address
from cloudless.core.network.port_ranges import TASK_PORTS, TRANSFER_PORTS
from cloudless.etcd.timing_profiles import PROFILES

PROFILE_ORDER = ("default", "wan", "slow-disk")
"""`lan` is never selected, because one measurement cannot show that a host is always fast."""


@dataclass
class Connectivity:
    """The result of the port test.

    `blocked` describes the required connections that failed, and `warnings` the optional ones. `round_trip_ms` is the
    slowest round trip between coordinators. `client_addresses` holds the API address that this machine must use for
    each coordinator that is behind NAT or in a private network. `blocked_hosts` names the targets of all failed
    connections.
    """

    blocked: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    round_trip_ms: float = 0.0
    client_addresses: dict[str, str] = field(default_factory=dict)
    blocked_hosts: set[str] = field(default_factory=set)


def check_connectivity(plan: Plan) -> Connectivity:
    results = map_hosts(lambda host: _check_from_host(host, plan), plan.hosts)
    results += map_hosts(lambda host: _check_from_here(host, plan), plan.joining)
    return Connectivity(
        [text for result in results for text in result.blocked],
        [text for result in results for text in result.warnings],
        max(result.round_trip_ms for result in results),
        {name: address for result in results for name, address in result.client_addresses.items()},
        {name for result in results for name in result.blocked_hosts},
    )


def select_profile(round_trip_ms: float, fsync_ms: float = 0.0) -> str:
    """Return the fastest profile whose heartbeat interval is at least twice the latency."""
    if 2 * fsync_ms > PROFILES[PROFILE_ORDER[0]].heartbeat_ms:
        return PROFILE_ORDER[-1]
    return next((name for name in PROFILE_ORDER if 2 * round_trip_ms < PROFILES[name].heartbeat_ms), PROFILE_ORDER[-1])


def list_required_rules(plan: Plan) -> Iterator[str]:
    """Describe all inbound rules of the cluster, for a firewall that cloudless cannot change."""
    peers = ", ".join(host.address for host in plan.hosts)
    names_by_rule = defaultdict(list)
    for host in plan.hosts:
        ports = host.ports
        rules = [f"TCP {format_ports(ports.web)} from anywhere"] if ports.web else []
        if ports.clients:
            rules.append(f"TCP {format_ports(ports.clients)} from anywhere, or from the hosts, your users and CI")
        if len(plan.hosts) > 1:
            rules.append(f"TCP {format_ports((*ports.etcd, *ports.monitoring, *ports.agent))} from {peers}")
            rules += [f"TCP and UDP {TASK_PORTS[0]}-{TASK_PORTS[-1]} from {peers}"] * bool(ports.agent)
        for rule in rules:
            names_by_rule[rule].append(host.name)
    yield from sorted(f"on {', '.join(sorted(names))}: {rule}" for rule, names in names_by_rule.items())


def format_ports(ports: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(ports)))


def _check_from_host(source: HostPlan, plan: Plan) -> Connectivity:
    result = Connectivity()
    targets = [host for host in (plan.hosts if source.request else plan.joining) if not host.is_down]
    endpoints = [(target.address, port) for target in targets for port in _list_required_ports(source, target)]
    if source.machine is None or not endpoints:
        return result
    listening = [(target.address, port) for target in targets for port in target.survey.wildcard_ports]
    round_trips_ms = run_probe(
        source.machine, probe.measure_round_trips, endpoints, sorted({*listening} & {*endpoints})
    )
    measured = dict(zip(endpoints, round_trips_ms, strict=True))
    for target in targets:
        times_ms = {port: measured[target.address, port] for port in _list_required_ports(source, target)}
        if blocked := [port for port, time_ms in times_ms.items() if time_ms is None]:
            result.blocked.append(_describe_blocked(source.name, target.name, target.address, blocked))
            result.blocked_hosts.add(target.name)
        elif COORDINATOR in source.roles and COORDINATOR in target.roles:
            result.round_trip_ms = max(result.round_trip_ms, min(filter(None, times_ms.values()), default=0.0))
    return result


def _list_required_ports(source: HostPlan, target: HostPlan) -> list[int]:
    ports = list(target.ports.clients)
    if COORDINATOR in source.roles:
        ports += [*target.ports.etcd, *target.ports.agent]
    # The rules of an installed agent close the task ports to a host until that host has joined.
    if AGENT in source.roles and AGENT in target.new_roles and not target.survey.settings.get(AGENT):
        ports.append(TRANSFER_PORTS[-1])  # Unlike the other task ports, it bypasses the tunnel of a replaced host.
    return ports


def _check_from_here(host: HostPlan, plan: Plan) -> Connectivity:
    """Try the SSH address first, because a private address may belong to another machine in the user's network."""
    assert host.machine is not None
    result, blocked_at = Connectivity(), {}
    for address in dict.fromkeys(filter(None, (find_ssh_host(host.machine), host.address))):
        times_ms = probe.measure_round_trips([(address, port) for port in host.ports.public])
        blocked_at[address] = {port for port, ms in zip(host.ports.public, times_ms, strict=True) if ms is None}
        if blocked_at[address].isdisjoint(host.ports.clients):
            if host.ports.clients and host.address not in (address, *probe.find_route(address)[1:]):
                result.client_addresses[host.name] = join_address(address, host.ports.clients[0])
            break
    else:
        address = next(iter(blocked_at))
    if blocked := blocked_at[address]:
        is_required = plan.creates_cluster and not blocked.isdisjoint(host.ports.clients)
        messages = result.blocked if is_required else result.warnings
        messages.append(_describe_blocked("this machine", host.name, address, blocked))
        result.blocked_hosts.add(host.name)
    return result


def _describe_blocked(source: str, target: str, address: str, ports: Iterable[int]) -> str:
    return f"{source} cannot reach {target} ({address}) on TCP {format_ports(ports)}"
