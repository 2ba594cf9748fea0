"""The `backup delete` command."""

from __future__ import annotations

import click

from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import VOLUME
from cloudless.cli.options.volume_backups import WAIT_TIMEOUT_S
from cloudless.cli.options.volume_names import resolve_if_attended
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import request_id_option
from cloudless.errors import NotFound


@click.command(cls=Command)
@click.argument("volume", type=VOLUME, required=False)
@click.option("--id", "backup_id", default="", metavar="ID", help="Delete the backup or the repository with this ID.")
@click.option("--all", "delete_all", is_flag=True, help="Delete all backups, including those of replaced data.")
@click.option("--damaged", is_flag=True, help="Delete the backups that a check has found to be damaged.")
@click.option("--target", default="", metavar="NAME", help="Delete only backups in this target.")
@yes_option
@wait_options(WAIT_TIMEOUT_S)
@request_id_option
def delete(
    volume: str | None,
    backup_id: str,
    delete_all: bool,
    damaged: bool,
    target: str,
    yes: bool,
    wait: bool,
    wait_timeout: float,
    request_id: str,
) -> None:
    """Permanently delete backups of VOLUME. The volume itself is not affected.

    Without VOLUME, `--damaged --target NAME` deletes the damaged cluster states, images and folders in a target.
    """
    from cloudless.cli.interaction.backup_prompts import confirm_deletion
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.backups.volumes.backups import (
        delete_backups,
        delete_damaged_backups,
        list_backups,
        wait_backups_deleted,
    )
    from cloudless.client.operations.volumes.volume_paths import describe_unknown_volume
    from cloudless.core.text.qualified_names import qualified

    backup_id = backup_id.removeprefix("backup/")
    if bool(backup_id) + delete_all + damaged != 1:
        raise click.UsageError("specify either --id ID or --all or --damaged")
    if volume is None:
        if not (damaged and target):
            raise click.UsageError("specify VOLUME, or --damaged --target NAME for cluster states and images")
        return _delete_damaged_states(target, yes, wait_timeout if wait else None, request_id)
    options = current()
    namespace, name = resolve_if_attended(volume, yes=yes)
    with options.client() as client:
        if damaged:
            _confirm_damaged(f"backups of volume {qualified(namespace, name)}", yes)
            count = delete_damaged_backups(client, namespace, name, target, request_id)
        else:
            if not yes:
                if unknown := describe_unknown_volume(client, namespace, name):
                    raise NotFound(unknown)
                confirm_deletion(list_backups(client, namespace, name), qualified(namespace, name), backup_id, target)
            count = delete_backups(
                client,
                namespace,
                name,
                backup_id=backup_id,
                delete_all=delete_all,
                target=target,
                request_id=request_id,
            )
        if wait:
            wait_backups_deleted(client, namespace, name, wait_timeout)
    result = f"{count} backup{'s' * (count != 1)} {'deleted' if wait else 'marked for deletion'}"
    show_done(options, "volume", qualified(namespace, name), result)


def _delete_damaged_states(target: str, yes: bool, timeout_s: float | None, request_id: str) -> None:
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.backups.volumes.backups import delete_damaged_states, wait_states_deleted

    options = current()
    _confirm_damaged(f"cluster states, images and folders of all projects in target {target}", yes)
    with options.client() as client:
        count = delete_damaged_states(client, target, request_id)
        if timeout_s is not None:
            wait_states_deleted(client, target, timeout_s)
    result = "marked for deletion" if timeout_s is None else "deleted"
    show_done(options, "backup-target", target, f"{count} damaged backup{'s' * (count != 1)} {result}")


def _confirm_damaged(subject: str, yes: bool) -> None:
    from cloudless.cli.interaction.volume_prompts import confirm
    from cloudless.cli.options.confirmation import describe_cluster

    if not yes:
        confirm(f"Cluster: {describe_cluster()}\nPermanently delete the damaged {subject}, with their intact files?")
