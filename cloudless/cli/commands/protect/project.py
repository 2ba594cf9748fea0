"""The `protect` command."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from cloudless.cli.commands.protect.selection import select_namespace
from cloudless.cli.options.confirmation import confirm_plan, yes_option
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.target_credentials import read_target_settings, target_options
from cloudless.cli.options.unsupported_options import is_given, no_names
from cloudless.cli.options.verbosity import verbose_option
from cloudless.cli.options.write_options import plan_only_option

EXIT_PROJECT_LOST = 1
_SETUP_OPTIONS = ("backup_to", "notify", "heartbeat", "key_file", "exclude", "standbys", "pitr", "dry_run")


def _parse_window(context: click.Context, option: click.Parameter, text: str | None) -> int | None:
    if text is None:
        return None
    return 0 if text == "off" else Duration().convert(text, option, context)


@click.command(cls=Command)
@click.argument("project", required=False)
@click.option(
    "--backup-to",
    default="",
    metavar="URL",
    help="s3://BUCKET/PREFIX or sftp://USER@HOST/PATH. Default: the existing backup target.",
)
@click.option("--notify", default="", metavar="URL", help="Apprise URL for problems, such as ntfys://HOST/TOPIC.")
@click.option(
    "--heartbeat",
    default="",
    metavar="URL",
    help="HTTP or HTTPS URL to request once a minute, so that a monitoring service can detect a total outage.",
)
@click.option(
    "--save-key",
    "--key-file",
    "key_file",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Write the recovery key to this new file instead of printing it. Required without a terminal.",
)
@click.option("--exclude", multiple=True, metavar="VOLUME", help="Back up VOLUME, but add no standby. Can be repeated.")
@click.option(
    "--standbys/--no-standbys",
    default=None,
    help="Add standbys (the initial default), or skip them, which restarts nothing. The project remembers the choice.",
)
@click.option(
    "--pitr",
    metavar="DURATION",
    callback=_parse_window,
    help="Stream PostgreSQL's write-ahead log, so that you can restore any second of this period, or `off`. "
    "Default: 7d in a project's first run, and unchanged afterward.",
)
@click.option(
    "--check",
    is_flag=True,
    help="Only show what the project survives now. Exit with 1 if the loss of all hosts would lose it.",
)
@plan_only_option
@yes_option
@verbose_option
@target_options
@click.option(
    "--wait-timeout", default=86400.0, metavar="SECONDS", help="Maximum time for each step. Default: one day."
)
@no_names
def protect(project: str | None, check: bool, **flags: Any) -> None:
    """Set up backups, notifications and standbys for a project.

    The command shows its plan and the costs, and asks once. It ends with the failures that the project survives. You
    can repeat it at any time. PROJECT defaults to the Compose project in the current directory.

    All projects share the backup target and the destinations, so you need to pass their URLs only once per cluster.
    For S3, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For SFTP, pass --ssh-key-file.
    """
    if not check:
        return _set_up(select_namespace(project), flags)
    for name in filter(is_given, _SETUP_OPTIONS):
        flag = "no-" * (flags[name] is False) + name.replace("_", "-")
        raise click.UsageError(f"--check changes nothing, so it cannot be combined with --{flag}")
    _check(select_namespace(project, is_change=False), flags)


def _check(namespace: str, flags: dict[str, Any]) -> None:
    from cloudless.cli.commands.protect.result_view import show_summary
    from cloudless.cli.output.recovery_command import describe_recovery
    from cloudless.client.operations.backups.volumes.targets import find_project_target
    from cloudless.client.operations.protection.planning import check_protection
    from cloudless.core.protection.outcomes import ALL_HOSTS, NO
    from cloudless.errors import Denied

    options, target = current(), None
    with options.client() as client:
        summary = check_protection(client, namespace, read=options.read())
        show_summary(options, namespace, summary, is_brief=False)
        with suppress(Denied):  # A user who is limited to namespaces cannot list the targets.
            target = find_project_target(client, namespace, read=options.read())
    if target is not None:
        for line in ("", *describe_recovery(target, None, flags)):
            click.echo(line, err=True)
    if any(failure.kind == ALL_HOSTS and failure.survives == NO for failure in summary.failures):
        click.get_current_context().exit(EXIT_PROJECT_LOST)


def _set_up(namespace: str, flags: dict[str, Any]) -> None:
    from cloudless.cli.commands.protect.plan_view import show_plan
    from cloudless.cli.commands.protect.result_view import describe_next_step, show_summary
    from cloudless.cli.interaction.recovery_key import deliver_key, require_key_destination
    from cloudless.cli.output.recovery_command import describe_recovery
    from cloudless.cli.output.wrapping import echo_wrapped
    from cloudless.client.operations.backups.volumes.targets import list_targets
    from cloudless.client.operations.protection import steps
    from cloudless.client.operations.protection.destination import set_up_destination
    from cloudless.client.operations.protection.planning import check_protection, plan_project

    options, key_file = current(), flags["key_file"]
    is_brief = not options.verbose
    with options.client() as client:
        plan = plan_project(
            client,
            namespace,
            backup_url=flags["backup_to"],
            s3_endpoint=flags["endpoint"] or "",
            notify_url=flags["notify"],
            heartbeat_url=flags["heartbeat"],
            exclude=flags["exclude"],
            standbys=flags["standbys"],
            wal_window_s=flags["pitr"],
        )
        if flags["dry_run"]:
            return show_plan(options, plan, key_file, is_result=True)
        target_settings = read_target_settings(plan.new_target_url, flags) if plan.new_target_url else None
        if not plan.proposal.recovery_key_saved:
            require_key_destination(client, key_file)
        show_plan(options, plan, key_file, is_result=False)
        confirm_plan(f"Protect project {namespace}?", yes=flags["yes"])
        for destination in filter(None, (plan.destination, plan.heartbeat)):
            set_up_destination(client, destination)
        if target_settings is not None:
            steps.add_target(client, plan, target_settings)
        key = "" if plan.proposal.recovery_key_saved else deliver_key(client, key_file, is_brief=is_brief)
        steps.protect_project(client, plan, flags["wait_timeout"])
        click.echo(err=True)
        show_summary(options, namespace, check_protection(client, namespace), is_brief=is_brief)
        target = next((other for other in list_targets(client) if other.name == plan.target), None)
    written_key = None if plan.proposal.recovery_key_saved else key_file
    recovery = describe_recovery(target, written_key, flags) if target is not None else []
    for line in ("", *recovery):
        click.echo(line, err=True)
    echo_wrapped(describe_next_step(plan, key, key_file, is_brief=is_brief), err=True)
