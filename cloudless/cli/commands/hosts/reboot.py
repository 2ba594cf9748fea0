"""The `node reboot` command, which reboots hosts one at a time."""

from __future__ import annotations

import click

from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NODE
from cloudless.cli.options.ssh_access import SshAccess, ssh_access_options
from cloudless.cli.options.unsupported_options import cluster_wide
from cloudless.cli.options.write_options import plan_only_option


@click.command("reboot", cls=Command)
@click.argument("names", type=NODE, nargs=-1, metavar="[NODE]…")
@click.option("--all", "all_hosts", is_flag=True, help="Reboot all hosts of the cluster.")
@yes_option
@plan_only_option
@click.option(
    "--wait-timeout", default=900.0, show_default=True, metavar="SECONDS", help="Maximum time to wait for each step."
)
@ssh_access_options
@cluster_wide
def reboot(
    names: tuple[str, ...], all_hosts: bool, yes: bool, dry_run: bool, wait_timeout: float, access: SshAccess
) -> None:
    """Reboot hosts over SSH, one at a time.

    Stateless tasks and volumes with a standby move to other nodes first. All other tasks stop cleanly and return with
    their data. The next host is rebooted only when the coordinators, workloads and standbys have recovered.

    The command stops at the first failure. Repeat it to continue with the remaining hosts.
    """
    if bool(names) == all_hosts:
        raise click.UsageError("specify either the nodes to reboot or --all")
    from cloudless.cli.machines.cluster_hosts import open_cluster_hosts
    from cloudless.cli.machines.host_maintenance.plan import confirm_plan, show_outcome, show_plan
    from cloudless.cli.machines.host_maintenance.rolling_reboot import RollingReboot

    options = current()
    with open_cluster_hosts(options, access) as hosts, options.client() as client:
        rolling_reboot = RollingReboot(client, hosts, wait_timeout)
        plans = rolling_reboot.plan(hosts.select(names or hosts.hosts))
        if dry_run:
            return show_plan(options, plans)
        confirm_plan(plans, "Reboot", assume_yes=yes)
        rolling_reboot.run()
    show_outcome(options, plans, "rebooted", "run `cloudless status` to check the cluster.")
