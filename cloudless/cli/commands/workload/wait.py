"""The `workload wait` command, which blocks until a workload is rolled out, completed or deleted."""

from __future__ import annotations

import click

from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import WORKLOAD
from cloudless.cli.options.waiting import wait_timeout_option

_WAIT_TIMEOUT_S = 120.0


@click.command("wait", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.option(
    "--for",
    "goal",
    type=click.Choice(["rolled-out", "completed", "gone"]),
    default="rolled-out",
    show_default=True,
    help="Condition to wait for. rolled-out: all replicas use the latest template and are ready. completed: "
    "every task of a job has succeeded. gone: the workload is deleted.",
)
@wait_timeout_option(_WAIT_TIMEOUT_S)
def wait(name: str, goal: str, wait_timeout: float) -> None:
    """Wait until workload NAME is rolled out, completed or deleted.

    Exits with 10 if the condition can no longer be met, and with 3 if the timeout expires.
    """
    from cloudless.client.operations.polling import wait_deleted
    from cloudless.client.operations.workloads.rollouts import wait_completed, wait_rolled_out

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        if goal == "gone":
            wait_deleted(client, namespace, name, wait_timeout)
            click.echo(f"workload/{name} is gone", err=True)
        elif goal == "completed":
            click.echo(
                f"workload/{name} is completed: {wait_completed(client, namespace, name, wait_timeout)}", err=True
            )
        else:
            click.echo(
                f"workload/{name} is rolled out: {wait_rolled_out(client, namespace, name, wait_timeout)}", err=True
            )
