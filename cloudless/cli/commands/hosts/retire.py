"""The `node retire` command, which takes a host out of the cluster permanently."""

from __future__ import annotations

import click

from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NODE
from cloudless.cli.options.ssh_access import SshAccess, ssh_access_options
from cloudless.cli.options.unsupported_options import cluster_wide
from cloudless.cli.options.write_options import plan_only_option


@click.command("retire", cls=Command)
@click.argument("name", type=NODE, metavar="NODE")
@click.option("--delete-data", is_flag=True, help="Also delete the data directories and settings on the host.")
@click.option(
    "--abandon-data",
    is_flag=True,
    help="Continue without data that cannot be moved, such as host paths, or the backups and images on a dead host.",
)
@yes_option
@plan_only_option
@click.option(
    "--wait-timeout", default=3600.0, show_default=True, metavar="SECONDS", help="Maximum time to wait for each step."
)
@ssh_access_options
@cluster_wide
def retire(
    name: str, delete_data: bool, abandon_data: bool, yes: bool, dry_run: bool, wait_timeout: float, access: SshAccess
) -> None:
    """Move everything off a host, remove it and uninstall cloudless.

    Tasks, volumes, standbys, backups, and pushed images and folders move to other nodes. The host keeps its data unless
    you add --delete-data. Repeat the command to continue after an interruption.

    A dead host is only removed from the cluster. You must first fail over, restore or release its volumes.
    """
    from cloudless.cli.machines.cluster_hosts import open_cluster_hosts
    from cloudless.cli.machines.host_maintenance.plan import confirm_plan, show_outcome, show_plan
    from cloudless.cli.machines.host_maintenance.retirement import HostRetirement, RetirementRequest

    options = current()
    request = RetirementRequest(name=name, delete_data=delete_data, abandon_data=abandon_data, timeout_s=wait_timeout)
    with open_cluster_hosts(options, access) as hosts, options.client() as client:
        retirement = HostRetirement(options, client, hosts, request)
        plans = [retirement.plan()]
        if dry_run:
            return show_plan(options, plans)
        confirm_plan(plans, "Permanently retire", assume_yes=yes)
        retirement.run()
    show_outcome(options, plans, "retired", retirement.describe_next_step())
