"""`cluster recover`: make the cluster anew from this host's data, after the majority was lost for good.

Looks first, tells what it found and what it would do, asks once. Nothing of the old data is deleted.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from cloudless.cli.options.applicability import cluster_wide, text_only
from cloudless.cli.options.global_options import Command, current

if TYPE_CHECKING:
    from cloudless.cli.operations.recovery import Prospect, RecoveryOutcome


@click.command("recover", cls=Command)
@click.option(
    "--data-dir", type=click.Path(path_type=Path), envvar="CLOUDLESS_DATA_DIR", show_envvar=True, required=True
)
@click.option(
    "--raft-address",
    envvar="CLOUDLESS_RAFT_ADDR",
    show_envvar=True,
    metavar="HOST:PORT",
    help="Address of this host's etcd member. Default: unchanged.",
)
@click.option(
    "--ask",
    multiple=True,
    metavar="HOST:PORT",
    help="Address of another coordinator to ask. Known ones are asked anyway.",
)
@click.option("--identity-dir", type=click.Path(path_type=Path), envvar="CLOUDLESS_IDENTITY_DIR", show_envvar=True)
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--insist",
    is_flag=True,
    help="Continue even if another survivor has newer data, a majority still has its data, or the coordinator that "
    "runs here does not answer.",
)
@click.option("--plan", "only_plan", is_flag=True, help="Only show what would be done.")
@cluster_wide
@text_only
def recover(
    data_dir: Path,
    raft_address: str | None,
    ask: tuple[str, ...],
    identity_dir: Path | None,
    yes: bool,
    insist: bool,
    only_plan: bool,
) -> None:
    """Rebuild the cluster from this host's data directory after the majority is permanently lost.

    Run it on the host of a surviving coordinator. It stops that coordinator if it still runs without a quorum, sets
    the old data aside, and creates a cluster of this member alone, with every write that this host had. Then start
    the coordinator. The others join it when they are started and set their old data aside. Tasks keep running.
    """
    import asyncio

    from cloudless.cli.operations.etcd_program import find_etcd
    from cloudless.cli.operations.recovery import carry_out, finish_interrupted, look
    from cloudless.errors import RecoveryRefused

    if finish_interrupted(data_dir):
        click.echo("An interrupted recovery is now complete: start the coordinator.")
        return
    options = current()
    prospect = look(data_dir, raft_address, ask, options, identity_dir)
    outlook = prospect.outlook
    if outlook.refusal and not (insist and outlook.insistable):
        more = "; use --insist to continue anyway" if outlook.insistable else ""
        raise RecoveryRefused(outlook.refusal, hint=outlook.hint + more)
    _tell(prospect, insist)
    if only_plan:
        return
    if not yes:
        click.confirm("\nContinue?", abort=True)
    done = asyncio.run(carry_out(prospect, find_etcd()))
    _tell_done(prospect, done)


def _tell(prospect: Prospect, insist: bool) -> None:
    found = prospect.found
    click.echo(f"{found.node_id} has the data of cluster {found.cluster_id} up to term {found.log.term}, ", nl=False)
    click.echo(f"index {found.log.index} ({found.log.index - found.log.commit} entries not known to be committed).")
    for neighbour in prospect.neighbours:
        said = "has no data of this cluster" if not neighbour.has_data else "has data but no leader"
        click.echo(f"  {neighbour.node_id} at {neighbour.address}: {said}")
    for node_id, address in prospect.silent.items():
        click.echo(f"  {node_id or 'a coordinator'} at {address}: no answer")
    if prospect.silent:
        click.echo(
            "Coordinators that do not answer cannot return to this cluster with their old data. If a majority of "
            "them still runs somewhere, there will be two clusters. Continue only if they are permanently lost."
        )
    if prospect.outlook.refusal and insist:
        click.echo(f"Continuing although {prospect.outlook.refusal}.")
    click.echo("\nThe plan:")
    for number, step in enumerate(prospect.steps(), start=1):
        click.echo(f"  {number}. {step}")


def _tell_done(prospect: Prospect, done: RecoveryOutcome) -> None:
    found = prospect.found
    click.echo(f"\nDone: a cluster of {found.node_id} alone, with everything up to revision {done.recovered.revision}.")
    if done.recovered.aside:
        click.echo(f"The old data are in {done.recovered.aside}; delete them when you no longer need them.")
    if done.stopped_pid:
        click.echo(f"The coordinator (pid {done.stopped_pid}) was stopped. Start it again, unless a supervisor does.")
    else:
        click.echo(f"Now start the coordinator {found.node_id}.")
    others = ", ".join(voter for voter in found.voters if voter != found.node_id) or "other coordinators"
    click.echo(
        f"Then start {others} as usual, with this one's address in CLOUDLESS_RAFT_JOIN_ADDR. They join; old data "
        "is set aside first. For new hosts, `cloudless cluster join NAME` shows the settings."
    )
