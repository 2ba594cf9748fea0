"""The `backup delete` command."""

from __future__ import annotations

import click

from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import VOLUME
from cloudless.cli.options.volume_backups import request_id_option, wait_options


@click.command(cls=Command)
@click.argument("volume", type=VOLUME)
@click.option("--id", "backup_id", default="", metavar="ID", help="Delete the backup or the repository with this ID.")
@click.option("--all", "delete_all", is_flag=True, help="Delete all backups, including those of replaced data.")
@click.option("--target", default="", metavar="NAME", help="Delete only backups in this target.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@wait_options
@request_id_option
def delete(
    volume: str,
    backup_id: str,
    delete_all: bool,
    target: str,
    yes: bool,
    wait: bool,
    wait_timeout: float,
    request_id: str,
) -> None:
    """Permanently delete backups of VOLUME. The volume itself is not affected."""
    from cloudless.cli.interaction.backup_prompts import confirm_deletion
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.volume_backups.backups import delete_backups, list_backups, wait_backups_deleted
    from cloudless.core.text.qualified_names import qualified

    backup_id = backup_id.removeprefix("backup/")
    if bool(backup_id) == delete_all:
        raise click.UsageError("specify either --id ID or --all")
    options = current()
    namespace, name = options.target(volume)
    with options.client() as client:
        if not yes:
            confirm_deletion(list_backups(client, namespace, name), qualified(namespace, name), backup_id, target)
        count = delete_backups(
            client, namespace, name, backup_id=backup_id, delete_all=delete_all, target=target, request_id=request_id
        )
        if wait:
            wait_backups_deleted(client, namespace, name, wait_timeout)
    result = f"{count} backup{'s' * (count != 1)} {'deleted' if wait else 'marked for deletion'}"
    show_done(options, "volume", qualified(namespace, name), result)
