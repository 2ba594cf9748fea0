"""The `backup list` and `backup status` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cloudless.cli.options.global_options import Command, connect_early, current
from cloudless.cli.options.name_completion import VOLUME
from cloudless.cli.options.volume_names import resolve_if_attended

if TYPE_CHECKING:
    from cloudless.rpc.v1.volume_backup_pb2 import ListVolumeBackupsResponse


@click.command("list", cls=Command)
@click.argument("volume", type=VOLUME, required=False)
def list_(volume: str | None) -> None:
    """List the backups of VOLUME or of all volumes, oldest first. Backups of deleted volumes are included."""
    connect_early()
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.volume_backup_views import BACKUPS, describe_legend, warn_about_errors
    from cloudless.cli.output.wrapping import echo_wrapped
    from cloudless.client.operations.backups.volumes.backup_rows import list_backup_rows

    response, empty = _fetch(volume)
    if response.repositories or response.pending_volumes:
        empty += "; run `cloudless backup status` to see the progress"
    rows = list_backup_rows(response)
    show_list(current(), BACKUPS, rows, empty=empty)
    if current().output in ("table", "wide"):
        echo_wrapped(describe_legend(rows), err=True)
    warn_about_errors(response)


@click.command(cls=Command)
@click.argument("volume", type=VOLUME, required=False)
def status(volume: str | None) -> None:
    """Show what you could recover now, and the schedule, progress and errors of the backups.

    RECOVERY-POINT is the time of the oldest data that a recovery from the target would restore, including the cluster
    state. A database with an archived log gets all commits up to the end of its last period. With VOLUME, other volumes
    are ignored. `-o wide` adds the number of backups, the time of the next one, and the details of each policy.
    """
    connect_early()
    from cloudless.cli.output.formats import show_list, show_plain
    from cloudless.cli.output.recovery_status import RECOVERY, list_notes
    from cloudless.cli.output.serialization import to_plain
    from cloudless.cli.output.volume_backup_views import (
        DATA_LEGEND,
        POLICIES,
        build_repository_listing,
        describe_periods,
        describe_schedules,
        warn_about_errors,
    )
    from cloudless.cli.output.wrapping import echo_wrapped

    options = current()
    response, empty = _fetch(volume, include_recovery=True)
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response))
    if response.recovery and options.output != "name":
        show_list(options, RECOVERY, response.recovery)
        echo_wrapped([*list_notes(response.recovery), ""])
    show_list(options, build_repository_listing(response), response.repositories, empty=empty)
    if options.output != "name" and any(info.state == "REPLACED" for info in response.repositories):
        echo_wrapped([f"REPLACED: {DATA_LEGEND['replaced']}"], err=True)
    if options.output != "name":
        echo_wrapped([*describe_schedules(response), *describe_periods(response)])
    if response.policies and options.output != "name":
        click.echo()
        show_list(options, POLICIES, response.policies)
    warn_about_errors(response)


def _fetch(volume: str | None, *, include_recovery: bool = False) -> tuple[ListVolumeBackupsResponse, str]:
    """Return the backups, and the message that replaces an empty table."""
    from cloudless.client.operations.backups.volumes.backups import list_backups
    from cloudless.client.operations.volumes.volume_paths import describe_unknown_volume

    options = current()
    namespace, name = resolve_if_attended(volume) if volume else (options.namespace, "")
    with options.client() as client:
        response = list_backups(client, namespace, name, read=options.read(), include_recovery=include_recovery)
        is_known = not name or response.repositories
        unknown = "" if is_known else describe_unknown_volume(client, namespace, name, options.read())
    return response, unknown or _explain_empty(response)


def _explain_empty(response: ListVolumeBackupsResponse) -> str:
    if response.repositories or response.pending_volumes:
        return "no backup has finished yet"
    is_enabled = any(policy.enabled for policy in response.policies)
    return "no backups found" if is_enabled else "no backups found; run `cloudless backup enable --all` to create them"
