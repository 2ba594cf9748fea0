"""The `cluster resume` command, which ends the pause after a recovery from a backup target."""

from __future__ import annotations

import click

from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, no_names


@click.command("resume", cls=Command)
@yes_option
@cluster_wide
@no_names
def resume(yes: bool) -> None:
    """Resume schedules, backups and notifications after a recovery.

    A cluster that was created with `node add --restore` does not run scheduled jobs, send notifications, or write to
    backup targets and network drives. Resume it only if the original cluster no longer exists, and never in a drill.
    """
    from cloudless.cli.output.formats import show_result
    from cloudless.client.operations.backups.recovery import resume_automation

    options = current()
    with options.client() as client:
        if not yes:
            click.echo("This cluster will run scheduled jobs, and write to and prune the backup targets.", err=True)
            click.confirm("Is the original cluster permanently shut down?", abort=True, err=True)
        was_paused = resume_automation(client)
    state = "are resumed" if was_paused else "were not paused"
    show_result(options, f"schedules, backups, pruning and notifications {state}", {"wasPaused": was_paused})
