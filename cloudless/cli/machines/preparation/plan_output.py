"""Describe the plan for preparing hosts, as text and as a document."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from cloudless import __version__
from cloudless.cli.machines.preparation.connectivity import format_ports
from cloudless.cli.machines.preparation.plan import HostPlan, Plan, RestorePlan
from cloudless.cli.machines.remote_install import COORDINATOR
from cloudless.core.backups.recovery.outcomes import format_time
from cloudless.core.model.network.encryption import ON
from cloudless.core.network.kernel.firewall import UFW


def show_plan(plan: Plan, *, with_commands: bool = False, err: bool = True) -> None:
    for host in plan.hosts:
        if changes := list(_describe_changes(host)):
            click.echo(f"{host.name} ({host.address}): {' and '.join(host.roles)}", err=err)
            commands = [f"  $ {command}" for command in _list_commands(host) if with_commands]
            for line in (*changes, *commands):
                click.echo(f"  {line}", err=err)
    for line in _describe_cluster(plan):
        click.echo(line, err=err)
    for warning in plan.warnings:
        click.echo(f"warning: {warning}", err=True)


def build_document(plan: Plan) -> dict[str, Any]:
    hosts = [
        {
            "name": host.name,
            "address": host.address,
            "publicAddress": host.public_address,
            "roles": host.roles,
            "newRoles": sorted(host.new_roles),
            "packages": list(host.packages.names),
            "firewall": host.firewall.name,
            "commands": _list_commands(host),
        }
        for host in plan.hosts
    ]
    document: dict[str, Any] = {"hosts": hosts, "serviceRange": plan.service_range, "warnings": plan.warnings}
    if restore := plan.restore:
        document["restore"] = {
            "target": restore.target,
            "savedAtMs": restore.saved_at_ms,
            "volumeTimesMs": dict(restore.volume_times_ms),
            "drill": restore.drill,
        }
    return document


def _list_commands(host: HostPlan) -> list[str]:
    return [*host.firewall.commands, *host.packages.commands]


def _describe_changes(host: HostPlan) -> Iterator[str]:
    firewall = host.firewall
    if firewall.public_ports:
        yield f"{firewall.name}: open TCP {format_ports(firewall.public_ports)} to everyone"
    if firewall.peers:
        yield f"{firewall.name}: open the cluster's internal ports to {', '.join(firewall.peers)}"
    if host.packages.names:
        yield f"install {', '.join(host.packages.names)}"
    if host.packages.starts_docker:
        yield "start Docker, also at boot"
    if host.request is None:
        return
    if host.installed_roles:
        yield f"update cloudless to this build of {__version__} if it differs; tasks keep running"
        yield from (f"add the {role}" for role in sorted(host.new_roles))
    else:
        yield f"install cloudless {__version__}"
    yield from (f"set {text}" for text in host.selected_settings)
    if host.public_address:
        yield f"use {host.public_address} as the public address, for DNS records and invitations"


def _describe_restore(restore: RestorePlan) -> Iterator[str]:
    yield f"Restore the cluster from {restore.target}:"
    if restore.at_ms:
        yield f"  ignore the backups after {format_time(restore.at_ms)}, and keep them in the target"
    if restore.saved_at_ms is None:
        yield "  check the target and the key on the first host, after the firewall and package changes"
        yield "  restore the newest cluster state"
    else:
        yield f"  restore the cluster state saved at {format_time(restore.saved_at_ms)}"
    yield "  restore the volumes from their newest backups, which can be older than the cluster state"
    for name, time_ms in restore.volume_times_ms.items():
        backup = f"backup of {format_time(time_ms)}" if time_ms else "no backup that can be restored automatically"
        yield f"    {name}: {backup}"
    if restore.volume_times_ms:
        yield "    (a damaged or unconfirmed backup is skipped; the final report lists the backups that were used)"
    yield "  start the workloads"
    if restore.drill:
        yield "  drill: block the outbound access of tasks, and keep your context selected"
        yield "  make no backups, run no schedules and send no notifications"
    else:
        yield "  pause backups, schedules and DNS updates until you confirm that the original cluster is gone"


def _describe_cluster(plan: Plan) -> Iterator[str]:
    if plan.restore:
        yield from _describe_restore(plan.restore)
    if any(host.firewall.public_ports for host in plan.joining):
        yield "The public ports serve your sites, the cluster's API and the sign-in of new users and hosts."
    if any(host.firewall.name == UFW and host.ports.web for host in plan.joining):
        yield "Unlike with Docker, ufw also applies to published ports. `cloudless up` prints the rule that opens one."
    if plan.encryption == ON:
        yield "WireGuard encrypts the traffic between the hosts."
    elif plan.encryption:
        yield "Encryption is turned off, so the traffic between all hosts is plain text."
    if plan.service_range:
        yield f"Service addresses use {plan.service_range}, because the default range overlaps a route of a host."
    if any(COORDINATOR in host.new_roles for host in plan.hosts) and len(plan.coordinators) >= 3:
        failure = "one host fails" if len(plan.coordinators) < 5 else "two hosts fail"
        yield f"With {len(plan.coordinators)} coordinators, the cluster keeps working if {failure}."
    elif plan.creates_cluster and len(plan.hosts) < 3:
        yield "Automatic failover needs three hosts. You can add them later with `cloudless node add --prepare`."
