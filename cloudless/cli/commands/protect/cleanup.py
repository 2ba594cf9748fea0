"""The `volume cleanup` command."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from cloudless.cli.commands.protect.selection import select_namespace
from cloudless.cli.options.confirmation import confirm_plan, yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import no_names
from cloudless.cli.options.write_options import plan_only_option
from cloudless.errors import Conflict

if TYPE_CHECKING:
    from cloudless.client.operations.protection.failover_cleanup import CleanupPlan


@click.command(cls=Command)
@click.argument("project", required=False)
@click.option("--keep-copies", is_flag=True, help="Only acknowledge the failovers, and delete nothing.")
@plan_only_option
@yes_option
@no_names
def cleanup(project: str | None, keep_copies: bool, dry_run: bool, yes: bool) -> None:
    """Clean up after the failovers of a project.

    The command deletes the copies on the old primaries, which contain the lost writes, and removes the failovers from
    the problem list. PROJECT defaults to the Compose project in the current directory.
    """
    from cloudless.cli.interaction.volume_prompts import build_deletion_prompt
    from cloudless.client.operations.protection.failover_cleanup import clean_up, plan_cleanup
    from cloudless.core.text.folder_names import replace_folder_names

    namespace = select_namespace(project)
    with current().client() as client:
        plan = plan_cleanup(client, namespace, keep_copies=keep_copies)
        prompt = build_deletion_prompt(client, plan.copies) if plan.copies else "Acknowledge these failovers?"
        *details, question = prompt.split("\n")
        for line in (*_describe_failovers(plan), *details):
            click.echo(replace_folder_names(line), err=True)
        if plan.volumes and not dry_run:
            confirm_plan(question, yes=yes)
            clean_up(client, plan)
    _show_result(plan, dry_run)
    if plan.postponed and not dry_run:
        raise Conflict(
            f"these volumes cannot be cleaned up yet: {', '.join(plan.postponed)}",
            hint="run the command again later, or add --keep-copies to only acknowledge the failovers",
        )
    step = "the command without --dry-run" if dry_run and plan.volumes else f"`cloudless protect {namespace} --check`"
    click.echo(f"Next: run {step}.", err=True)


def _describe_failovers(plan: CleanupPlan) -> Iterator[str]:
    for volume in plan.volumes:
        for failover in volume.failovers:
            yield (
                f"Volume {volume.name} failed over from {failover.from_node_id} to {failover.to_node_id} without the "
                f"writes after {datetime.fromtimestamp(failover.captured_at_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC."
            )
    if plan.copies:
        yield "Only the old copies contain those writes. To save them before they are deleted, run:"
    for copy in plan.copies:
        yield f"  cloudless volume export {plan.namespace}/{copy.name} --id {copy.id} --file {copy.id}.tar.gz"


def _show_result(plan: CleanupPlan, dry_run: bool) -> None:
    from cloudless.cli.output.formats import show_result
    from cloudless.core.text.folder_names import describe_volume_name

    done = "would be cleaned up (dry run)" if dry_run else "cleaned up"
    lines = [f"volume/{plan.namespace}/{describe_volume_name(volume.name)} {done}" for volume in plan.volumes]
    lines += [
        f"volume/{plan.namespace}/{describe_volume_name(name)} is unchanged: {reason}"
        for name, reason in plan.postponed.items()
    ]
    document = {
        "project": plan.namespace,
        "dryRun": dry_run,
        "acknowledged": [volume.name for volume in plan.volumes],
        "deletedCopies": [{"name": copy.name, "id": copy.id, "nodeId": copy.node_id} for copy in plan.copies],
        "postponed": plan.postponed,
    }
    show_result(current(), lines or f"project {plan.namespace} has no failover to clean up", document)
