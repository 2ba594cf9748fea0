"""The `node move-data` command, which moves the agent's data to another disk."""

from __future__ import annotations

import click

from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NODE
from cloudless.cli.options.ssh_access import SshAccess, ssh_access_options
from cloudless.cli.options.unsupported_options import cluster_wide
from cloudless.cli.options.write_options import plan_only_option


@click.command("move-data", cls=Command)
@click.argument("name", type=NODE, metavar="NODE")
@click.option("--to", "target", default="", metavar="PATH", help="Directory on the host where the new disk is mounted.")
@click.option("--delete-old", is_flag=True, help="Delete the old copy that an earlier move has left.")
@yes_option
@plan_only_option
@click.option(
    "--wait-timeout",
    default=900.0,
    show_default=True,
    metavar="SECONDS",
    help="Maximum time to wait for each step except the copy.",
)
@ssh_access_options
@cluster_wide
def move_data(
    name: str, target: str, delete_old: bool, yes: bool, dry_run: bool, wait_timeout: float, access: SshAccess
) -> None:
    """Move a node's volumes and other data to another disk.

    The host is rebooted as with `node reboot`. Its agent then copies and verifies its data directory, and starts the
    tasks on the new disk. If the move fails or is interrupted, they start on the old disk, and you can repeat the
    command. The old copy is kept until you use --delete-old.
    """
    if bool(target) == delete_old:
        raise click.UsageError("specify either --to or --delete-old")
    if target and not target.startswith("/"):
        raise click.UsageError("--to must be an absolute path on the host")
    from cloudless.cli.machines.cluster_hosts import open_cluster_hosts
    from cloudless.cli.machines.host_maintenance.data_move import DataMove, OldCopyDeletion
    from cloudless.cli.machines.host_maintenance.plan import confirm_plan, show_outcome, show_plan

    options = current()
    with open_cluster_hosts(options, access) as hosts, options.client() as client:
        (host,) = hosts.select([name])
        operation = DataMove(client, hosts, host, target, wait_timeout) if target else OldCopyDeletion(hosts, host)
        plans = [operation.plan()]
        if dry_run:
            return show_plan(options, plans)
        confirm_plan(plans, "Move the data of" if target else "Delete the old data of", assume_yes=yes)
        status, next_step = operation.run()
    show_outcome(options, plans, status, next_step)
