"""Carry out a confirmed plan, up to the installation of cloudless. Every step is idempotent.

The firewalls come first, so that a blocked port is reported before any package is installed.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import click

from cloudless.cli.machines.preparation import probe
from cloudless.cli.machines.preparation.connectivity import (
    PROFILE_ORDER,
    Connectivity,
    check_connectivity,
    list_required_rules,
    select_profile,
)
from cloudless.cli.machines.preparation.firewall import change_firewall
from cloudless.cli.machines.preparation.iptables_advice import describe_iptables_fix
from cloudless.cli.machines.preparation.packages import install_packages
from cloudless.cli.machines.preparation.plan import HostPlan, Plan
from cloudless.cli.machines.preparation.planner import run_step
from cloudless.cli.machines.preparation.survey import map_hosts, run_probe
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import COORDINATOR
from cloudless.errors import StartupError
from cloudless.etcd.timing_profiles import PROFILES
from cloudless.settings import COORDINATOR_DATA_DIR

_NOT_INSTALLED = "cloudless was not installed"


def prepare_hosts(plan: Plan, cluster_profile: str, upload: Callable[[], None] = lambda: None) -> dict[str, str]:
    """Prepare the hosts, and return `Connectivity.client_addresses`. Raises StartupError or Unavailable.

    `upload` runs while the packages are installed, because these are the two slowest steps.
    """
    run_step(plan.hosts, _open_firewall, _NOT_INSTALLED)
    connectivity = check_connectivity(plan)
    _require_open_ports(plan, connectivity)
    first = plan.hosts[0]
    if plan.creates_cluster and (configured := first.settings[COORDINATOR].get("CLOUDLESS_PROFILE")):
        _check_profile(configured, connectivity.round_trip_ms)
    elif plan.creates_cluster and COORDINATOR in first.new_roles:
        _set_profile(plan, connectivity.round_trip_ms)
    else:
        _check_profile(cluster_profile, connectivity.round_trip_ms)
    with ThreadPoolExecutor(1) as pool:
        consequence = "cloudless was not started"
        packages = pool.submit(run_step, plan.joining, _install_packages, consequence)
        upload()
        packages.result()
    return connectivity.client_addresses


def _install_packages(host: HostPlan, machine: Machine) -> None:
    install_packages(machine, host.packages)


def _open_firewall(host: HostPlan, machine: Machine) -> None:
    if host.firewall.commands:
        machine.report(f"opening the ports in {host.firewall.name}")
        change_firewall(machine, host.firewall.commands)


def _require_open_ports(plan: Plan, connectivity: Connectivity) -> None:
    rejecting = [host for host in plan.hosts if host.firewall.blocking_rule and host.name in connectivity.blocked_hosts]
    firewalls = "iptables and the firewall of your provider" if rejecting else "the firewall of your provider"
    for text in connectivity.warnings:
        click.echo(f"warning: {text}; check {firewalls}", err=True)
    for host in rejecting:
        for line in describe_iptables_fix(host, plan):
            click.echo(line, err=True)
    if not connectivity.blocked:
        return
    for heading, lines in (
        ("Blocked connections:", connectivity.blocked),
        ("Inbound rules:", list_required_rules(plan)),
    ):
        click.echo(heading, err=True)
        for line in lines:
            click.echo(f"  {line}", err=True)
    if rejecting:
        names = ", ".join(host.name for host in rejecting)
        raise StartupError(
            f"{_NOT_INSTALLED}, because required ports are blocked, and iptables filters the connections to {names}",
            hint="add the iptables rules above, and run the same command again. If the ports stay blocked, also allow "
            "the inbound rules in your provider's firewall",
        )
    raise StartupError(
        f"{_NOT_INSTALLED}, because the network or a firewall that it cannot change blocks required ports",
        hint="allow the inbound rules above, for example in your provider's firewall, and run the same command again. "
        "If the hosts have no common network, see docs/start/deploying.md",
    )


def _set_profile(plan: Plan, round_trip_ms: float) -> None:
    fsync_ms = max(map_hosts(_measure_fsync, plan.coordinators))
    profile = select_profile(round_trip_ms, fsync_ms)
    click.echo(f"timing profile: {profile} (round trip {round_trip_ms:.1f} ms, disk write {fsync_ms:.1f} ms)", err=True)
    for host in plan.coordinators:
        host.set_default(COORDINATOR, "PROFILE", profile)


def _measure_fsync(host: HostPlan) -> float:
    assert host.machine is not None
    directory = host.settings[COORDINATOR].get("CLOUDLESS_DATA_DIR") or str(COORDINATOR_DATA_DIR)
    return run_probe(host.machine, probe.measure_fsync, directory)


def _check_profile(name: str, round_trip_ms: float) -> None:
    profile, needed = PROFILES.get(name, PROFILES[PROFILE_ORDER[0]]), select_profile(round_trip_ms)
    if 2 * round_trip_ms >= profile.heartbeat_ms and profile.name != needed:
        click.echo(
            f"warning: a round trip between the coordinators takes {round_trip_ms:.0f} ms, which is too slow for the "
            f"timing profile {profile.name}. Afterward, run `cloudless node add --coordinator --set PROFILE={needed} "
            "HOST…` with all coordinators",
            err=True,
        )
