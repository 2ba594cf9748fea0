"""The `cluster resume` command, which ends the pause after a recovery."""

from __future__ import annotations

import click

from cloudless.cli.options.confirmation import confirm_plan, yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, no_names


@click.command("resume", cls=Command)
@yes_option
@cluster_wide
@no_names
def resume(yes: bool) -> None:
    """Resume backups, schedules and DNS updates after a recovery.

    A recovery stays paused unless you have confirmed in a terminal that the original cluster is permanently shut down.
    Run this command once it is. It also succeeds if nothing is paused.
    """
    from cloudless.cli.interaction.resume_prompts import RESUME_QUESTION
    from cloudless.cli.output.formats import show_result
    from cloudless.client.operations.backups.recovery import resume_automation

    options = current()
    confirm_plan(RESUME_QUESTION, yes=yes)
    with options.client() as client:
        was_paused = resume_automation(client)
    state = "are resumed" if was_paused else "were not paused"
    show_result(options, f"backups, schedules, heartbeats and DNS updates {state}", {"wasPaused": was_paused})
