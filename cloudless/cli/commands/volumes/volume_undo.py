"""The `volume` commands for the snapshots that are taken before releases: `snapshots` and `revert`."""

from __future__ import annotations

from typing import Any

import click

from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import VOLUME
from cloudless.cli.options.volume_names import resolve_if_attended, resolve_volume
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import if_revision_option, request_id_option


@click.command(cls=Command)
@click.argument("name", type=VOLUME)
def snapshots(name: str) -> None:
    """List the snapshots of volume NAME.

    A snapshot is part of the restore point that a release gets if it may migrate data. A volume with a standby gets
    one before each release of its project. Snapshots are stored only on the volume's node, so they do not replace
    backups.
    """
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.undo_views import UNDO_SNAPSHOTS
    from cloudless.client.operations.volumes.volume_undo import list_undo_snapshots

    options = current()
    with options.client() as client:
        listed = list_undo_snapshots(client, *resolve_volume(name), read=options.read())
    show_list(
        options,
        UNDO_SNAPSHOTS,
        listed,
        f"Volume {name} has no snapshots. A release that may migrate its data creates one.",
    )


@click.command(cls=Command)
@click.argument("name", type=VOLUME)
@click.argument("snapshot", type=int)
@yes_option
@wait_options(86400.0)
@if_revision_option("volume")
@request_id_option
def revert(name: str, snapshot: int, yes: bool, wait: bool, wait_timeout: float, **write: Any) -> None:
    """Return volume NAME to its state before a release.

    SNAPSHOT is a number from `volume snapshots`. The volumes that were captured together with NAME are reverted too,
    and their containers restart. The current data is kept as a copy.

    Only the data is reverted, so the current release may repeat its migration. To restore the code and the data
    together, use `cloudless rollback --with-data`.
    """
    from cloudless.cli.interaction.volume_prompts import build_prompt, confirm
    from cloudless.cli.output.undo_views import build_revert_question, show_revert
    from cloudless.client.operations.volumes.volume_undo import revert_volume, wait_reverted
    from cloudless.client.operations.volumes.workload_readiness import wait_for_workloads

    options = current()
    namespace, name = resolve_if_attended(name, yes=yes)
    with options.client() as client:
        if not yes:
            plan = revert_volume(client, namespace, name, snapshot, dry_run=True)
            confirm(build_prompt(client, plan.volumes, build_revert_question(plan.snapshot)))
        response = revert_volume(client, namespace, name, snapshot, **write)
        volumes = wait_reverted(client, namespace, name, response.order, wait_timeout) if wait else response.volumes
        show_revert(options, response, volumes, "was reverted" if wait else "is being reverted")
        if wait:
            wait_for_workloads(client, volumes, wait_timeout)
