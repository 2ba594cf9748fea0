"""The `upgrade` command, which upgrades the hosts of a cluster over SSH."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Any

import click

from cloudless import __version__
from cloudless.cli.options import confirmation
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.help import ExpertOption
from cloudless.cli.options.name_completion import NODE
from cloudless.cli.options.ssh_access import SshAccess, ssh_access_options
from cloudless.cli.options.unsupported_options import cluster_wide, no_names
from cloudless.errors import CloudlessError, Conflict, Unavailable

if TYPE_CHECKING:
    from cloudless.cli.machines.remote_host import Machine
    from cloudless.cli.machines.upgrade.cluster_state import Service
    from cloudless.cli.machines.upgrade.plan import UpgradePlan
    from cloudless.cli.machines.upgrade.rolling_upgrade import RollingUpgrade
    from cloudless.client.transport.sync_client import Client


@dataclass(frozen=True, slots=True, kw_only=True)
class _Arguments:
    hosts: tuple[str, ...]
    finish: bool
    yes: bool
    dry_run: bool
    no_backup: bool
    allow_task_restart: bool
    wait_timeout: float
    access: SshAccess


@click.command("upgrade", cls=Command)
@click.argument("hosts", nargs=-1, type=NODE, metavar="[HOST…]")
@click.option("--finish", is_flag=True, help="Also enable the new features. Afterward, you cannot downgrade.")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation. This does not imply --finish.")
@click.option("--dry-run", is_flag=True, help="Only show the plan.")
@click.option("--no-backup", cls=ExpertOption, is_flag=True, help="Do not back up the cluster state first.")
@click.option(
    "--allow-task-restart",
    cls=ExpertOption,
    is_flag=True,
    help="Continue on a host that is so slow that the fence of a volume may restart its container.",
)
@click.option(
    "--wait-timeout",
    cls=ExpertOption,
    default=120.0,
    show_default=True,
    metavar="SECONDS",
    help="Maximum time to wait for a healthy cluster before each restart.",
)
@ssh_access_options
@cluster_wide
@no_names
def upgrade(**params: Any) -> None:
    """Upgrade the cluster to the version of this CLI.

    The command backs up the cluster state, installs this version over SSH, and restarts one coordinator or agent at a
    time. It also updates etcd, Caddy and restic. Tasks keep running. Without HOST, all hosts are upgraded. After an
    interruption, run the command again.

    You can downgrade until you finish the upgrade, which needs its own confirmation or --finish.
    """
    from cloudless.cli.machines.upgrade.repair import repair_hosts
    from cloudless.client.operations.cluster.upgrade import finish_upgrade

    args = _Arguments(**params)
    with _open_upgrade(args) as rolling:
        if broken := rolling.list_broken_hosts():
            _confirm_repair(broken, args)
            _back_up(rolling.client, args)
            for machine in broken:
                repair_hosts([machine], rolling.bundle)
        plan = rolling.plan()
        if args.finish:
            _require_complete(plan)
        level, backup, outdated = plan.state.feature_level, "", plan.updates
        can_confirm = args.yes or args.dry_run or confirmation.is_interactive()
        has_work = bool(plan.restarts or (plan.updates and can_confirm))
        if has_work or (args.finish and plan.can_finish):
            _confirm_plan(plan, args)
        if has_work and not args.dry_run:
            backup = _back_up(rolling.client, args)
            rolling.run(plan)
            outdated = rolling.update_programs(plan, _confirm_interruption)
        if plan.can_finish and not args.dry_run and _confirm_finish(args):
            backup = backup or _back_up(rolling.client, args)
            level = finish_upgrade(rolling.client).feature_level
    _show_result(plan, args, level, backup, outdated)


@contextmanager
def _open_upgrade(args: _Arguments) -> Iterator[RollingUpgrade]:
    from cloudless.cli.machines.cluster_hosts import open_cluster_hosts
    from cloudless.cli.machines.remote_install import build_bundle
    from cloudless.cli.machines.upgrade.cluster_state import observe_cluster
    from cloudless.cli.machines.upgrade.plan import require_supported_cluster
    from cloudless.cli.machines.upgrade.rolling_upgrade import RollingUpgrade

    with ExitStack() as stack:
        try:
            cluster = stack.enter_context(open_cluster_hosts(current(), args.access))
        except Unavailable:
            if not _repair_coordinators(args):
                raise
            cluster = stack.enter_context(open_cluster_hosts(current(), args.access))
        client = stack.enter_context(current().client())
        require_supported_cluster(observe_cluster(client))
        try:
            machines = {host.name: cluster.connect(host) for host in cluster.select(args.hosts or cluster.hosts)}
        except CloudlessError as error:
            if not args.hosts and len(cluster.hosts) > 1 and error.hint:
                error.hint += ". To skip this host, name the others: `cloudless upgrade HOST…`"
            raise
        yield RollingUpgrade(
            client=client,
            machines=machines,
            bundle=build_bundle(with_etcd=False),
            timeout_s=args.wait_timeout,
            allow_task_restart=args.allow_task_restart,
        )


def _repair_coordinators(args: _Arguments) -> bool:
    """Repair a cluster that is down because its coordinators cannot start. Return False if that is not the cause."""
    from cloudless.cli.machines.remote_install import build_bundle
    from cloudless.cli.machines.upgrade.repair import open_broken_coordinators, repair_hosts

    context = current().find_context()
    if context is None or not context.cluster_id or args.hosts:
        return False
    click.echo("the cluster does not respond; checking its hosts over SSH", err=True)
    with open_broken_coordinators(context, args.access) as machines:
        if machines:
            _confirm_repair(machines, args)
            repair_hosts(machines, build_bundle(with_etcd=False))
        return bool(machines)


def _confirm_repair(machines: list[Machine], args: _Arguments) -> None:
    fault = f"cloudless no longer starts on {', '.join(machine.ssh.target for machine in machines)}"
    if args.dry_run:
        raise Unavailable(fault, hint="run this command without --dry-run to install it again")
    click.echo(f"{fault}. Version {__version__} will be installed there first. Settings and data are kept.", err=True)
    confirmation.confirm_plan("Continue?", yes=args.yes)


def _confirm_interruption(service: Service) -> bool:
    question = f"Restart Caddy on {service.host}? Requests to this host fail for a few seconds."
    return confirmation.offer(question)


def _require_complete(plan: UpgradePlan) -> None:
    if plan.unchecked:
        raise Conflict(
            f"cannot finish the upgrade, because {plan.unchecked[0]} is a spare that may still run an old version",
            hint="run `cloudless upgrade --finish` without host names, or omit --finish",
        )
    if plan.remaining:
        raise Conflict(
            f"cannot finish the upgrade, because {plan.remaining[0]} would keep its old version",
            hint="upgrade all hosts, or omit --finish. To finish while some agents are older, use `cloudless cluster "
            "upgrade --finish`",
        )


def _confirm_plan(plan: UpgradePlan, args: _Arguments) -> None:
    from cloudless.cli.machines.upgrade.plan import describe_steps

    click.echo(f"Upgrade cluster {confirmation.describe_cluster()} to cloudless {__version__}:", err=True)
    steps = describe_steps(plan, backup=not args.no_backup, finish=args.finish and plan.can_finish)
    for number, step in enumerate(steps, 1):
        click.echo(f"  {number}. {step}", err=True)
    confirmation.confirm_plan("Continue?", yes=args.yes or args.dry_run)


def _confirm_finish(args: _Arguments) -> bool:
    if args.finish or args.yes:
        return args.finish
    question = "Finish the upgrade now? This enables the new features, and you cannot downgrade afterward."
    return confirmation.offer(question)


def _back_up(client: Client, args: _Arguments) -> str:
    from cloudless.client.operations.backups.state import store_backup

    if args.no_backup:
        return ""
    click.echo("backing up the cluster state", err=True)
    try:
        response = store_backup(client)
    except CloudlessError as error:
        alternative = "save a backup with `cloudless cluster snapshot save FILE`, and upgrade with --no-backup"
        error.hint = f"{error.hint}. Alternatively, {alternative}" if error.hint else alternative
        raise
    click.echo(f"backup {response.backup.name} is stored in {response.backup.location}", err=True)
    if response.copy_error:
        click.echo(f"warning: cannot copy the backup to {response.copy_error}", err=True)
    return response.backup.name


def _show_result(plan: UpgradePlan, args: _Arguments, level: str, backup: str, outdated: list[Service]) -> None:
    from cloudless.cli.output.formats import show_result
    from cloudless.core.versions import level_of

    is_finished = level == level_of(__version__)
    document = {
        "version": __version__,
        "dryRun": args.dry_run,
        "backup": backup,
        "restarts": [asdict(service) for service in plan.restarts],
        "remaining": [asdict(service) for service in plan.remaining],
        "unchecked": [asdict(service) for service in plan.unchecked],
        "outdatedPrograms": [{"host": service.host, "program": service.program} for service in outdated],
        "featureLevel": level,
        "finished": is_finished,
    }
    summary, next_step = _summarize(plan, args, is_finished)
    if outdated:
        programs = ", ".join(f"{service.program} on {service.host}" for service in outdated)
        summary += f" These programs are still outdated: {programs}."
    show_result(current(), (summary, next_step), document)


def _summarize(plan: UpgradePlan, args: _Arguments, is_finished: bool) -> tuple[str, str]:
    if args.dry_run and (plan.restarts or plan.updates or (args.finish and plan.can_finish)):
        return "Nothing was changed.", "Next: run this command without --dry-run."
    if plan.remaining:
        return (
            f"These services still run an older version: {', '.join(map(str, plan.remaining))}.",
            "Next: run `cloudless upgrade` for all hosts. Agents are upgraded only after all coordinators.",
        )
    summary = f"{'The selected' if args.hosts else 'All'} hosts run cloudless {__version__}."
    if plan.unchecked:
        summary += f" These spares were not checked: {', '.join(spare.host for spare in plan.unchecked)}."
    if is_finished:
        return f"{summary} The upgrade is finished.", "Next: check the cluster with `cloudless status`."
    return (
        f"{summary} The new features are still disabled, so you can downgrade.",
        "Next: check your applications, then run `cloudless upgrade --finish`.",
    )
