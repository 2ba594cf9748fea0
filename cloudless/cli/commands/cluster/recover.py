"""The `cluster recover` command, which rebuilds a cluster that has permanently lost quorum. It uses the data on this
host.

The command inspects the cluster, prints its findings and its plan, and asks for confirmation. It never deletes the
old data.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from cloudless.cli.options.confirmation import confirm_plan, yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.operating_system import require_linux
from cloudless.cli.options.unsupported_options import cluster_wide, text_only

if TYPE_CHECKING:
    from cloudless.cli.local_admin.recovery import RecoveryOutcome, RecoveryPlan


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
    help="Address of a coordinator to query in addition to the known cluster members.",
)
@click.option("--identity-dir", type=click.Path(path_type=Path), envvar="CLOUDLESS_IDENTITY_DIR", show_envvar=True)
@yes_option
@click.option(
    "--insist",
    is_flag=True,
    help="Recover even if another coordinator has newer data, a majority of coordinators still have their "
    "data, or the local coordinator does not respond.",
)
@click.option(
    "--plan", "--dry-run", "only_plan", is_flag=True, help="Show the recovery plan without changing anything."
)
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
    """Rebuild the cluster from this host's data directory after a permanent loss of quorum.

    Run this command on the host of a surviving coordinator. It stops that coordinator if it is still running without a
    quorum, moves the old data aside, and creates a single-member cluster that contains every write stored on this host.

    Then start the coordinator. When you start the other coordinators, they move their old data aside and join the new
    cluster. Tasks keep running, except those with automatic failover or `stopAfter`.
    """
    require_linux("recovering a data directory", hint="run the command on the host of a surviving coordinator")
    import asyncio

    from cloudless.cli.interaction.resume_prompts import ask_to_resume_dns, show_dns_pause
    from cloudless.cli.local_admin.etcd_binary import find_etcd
    from cloudless.cli.local_admin.recovery import finish_interrupted, is_interrupted, plan_recovery, run_recovery
    from cloudless.errors import RecoveryRefused

    if only_plan and is_interrupted(data_dir):
        click.echo("An earlier recovery was interrupted. To complete it, run the command without --plan or --dry-run.")
        return
    if finish_interrupted(data_dir):
        click.echo("The interrupted recovery is now complete. Start the coordinator.")
        return
    options = current()
    plan = plan_recovery(data_dir, raft_address, ask, options, identity_dir)
    assessment = plan.outlook
    if assessment.refusal and not (insist and assessment.can_override):
        insist_hint = "; use `--insist` to skip this safety check" if assessment.can_override else ""
        raise RecoveryRefused(assessment.refusal, hint=assessment.hint + insist_hint)
    _print_plan(plan, insist)
    if only_plan:
        return
    confirm_plan("Recover the cluster?", yes=yes)
    resumes_dns = ask_to_resume_dns()
    outcome = asyncio.run(run_recovery(plan, find_etcd(), resumes_dns=resumes_dns))
    _print_outcome(plan, outcome)
    if not resumes_dns:
        show_dns_pause()


def _print_plan(plan: RecoveryPlan, insist: bool) -> None:
    local = plan.found
    click.echo(
        f"The Raft log on coordinator {local.node_id} (cluster {local.cluster_id}) ends at term {local.log.term}, "
        f"index {local.log.index}. The last {local.log.index - local.log.commit} entries may be uncommitted."
    )
    for peer in plan.neighbours:
        state = (
            "the coordinator has data for this cluster, but reports no leader"
            if peer.has_data
            else "the coordinator has no data for this cluster"
        )
        click.echo(f"  {peer.node_id} at {peer.address}: {state}")
    for node_id, address in plan.silent.items():
        click.echo(f"  {node_id or 'a coordinator'} at {address}: no response")
    if plan.silent:
        click.echo(
            "Continue only if the unreachable coordinators are permanently lost. They cannot rejoin with their old "
            "data. If they are still running and have a quorum, the cluster will split in two."
        )
    if plan.outlook.refusal and insist:
        click.echo(f"Continuing although {plan.outlook.refusal}.")
    click.echo("\nRecovery plan:")
    for number, step in enumerate(plan.steps(), start=1):
        click.echo(f"  {number}. {step}")


def _print_outcome(plan: RecoveryPlan, outcome: RecoveryOutcome) -> None:
    local = plan.found
    click.echo(
        f"\nDone. {local.node_id} is now a single-member cluster with all data up to revision "
        f"{outcome.recovered.revision}."
    )
    if outcome.recovered.aside:
        click.echo(f"The old data is in {outcome.recovered.aside}. Delete it when you no longer need it.")
    if outcome.stopped_pid:
        click.echo(
            f"The coordinator (pid {outcome.stopped_pid}) was stopped. If it does not restart automatically, start "
            "it manually."
        )
    else:
        click.echo(f"Now start the coordinator {local.node_id}.")
    others = ", ".join(voter for voter in local.voters if voter != local.node_id) or "other coordinators"
    click.echo(
        f"Then, on the other hosts, set CLOUDLESS_RAFT_JOIN_ADDR to this coordinator's address and start {others}. "
        "Each coordinator archives its old data and rejoins the cluster. To add a new host, run `cloudless cluster "
        "join NAME`."
    )
