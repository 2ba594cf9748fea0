"""The `volume` commands that manage standbys: `protect`, `unprotect`, `failover` and `acknowledge`."""

from __future__ import annotations

from typing import Any

import click

from cloudless.cli.options.confirmation import accepts_yes, yes_option
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import VOLUME
from cloudless.cli.options.volume_names import resolve_if_attended
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import if_revision_option, request_id_option


@click.command(cls=Command)
@click.argument("name", type=VOLUME)
@click.option(
    "--failover",
    type=click.Choice(["manual", "auto"]),
    help="Whether you or the cluster promotes the standby if the volume's node fails. Default: manual.",
)
@click.option("--interval", "interval_s", type=Duration(), help="Time between updates of the standby. Default: 10s.")
@click.option(
    "--max-lag",
    "max_lag_s",
    type=Duration(),
    help="Report a standby that is further behind, and do not promote it automatically. Default: 60s, but at least "
    "twice the interval.",
)
@click.option(
    "--stop-after",
    "stop_after_s",
    type=Duration(),
    help="With automatic failover, stop the containers if their node is isolated for this long. Default: 15s.",
)
@click.option(
    "--stop-grace", "stop_grace_s", type=Duration(), help="Time that an isolated container has to exit. Default: 5s."
)
@click.option("--dry-run", is_flag=True, help="Show the downtime and the worst-case loss without changing anything.")
@wait_options(86400.0)
@if_revision_option("volume")
@request_id_option
@accepts_yes
def protect(
    name: str, dry_run: bool, wait: bool, wait_timeout: float, if_revision: int, request_id: str, **settings: Any
) -> None:
    """Keep a standby copy of volume NAME on another node.

    The volumes that must be on the same node get a standby too. Their containers restart once while the data moves to
    Btrfs. Replication is asynchronous, so a failover loses the most recent writes. A standby does not replace backups.

    Run the command again to change settings. The settings that you omit keep their values.
    """
    from cloudless.cli.output.formats import show_fields
    from cloudless.cli.output.standby_views import describe_guarantees, show_outcome
    from cloudless.client.operations.volumes.volume_protection import protect_volume, wait_protected
    from cloudless.client.progress import warn
    from cloudless.core.text.qualified_names import qualified

    options = current()
    namespace, name = resolve_if_attended(name)
    with options.client() as client:
        response = protect_volume(
            client, namespace, name, settings, dry_run=dry_run, request_id=request_id, if_revision=if_revision
        )
        if options.output not in ("json", "yaml", "name"):
            show_fields(options, describe_guarantees(response, qualified(namespace, name)))
        volumes = wait_protected(client, namespace, name, wait_timeout) if wait and not dry_run else response.volumes
    is_ready = all(volume.standby.state == "READY" for volume in volumes)
    outcome = "has a standby" if is_ready else "is getting a standby; see `cloudless volume list`"
    show_outcome(options, response, volumes, "would get a standby (dry run)" if dry_run else outcome)
    if others := ", ".join(response.unprotected_volumes):
        warn(
            f"project {namespace} also uses these volumes, which have no standby: {others}; to add the standbys, "
            f"run `cloudless protect {namespace}`"
        )


@click.command(cls=Command)
@click.argument("name", type=VOLUME)
@yes_option
@if_revision_option("volume")
@request_id_option
def unprotect(name: str, yes: bool, **write: Any) -> None:
    """Stop replicating volume NAME, and delete its standby and its snapshots.

    This also applies to the volumes that are replicated together with NAME. The containers keep running, and the data
    stays on Btrfs.
    """
    from cloudless.cli.interaction.volume_prompts import build_prompt, confirm
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.volumes.volume_protection import unprotect_volume
    from cloudless.core.text.qualified_names import qualified

    options = current()
    namespace, name = resolve_if_attended(name, yes=yes)
    with options.client() as client:
        if not yes and (affected := unprotect_volume(client, namespace, name, dry_run=True)):
            question = "Delete the standby and the snapshots? A failover will no longer be possible."
            confirm(build_prompt(client, affected, question))
        volumes = unprotect_volume(client, namespace, name, **write)
    for volume in volumes:
        show_done(options, "volume", qualified(namespace, volume.name), "no longer has a standby")
    if not volumes:
        show_done(options, "volume", qualified(namespace, name), "has no standby")


@click.command(cls=Command)
@click.argument("name", type=VOLUME)
@yes_option
@click.option(
    "--host-is-off",
    is_flag=True,
    help="Confirm that the failed node's host is powered off. Required if no fence stops the old containers.",
)
@wait_options(86400.0)
@if_revision_option("volume")
@request_id_option
def failover(name: str, yes: bool, host_is_off: bool, wait: bool, wait_timeout: float, **write: Any) -> None:
    """Promote the standby of volume NAME after its node has failed.

    The containers start on the standby's node, without the writes that the standby had not received. If the old node
    returns, its data is kept as a copy. While the node is online, use `volume move`, which loses nothing.
    """
    from cloudless.cli.interaction.volume_prompts import confirm_failover
    from cloudless.cli.output.standby_views import describe_loss, show_outcome
    from cloudless.client.operations.volumes.volume_protection import plan_failover, start_failover, wait_failed_over
    from cloudless.client.operations.volumes.workload_readiness import wait_for_workloads

    options = current()
    namespace, name = resolve_if_attended(name, yes=yes)
    with options.client() as client:
        if not (yes and (host_is_off or write["request_id"])):  # A repeated request may no longer have a plan.
            plan = plan_failover(client, namespace, name)
            host_is_off = confirm_failover(client, plan, yes=yes, host_is_off=host_is_off)
        response = start_failover(client, namespace, name, host_is_off=host_is_off, **write)
        for line in describe_loss(response) if yes else ():
            click.echo(line, err=True)
        volumes = wait_failed_over(client, namespace, name, response.order, wait_timeout) if wait else response.volumes
        is_done = all(volume.node_id == response.to_node_id for volume in volumes)
        action = "failed over" if is_done else "is failing over"
        show_outcome(options, response, volumes, f"{action} to node {response.to_node_id}")
        if wait:
            wait_for_workloads(client, volumes, wait_timeout)


@click.command(cls=Command)
@click.argument("name", type=VOLUME)
@if_revision_option("volume")
@request_id_option
@accepts_yes
def acknowledge(name: str, **write: Any) -> None:
    """Remove the failovers of volume NAME from the problem list. No data is deleted."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.volumes.volume_protection import acknowledge_failover
    from cloudless.core.text.qualified_names import qualified

    options = current()
    namespace, name = resolve_if_attended(name)
    with options.client() as client:
        volumes = acknowledge_failover(client, namespace, name, **write)
    for volume in volumes:
        show_done(options, "volume", qualified(namespace, volume.name), "failover acknowledged")
    if not volumes:
        show_done(options, "volume", qualified(namespace, name), "has no failover to acknowledge")
