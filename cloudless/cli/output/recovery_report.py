"""Print the result of a recovery from a backup target."""

from __future__ import annotations

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import show_plain
from cloudless.cli.output.serialization import to_plain
from cloudless.core.backups.recovery.outcomes import format_time
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import BackupError
from cloudless.rpc.v1.recovery_pb2 import RecoveryReport


def show_report(options: Options, report: RecoveryReport) -> None:
    """Print what was and was not recovered. Raises BackupError if the recovery is incomplete."""
    if options.output in ("json", "yaml"):
        show_plain(options, to_plain(report))
    else:
        _print_objects(report, to_stderr=options.output == "name")
    for warning in report.warnings:
        click.echo(f"warning: {escape_controls(warning)}", err=True)
    if report.drill:
        click.echo(
            "This is a drill: tasks have no outbound access, and your current context is unchanged. Inspect it with "
            f"`cloudless --context {options.context} status`. Erase the hosts afterward, because they contain the "
            "cluster's keys.",
            err=True,
        )
    elif report.automation_paused:
        click.echo(
            "Schedules, backups, pruning and notifications are paused. Unless this is a drill, point your DNS records "
            "to the new hosts and run `cloudless cluster resume`.",
            err=True,
        )
    if failed := sum(not entry.recovered for entry in report.objects):
        raise BackupError(
            f"the cluster is running, but {failed} of its {len(report.objects)} images, folders, volumes and workloads "
            "could not be recovered",
            hint="fix the causes shown above, and run the same command again to retry",
        )


def _print_objects(report: RecoveryReport, *, to_stderr: bool) -> None:
    click.echo(f"cluster state recovered: backup of {format_time(report.state_saved_at_ms)}", err=to_stderr)
    for entry in sorted(report.objects, key=lambda entry: not entry.recovered):
        result = "recovered" if entry.recovered else "NOT RECOVERED"
        line = f"{entry.kind} {qualified(entry.namespace, entry.name)} {result}: {entry.message}"
        click.echo(escape_controls(line), err=to_stderr)
