"""The `backup key` command."""

from __future__ import annotations

from pathlib import Path

import click

from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import rejects_namespace
from cloudless.cli.options.volume_backups import save_key_option
from cloudless.errors import NotFound


@click.command(cls=Command)
@save_key_option
@rejects_namespace("the recovery key applies to all namespaces")
def key(save_key: Path | None) -> None:
    """Show the recovery key, if it has not been shown before.

    The first `backup target add` or `backup enable` normally shows the key. Use this command if that command was
    interrupted, or was not run by an admin.
    """
    from cloudless.cli.interaction.recovery_key import show_result_with_key
    from cloudless.client.operations.volume_backups.targets import fetch_recovery_key

    options = current()
    with options.client() as client:
        if not fetch_recovery_key(client):
            raise NotFound(
                "there is no recovery key to show: an admin has already received it, or backups are not set up yet",
                hint="the key is shown once, by the first `cloudless backup target add` or `cloudless backup enable`",
            )
        show_result_with_key(client, options, [], {}, save_key, is_pending=True)
