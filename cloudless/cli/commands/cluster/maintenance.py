"""The `cluster maintenance` commands, which show etcd's disk usage and free up space."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import no_names

if TYPE_CHECKING:
    from cloudless.core.monitoring.doctor import CoordinatorFacts

EXIT_LOW_SPACE = 1


@click.group("maintenance", cls=LazyGroup)
def maintenance() -> None:
    """Show etcd's disk usage or free up space. The leader frees up space automatically when needed."""


@maintenance.command("status", cls=Command)
def status() -> None:
    """Show the database size, used space, quota and last maintenance of each etcd member."""
    from cloudless.cli.doctor.coordinator_facts import gather_cluster
    from cloudless.cli.output.formats import Column, Listing, show_list
    from cloudless.core.unit_formatting import size
    from cloudless.errors import Unavailable

    def cell(coordinator: CoordinatorFacts, field: str) -> str:
        return size(getattr(coordinator.store, field)) if coordinator.store else "-"

    options = current()
    cluster = gather_cluster(options.addresses(), options.timeout_s, options.credentials())
    if not cluster.answering:
        raise Unavailable("no coordinator responded", hint="run `cloudless cluster doctor` to diagnose the problem")
    listing: Listing[CoordinatorFacts] = Listing(
        "coordinator",
        lambda coordinator: coordinator.id,
        (
            Column("COORDINATOR", lambda coordinator: coordinator.id),
            Column("SIZE", lambda coordinator: cell(coordinator, "size_bytes")),
            Column("IN USE", lambda coordinator: cell(coordinator, "in_use_bytes")),
            Column("QUOTA", lambda coordinator: cell(coordinator, "quota_bytes")),
            Column(
                "FULL IN",
                lambda coordinator: (
                    f"{coordinator.quota_hours_left:.0f} h" if coordinator.quota_hours_left >= 0 else "-"
                ),
            ),
            Column(
                "ALARMS", lambda coordinator: ", ".join(coordinator.store.alarms) or "-" if coordinator.store else "-"
            ),
            Column("MESSAGE", lambda coordinator: coordinator.refuses_writes or coordinator.hygiene or "-"),
        ),
        lambda coordinator: {
            "coordinatorId": coordinator.id,
            "sizeBytes": coordinator.store.size_bytes if coordinator.store else 0,
            "inUseBytes": coordinator.store.in_use_bytes if coordinator.store else 0,
            "quotaBytes": coordinator.store.quota_bytes if coordinator.store else 0,
            "quotaHoursLeft": coordinator.quota_hours_left,
            "alarms": list(coordinator.store.alarms) if coordinator.store else [],
            "refusesWrites": coordinator.refuses_writes,
            "hygiene": coordinator.hygiene,
        },
    )
    show_list(options, listing, sorted(cluster.answering, key=lambda coordinator: coordinator.id))


@maintenance.command("run", cls=Command)
@click.option("--dry-run", is_flag=True, help="Only show the first step.")
@no_names
def run(dry_run: bool) -> None:
    """Free up space in etcd now.

    Compacts the store, defragments one member at a time, and clears the space alarm if enough space was freed. All
    members must be healthy, but no leader is required. Exits with 1 if there is still not enough free space.
    """
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.cluster.etcd_maintenance import run_etcd_maintenance

    options = current()
    with options.client() as client:
        response = run_etcd_maintenance(client, dry_run=dry_run)
    if options.output in ("json", "yaml"):
        show_plain(options, to_plain(response))
    else:
        for step in response.steps or ["nothing to do"]:
            click.echo(step)
    if response.short_of:
        click.echo(f"there is still not enough free space: {response.short_of}", err=True)
        click.get_current_context().exit(EXIT_LOW_SPACE)
