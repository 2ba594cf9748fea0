"""The `cluster upgrade` command, which checks whether an upgrade is safe and finishes an upgrade."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import confirm_plan, yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import no_names

if TYPE_CHECKING:
    from cloudless.core.monitoring.doctor.upgrade_check import RunningCoordinator, UpgradeCheckResult, UpgradeTarget

EXIT_NOT_ALLOWED = 1


@click.command("upgrade", cls=Command)
@click.option(
    "--check",
    "--dry-run",
    is_flag=True,
    help="Check whether an upgrade is safe. To upgrade, install the new version and restart the services.",
)
@click.option(
    "--finish",
    is_flag=True,
    help="Enable the new features after all coordinators have been upgraded. This cannot be undone.",
)
@click.option(
    "--to",
    "version",
    default="",
    metavar="VERSION",
    help="Target version of cloudless. Default: the version of this CLI.",
)
@click.option(
    "--etcd", "etcd_version", default="", metavar="VERSION", help="Target version of etcd. Default: unchanged."
)
@yes_option
@no_names
def upgrade(check: bool, finish: bool, version: str, etcd_version: str, yes: bool) -> None:
    """Check whether an upgrade is safe (--check), or finish an upgrade (--finish).

    Upgrade only when all coordinators are healthy, and upgrade the followers before the leader. --check exits with 1 if
    the upgrade must wait. Until you run --finish, each coordinator can be downgraded to the previous version.
    """
    if check == finish:
        raise click.UsageError("specify either --check or --finish")
    if finish and (version or etcd_version):
        raise click.UsageError(
            "`--to` and `--etcd` require `--check`; `--finish` always uses the coordinators' current version"
        )
    if finish:
        _finish_upgrade(current(), yes)
    else:
        _check_upgrade(current(), version, etcd_version)


def _finish_upgrade(options: Options, yes: bool) -> None:
    from cloudless.cli.output.formats import show_plain
    from cloudless.client.operations.cluster.upgrade import finish_upgrade, is_upgrade_finished, list_outdated_agents

    with options.client() as client:
        if not yes and not is_upgrade_finished(client):
            question = "After this step, coordinators cannot be downgraded to the previous version. Continue?"
            confirm_plan(question, yes=yes)
        response = finish_upgrade(client)
        outdated = list_outdated_agents(client, response.feature_level)
    before, level = response.feature_level_before, response.feature_level
    if options.output in ("json", "yaml"):
        show_plain(options, {"featureLevel": level, "before": before})
    elif before == level:
        click.echo(
            f"the upgrade is already finished: the cluster is at feature level {level}, and no coordinator "
            "runs a newer version"
        )
    else:
        click.echo(f"the upgrade is finished: the feature level is now {level} (previously {before})")
    if outdated:
        click.echo(f"these agents cannot use the new features until you upgrade them: {', '.join(outdated)}", err=True)


def _check_upgrade(options: Options, version: str, etcd_version: str) -> None:
    from cloudless import __version__
    from cloudless.cli.doctor.coordinator_facts import gather_cluster
    from cloudless.cli.output.formats import show_plain
    from cloudless.client.operations.cluster.upgrade import assess_upgrade

    cluster = gather_cluster(options.addresses(), options.timeout_s, options.credentials())
    with options.client() as client:
        assessment = assess_upgrade(client, cluster, version or __version__, etcd_version)
    target, result, level = assessment.target, assessment.result, cluster.feature_level
    if options.output in ("json", "yaml"):
        show_plain(
            options,
            {
                "allowed": result.allowed,
                "featureLevel": level,
                "target": {"version": target.version, "etcdVersion": target.etcd_version},
                "refusals": list(result.refusals),
                "order": list(result.order),
                "notes": list(result.notes),
            },
        )
    else:
        _show_assessment(assessment.coordinators, target, result, level)
    if not result.allowed:
        click.get_current_context().exit(EXIT_NOT_ALLOWED)


def _show_assessment(
    runners: list[RunningCoordinator], target: UpgradeTarget, assessment: UpgradeCheckResult, level: str
) -> None:
    target_text = f"cloudless {target.version}" + (f" with etcd {target.etcd_version}" if target.etcd_version else "")
    for runner in runners:
        roles = [
            role for role, has_role in (("leader", runner.leader), ("etcd leader", runner.raft_leader)) if has_role
        ]
        suffix = f" ({', '.join(roles)})" if roles else ""
        click.echo(f"{runner.id}: cloudless {runner.version or '?'}, etcd {runner.etcd_version or '?'}{suffix}")
    if level:
        click.echo(f"feature level: {level}")
    if not assessment.allowed:
        click.echo(f"\ncannot switch to {target_text} now:")
        for refusal in assessment.refusals:
            click.echo(f"  {refusal}")
        return
    order = assessment.order
    click.echo(
        f"\nto upgrade to {target_text}: " + (f"restart {', then '.join(order)}" if order else "nothing to restart")
    )
    for note in assessment.notes:
        click.echo(f"  {note}")
