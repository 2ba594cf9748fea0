"""The `backup enable` and `backup disable` commands."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from cloudless.cli.commands.protect.selection import select_namespace
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import VOLUME
from cloudless.cli.options.volume_backups import WAIT_TIMEOUT_S, parse_command, save_key_option
from cloudless.cli.options.volume_names import resolve_with_prompt
from cloudless.cli.options.waiting import wait_options

_KEPT_BACKUPS_MAX = 200
_COUNT = click.IntRange(0, _KEPT_BACKUPS_MAX)
_all_option = click.option(
    "--all",
    "all_volumes",
    is_flag=True,
    help="Select all current and future volumes. If a project is selected, only its volumes are affected.",
)


@click.command(cls=Command)
@click.argument("volume", type=VOLUME, required=False)
@_all_option
@click.option(
    "--target",
    metavar="NAME",
    help="Target that stores the backups. Default: the oldest target, or a node if there is no target.",
)
@click.option(
    "--method",
    type=click.Choice(["auto", "snapshot", "in-place", "live", "postgresql", "mysql"]),
    help="How VOLUME is captured. auto copies the files consistently. snapshot moves the volume into the Btrfs pool, "
    "which restarts its containers once. in-place needs no free space, but pauses the containers for longer. "
    "live reads plain files without a pause. postgresql and mysql store a dump. "
    "Default: auto, or a dump if a database is too large to copy.",
)
@click.option(
    "--schedule",
    metavar="CRON",
    help="Cron expression. Default: every hour if the backups are quick, otherwise '0 3 * * *'.",
)
@click.option("--time-zone", metavar="ZONE", help="Time zone of the schedule, such as Europe/Berlin. Default: UTC.")
@click.option(
    "--keep-last",
    type=click.IntRange(1, _KEPT_BACKUPS_MAX),
    metavar="N",
    help=f"Keep the N newest backups. The four --keep options can add up to at most {_KEPT_BACKUPS_MAX}. Default: 3.",
)
@click.option(
    "--keep-daily",
    type=_COUNT,
    metavar="N",
    help="Keep N daily backups. The default schedule also keeps up to two days of hourly backups. Default: 7.",
)
@click.option("--keep-weekly", type=_COUNT, metavar="N", help="Keep N weekly backups. Default: 4.")
@click.option("--keep-monthly", type=_COUNT, metavar="N", help="Keep N monthly backups. Default: 6.")
@click.option(
    "--verify-every",
    "verify_interval_s",
    type=Duration(),
    help="Minimum time between two verifications. 0 verifies every backup. Default: the setting of the target.",
)
@click.option(
    "--freeze-timeout",
    "freeze_timeout_s",
    type=Duration(),
    help="Fail the backup if it would freeze the volume's containers for longer than this. Default: 10s.",
)
@click.option(
    "--dump-command",
    callback=parse_command,
    metavar="COMMAND",
    help="Run COMMAND in the container, and back up its output instead of the volume's files.",
)
@click.option(
    "--restore-command",
    callback=parse_command,
    metavar="COMMAND",
    help="Command that loads a dump from standard input into an empty volume.",
)
@click.option(
    "--check-command",
    callback=parse_command,
    metavar="COMMAND",
    help="Command that tests the restored data during a verification, without network access.",
)
@click.option("--workload", metavar="NAME", help="Service that runs the commands, if several write to the volume.")
@save_key_option
@wait_options(WAIT_TIMEOUT_S)
@accepts_yes
def enable(
    volume: str | None, all_volumes: bool, save_key: Path | None, wait: bool, wait_timeout: float, **settings: Any
) -> None:
    """Back up VOLUME or all volumes on a schedule. The first backup starts immediately.

    Run the command again to change settings. An option that you omit keeps its current value, and an empty COMMAND
    removes the command. The settings of one volume take precedence over the settings for all volumes.

    If the request selects a database dump, the command waits until the first dump has been restored as a test.

    COMMAND runs with `sh -c`. To run a program without a shell, pass a JSON array of its arguments.
    """
    from cloudless.cli.interaction.recovery_key import prepare_key_delivery, show_result_with_key
    from cloudless.cli.output.serialization import to_plain
    from cloudless.cli.output.volume_backup_views import describe_enabled, describe_test_restore, format_scope
    from cloudless.client.operations.backups.volumes.first_verification import wait_for_first_verification
    from cloudless.client.operations.backups.volumes.policies import enable_backups

    options = current()
    namespace, name = _select_volumes(volume, all_volumes)
    with options.client() as client:
        prepare_key_delivery(client, save_key)
        response = enable_backups(client, namespace, name, settings)
        is_name_only = options.output == "name"
        lines = [f"backup-policy/{format_scope(namespace, name)}"] if is_name_only else describe_enabled(response)
        document = {key: to_plain(response)[key] for key in ("policy", "volumes", "uncovered")}
        show_result_with_key(client, options, lines, document, save_key, is_pending=response.recovery_key_pending)
        for covered in (covered for covered in response.volumes if covered.needs_test_restore):
            click.echo(describe_test_restore(covered, None), err=True)
            if wait:
                click.echo("Waiting for the test. It continues if you press Ctrl-C.", err=True)
                verified = wait_for_first_verification(client, covered, wait_timeout)
                click.echo(describe_test_restore(covered, verified), err=True)


@click.command(cls=Command)
@click.argument("volume", type=VOLUME, required=False)
@_all_option
@click.option(
    "--host-path",
    "host_paths",
    multiple=True,
    metavar="PATH",
    help="Declare that this host path of the project needs no backup, so that `backup run` succeeds. For an "
    "external volume or a network drive, use SERVICE:/MOUNT_PATH. Can be repeated.",
)
@click.option("--undo", is_flag=True, help="With --host-path, remove the declaration.")
@accepts_yes
def disable(volume: str | None, all_volumes: bool, host_paths: tuple[str, ...], undo: bool) -> None:
    """Stop the scheduled backups of VOLUME or all volumes. The settings and the existing backups are kept."""
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.volume_backup_views import format_scope
    from cloudless.client.operations.backups.volumes.policies import disable_backups

    if host_paths:
        if volume is not None or all_volumes:
            raise click.UsageError("--host-path cannot be combined with VOLUME or --all")
        return _exclude_host_paths(host_paths, undo=undo)
    if undo:
        raise click.UsageError("--undo requires --host-path; to back up a volume again, run `cloudless backup enable`")
    options = current()
    namespace, name = _select_volumes(volume, all_volumes)
    with options.client() as client:
        disable_backups(client, namespace, name)
    show_done(options, "backup-policy", format_scope(namespace, name), "disabled")


def _exclude_host_paths(paths: tuple[str, ...], *, undo: bool) -> None:
    from cloudless.cli.output.formats import show_result
    from cloudless.client.operations.backups.volumes.policies import exclude_host_path
    from cloudless.core.protection.host_paths import is_excludable

    if not all(map(is_excludable, paths)):
        raise click.UsageError("--host-path requires an absolute path or SERVICE:/PATH, as `backup run` prints it")
    namespace = select_namespace(None)
    with current().client() as client:
        for path in paths:
            exclude_host_path(client, namespace, path, undo=undo)
    state = "no longer excluded" if undo else "excluded"
    lines = [f"host path {path} of project {namespace} is {state} from backups" for path in paths]
    show_result(current(), lines, {"project": namespace, "hostPaths": list(paths), "excluded": not undo})


def _select_volumes(volume: str | None, all_volumes: bool) -> tuple[str, str]:
    namespace, name = resolve_with_prompt(volume) if volume else (current().namespace, "")
    if bool(name) == all_volumes:
        raise click.UsageError("specify either VOLUME or --all")
    return namespace, name
