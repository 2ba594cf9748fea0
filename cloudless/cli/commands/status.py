"""The top-level `status` command."""

from __future__ import annotations

import click

from cloudless.cli.commands.cluster import command_group
from cloudless.cli.options.global_options import Command, connect_early, current


@click.command(cls=Command)
def status() -> None:
    """Show the problems, the projects and the servers.

    LAST BACKUP is the age of the oldest of the last backups of a project's volumes. "1 of 2" means that only one of two
    volumes has a backup, and "local" means that a backup is on the same server as its volume. "(+2)" after a URL counts
    the project's other URLs. With any other output format, such as `-o wide`, this command is the same as `cluster
    status`.

    This command works without a quorum. Exits with 3 if the cluster is unavailable, and with 0 if it is ok or degraded.
    """
    options = current()
    if options.output != "table":
        click.get_current_context().invoke(command_group.status)
        return
    connect_early()
    from cloudless.cli.output.cluster_status import finish_status
    from cloudless.cli.output.status_overview import show_overview
    from cloudless.client.operations.cluster.overview import read_overview

    with options.client() as client:
        response, inventory = read_overview(client, options.read() if options.consistency else None)
        show_overview(options, response, inventory)
    finish_status(response)
