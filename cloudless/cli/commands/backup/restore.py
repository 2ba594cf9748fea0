"""The `backup restore` command."""

from __future__ import annotations

from typing import Any

import click

from cloudless.cli.commands.backup.selection import parse_backup_id, selection_options
from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NODE, VOLUME
from cloudless.cli.options.volume_backups import WAIT_TIMEOUT_S, select_time_us
from cloudless.cli.options.volume_names import resolve_if_attended
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import plan_only_option, request_id_option


@click.command(cls=Command)
@click.argument("volume", type=VOLUME)
@selection_options
@click.option("--as", "new_name", metavar="NAME", help="Restore as a new volume, and leave VOLUME unchanged.")
@click.option("--node", "node_id", type=NODE, metavar="NODE", help="Node to restore on. Default: chosen automatically.")
@click.option("--only", is_flag=True, help="Do not change the volumes that were backed up together with VOLUME.")
@click.option("--again", is_flag=True, help="Restore even if VOLUME was last restored from the same backup.")
@click.option("--cancel", is_flag=True, help="Cancel a restore in progress, or dismiss a failed restore.")
@click.option(
    "--undo", is_flag=True, help="Return to the data from before the last restore, and restart the containers."
)
@plan_only_option
@yes_option
@wait_options(WAIT_TIMEOUT_S)
@request_id_option
def restore(
    volume: str, cancel: bool, yes: bool, wait: bool, wait_timeout: float, request_id: str, **flags: Any
) -> None:
    """Restore VOLUME from a backup. By default, the newest backup is used.

    The backup is restored next to the current data while the containers keep running. They then restart with the
    restored data, and the command fails if they do not start. The previous data is kept as a copy until you delete it,
    and --undo returns to it.

    If the write-ahead log of PostgreSQL is streamed, --at restores the last commit up to that time. A time without
    a fraction includes its whole second.

    You can also restore a volume that was deleted, or whose node is lost.
    """
    from cloudless.cli.interaction.backup_prompts import confirm_restore, show_dry_run, show_restore
    from cloudless.client.operations.backups.volumes import restores
    from cloudless.client.operations.volumes.workload_readiness import wait_for_workloads
    from cloudless.client.progress import warn

    options = current()
    namespace, name = resolve_if_attended(volume, yes=yes)
    if cancel:
        return _cancel(namespace, name, flags, request_id)
    if flags.pop("undo"):
        return _undo(namespace, name, flags, yes, wait_timeout if wait else None, request_id)
    dry_run = flags.pop("dry_run")
    selection = _parse_selection(namespace, name, flags, request_id, dry_run=dry_run)
    with options.client() as client:
        if dry_run:
            return show_dry_run(options, restores.plan_restore(client, namespace, name, selection), undo=False)
        # A deleted volume can return under its own name, which also replaces the volumes that were backed up with it.
        if yes or selection["new_name"] not in ("", name):
            response = restores.start_restore(client, namespace, name, selection, request_id=request_id)
            for warning in response.warnings:
                warn(warning)
        else:
            response = restores.plan_restore(client, namespace, name, selection)
            confirm_restore(response)
            source = response.volumes[0].restore.source
            # A newer backup may finish during the prompt. A retry must send the same request.
            if not request_id and not source.wal_stream_id:
                selection |= {"id": source.snapshot_id, "at_ms": 0, "excluded_us": 0}
            if not response.unchanged:
                response = restores.start_restore(client, namespace, name, selection, request_id=request_id)
        name, volumes = selection["new_name"] or name, list(response.volumes)
        restores.require_not_aborted(name, volumes)
        is_repeated = response.unchanged and volumes[0].state != "RESTORING"
        if wait and volumes[0].state == "RESTORING":
            volumes = restores.wait_restored(client, namespace, name, response.order, wait_timeout)
        show_restore(client, options, volumes, is_repeated=is_repeated)
        if wait:
            wait_for_workloads(client, volumes, wait_timeout)


def _parse_selection(
    namespace: str, name: str, flags: dict[str, Any], request_id: str, *, dry_run: bool
) -> dict[str, Any]:
    from cloudless.cli.output.object_views import now_ms
    from cloudless.client.operations.volumes.volume_paths import build_new_name
    from cloudless.core.text.backup_labels import split_time

    at, new_name = flags.pop("at"), flags["new_name"]
    if new_name in ("", f"{namespace}/"):
        raise click.UsageError("--as must not be empty")
    if at and request_id and "-" not in at:
        raise click.UsageError("--request-id requires an absolute time in --at, so that a retry is the same request")
    new_name = build_new_name((new_name or "").removeprefix(f"{namespace}/"), name)
    if "/" in new_name:
        raise click.UsageError(
            f"--as cannot restore the backup outside project {namespace}. For the newest data, use "
            "`cloudless volume clone`. Otherwise, restore it under a new name, and then transfer that volume with "
            "`cloudless volume export` and `cloudless volume import`"
        )
    selection = flags | {"id": parse_backup_id(at, flags["id"]), "new_name": new_name}
    is_in_place = new_name in ("", name) and not dry_run
    return selection | split_time(select_time_us(at, now_ms(), is_in_place=is_in_place)) if at else selection


def _undo(
    namespace: str, name: str, flags: dict[str, Any], yes: bool, wait_timeout_s: float | None, request_id: str
) -> None:
    from cloudless.cli.interaction.backup_prompts import confirm_undo, show_dry_run, show_undo
    from cloudless.client.operations.backups.volumes.restores import undo_restore, wait_undone
    from cloudless.client.operations.volumes.workload_readiness import wait_for_workloads
    from cloudless.client.progress import warn

    options, only, dry_run = current(), flags.pop("only"), flags.pop("dry_run")
    if any(value not in (None, False) for value in flags.values()):
        raise click.UsageError("--undo cannot be combined with --at, --id, --as, --node or --again")
    with options.client() as client:
        response = undo_restore(client, namespace, name, only=only, dry_run=dry_run or not yes, request_id=request_id)
        if dry_run:
            return show_dry_run(options, response, undo=True)
        for warning in response.warnings:
            warn(warning)
        if not yes and not response.unchanged:
            confirm_undo(response.volumes)
            response = undo_restore(client, namespace, name, only=only, request_id=request_id)
        volumes = list(response.volumes)
        is_repeated = response.unchanged and volumes[0].state != "RESTORING"
        if wait_timeout_s is not None and volumes[0].state == "RESTORING":
            volumes = wait_undone(client, namespace, name, response.order, wait_timeout_s)
        show_undo(client, options, volumes, is_repeated=is_repeated)
        if wait_timeout_s is not None:
            wait_for_workloads(client, volumes, wait_timeout_s)


def _cancel(namespace: str, name: str, flags: dict[str, Any], request_id: str) -> None:
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.backups.volumes.restores import cancel_restore
    from cloudless.core.text.qualified_names import qualified

    if any(flags.values()):
        raise click.UsageError("--cancel takes only the name of the volume that is being restored")
    options = current()
    with options.client() as client:
        result = "restore canceled"
        if not cancel_restore(client, namespace, name, request_id=request_id):
            result = "has no restore in progress"
    show_done(options, "volume", qualified(namespace, name), result)
