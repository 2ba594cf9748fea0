"""The `cluster free-ports` command, which lets workloads publish the ports 8080, 3000, 8081 and 9090."""

from __future__ import annotations

import click

from cloudless.cli.options.confirmation import confirm_plan, yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, no_names


@click.command("free-ports", cls=Command)
@click.option("--check", "--dry-run", is_flag=True, help="Only test whether all hosts can reach the new ports.")
@yes_option
@click.option(
    "--wait-timeout", default=300.0, show_default=True, metavar="SECONDS", help="Maximum time to wait for the move."
)
@cluster_wide
@no_names
def free_ports(check: bool, yes: bool, wait_timeout: float) -> None:
    """Free the ports 8080, 3000, 8081 and 9090 for workloads.

    The coordinators move to the ports 7380 (API), 7381 (HTTP), 7382 (metrics) and 7383 (etcd peers). Nothing changes
    unless all coordinators, all agents and this machine can reach the new ports. Tasks keep running. If the command is
    interrupted after this test, the coordinators complete the move on their own.
    """
    from cloudless.cli.interaction.free_ports_prompt import show_notice
    from cloudless.cli.output.formats import show_plain
    from cloudless.client.operations.cluster import common_ports

    options = current()
    with options.client() as client:
        usage = common_ports.plan_free_ports(client)
        if usage.pending:
            show_notice(usage)
            confirm_plan("Free the ports?", yes=yes or check)
        if usage.pending and check:
            is_tested = common_ports.check_new_ports(client)
            message = "all hosts can reach the new ports" if is_tested else "the coordinators are already moving"
        else:
            usage = common_ports.free_ports(client, wait_timeout) if usage.pending else usage
            message = f"the ports 8080, 3000, 8081 and 9090 are free; the API is at {', '.join(usage.api_addresses)}"
    if options.output in ("json", "yaml"):
        show_plain(options, {"free": not usage.pending, "coordinators": list(usage.api_addresses)})
    else:
        click.echo(message)
