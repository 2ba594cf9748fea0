"""The `backup target` commands."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes, confirm_plan, describe_cluster, yes_option
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.target_credentials import read_target_settings, target_options
from cloudless.cli.options.unsupported_options import ignores_namespace, rejects_namespace
from cloudless.cli.options.volume_backups import save_key_option

_CLUSTER_WIDE = "a backup target applies to all projects"
_append_only_option = click.option(
    "--append-only", is_flag=True, help="Declare that the credentials cannot delete data."
)
_check_parts_option = click.option(
    "--check-parts",
    type=click.IntRange(1, 256),
    metavar="N",
    help="Read a rotating 1/N of the stored data in each weekly check. Default for a new target: 12 for S3, else 1.",
)


@click.group(cls=LazyGroup)
def target() -> None:
    """Manage the locations that store backups."""


@target.command("add", cls=Command)
@click.argument("name")
@click.argument("url")
@target_options
@_append_only_option
@_check_parts_option
@save_key_option
@accepts_yes
@rejects_namespace(_CLUSTER_WIDE)
def add(name: str, url: str, append_only: bool, check_parts: int | None, save_key: Path | None, **flags: Any) -> None:
    """Test and add a backup target, or replace the credentials of an existing target.

    URL is s3://BUCKET/PREFIX, sftp://USER@HOST:PORT/PATH, or the absolute path of a directory that all hosts mount.
    An SFTP path that starts with /~/ is relative to the home directory, as a Hetzner Storage Box requires.

    S3 credentials are read from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. If these credentials are append-only, also
    set PRUNE_AWS_ACCESS_KEY_ID and PRUNE_AWS_SECRET_ACCESS_KEY, which only coordinators use to remove expired backups.
    """
    from cloudless.cli.interaction.recovery_key import prepare_key_delivery, show_result_with_key
    from cloudless.client.operations.backups.volumes.targets import set_target
    from cloudless.client.progress import report_step

    options, settings = current(), read_target_settings(url, flags)
    settings |= {"append_only": append_only, "check_parts": check_parts}
    with options.client() as client:
        prepare_key_delivery(client, save_key)
        with report_step(f"test of target {name}"):
            response = set_target(client, name, url, settings)
        line = f"backup-target/{name}" if options.output == "name" else f"backup-target/{name} configured"
        document = {"kind": "backup-target", "name": name, "done": "configured"}
        show_result_with_key(client, options, [line], document, save_key, is_pending=response.recovery_key_pending)


@target.command("pause", cls=Command)
@click.argument("name")
@click.option(
    "--for", "duration_s", type=Duration(), default="15m", help="Resume after this time, at most 6h. Default: 15m."
)
@rejects_namespace(_CLUSTER_WIDE)
def pause(name: str, duration_s: int) -> None:
    """Pause the writes to target NAME, so that you can copy it completely.

    The command returns when the running jobs have finished. Nodes keep receiving PostgreSQL's log, and upload it after
    the pause. Repeat the command to extend the pause.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.backups.volumes.targets import pause_target
    from cloudless.client.progress import report
    from cloudless.core.text.backup_labels import format_backup_time

    if duration_s <= 0:
        raise click.UsageError("--for must be at least one second")
    options = current()
    with options.client() as client:
        paused = pause_target(client, name, duration_s)
    show_done(options, "backup-target", name, "paused")
    report(f"The writes resume when you move the target, or at {format_backup_time(paused.paused_until_ms)}.")


@target.command("resume", cls=Command)
@click.argument("name")
@rejects_namespace(_CLUSTER_WIDE)
def resume(name: str) -> None:
    """End the pause of target NAME without moving it."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.backups.volumes.targets import resume_target

    options = current()
    with options.client() as client:
        resume_target(client, name)
    show_done(options, "backup-target", name, "resumed")


@target.command("move", cls=Command)
@click.argument("name")
@click.argument("url")
@target_options
@_append_only_option
@_check_parts_option
@click.option(
    "--force",
    is_flag=True,
    help="Accept an incomplete copy, an old address that cannot be read, and nodes that cannot read the new one.",
)
@rejects_namespace(_CLUSTER_WIDE)
def move(name: str, url: str, append_only: bool, check_parts: int | None, force: bool, **flags: Any) -> None:
    """Switch target NAME to a copy of its files at URL, and keep all backups.

    First copy the files with a tool such as rclone, without the `locks` directories. Then run `backup target pause`,
    and copy them again. This command changes nothing unless every repository at URL is complete and writable.

    URL, the options and the credentials describe the new address, as in `backup target add`.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.recovery_command import describe_recovery
    from cloudless.client.operations.backups.volumes.targets import get_target, move_target
    from cloudless.client.progress import report_step

    options, settings = current(), read_target_settings(url, flags)
    settings |= {"append_only": append_only, "check_parts": check_parts}
    with options.client() as client:
        with report_step(f"verification of the copy in {url}"):
            move_target(client, name, url, settings, force=force)
        moved = get_target(client, name)
    show_done(options, "backup-target", name, "moved")
    click.echo("Do not copy the old files again, because that would delete the new backups.", err=True)
    for line in describe_recovery(moved, None, flags):
        click.echo(line, err=True)


@target.command("list", cls=Command)
@ignores_namespace(_CLUSTER_WIDE)
def list_() -> None:
    """List the backup targets."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.volume_backup_views import TARGETS
    from cloudless.client.operations.backups.volumes.targets import list_targets

    options = current()
    with options.client() as client:
        targets = list_targets(client, read=options.read())
    show_list(options, TARGETS, targets, empty="no backup targets; add one with `cloudless backup target add NAME URL`")


@target.command("delete", cls=Command)
@click.argument("name")
@click.option("--force", is_flag=True, help="Remove the target even if it contains backups.")
@yes_option
@rejects_namespace(_CLUSTER_WIDE)
def delete(name: str, force: bool, yes: bool) -> None:
    """Remove target NAME from the cluster. The data in the target is not deleted."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.backups.volumes.targets import delete_target

    options = current()
    question = f"Remove target {name} from cluster {describe_cluster()}? Its backups will no longer be listed."
    confirm_plan(question, yes=yes)
    with options.client() as client:
        delete_target(client, name, force=force)
    show_done(options, "backup-target", name, "deleted")
