"""Print the result of a recovery from a backup target."""

from __future__ import annotations

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import show_plain
from cloudless.cli.output.serialization import to_plain
from cloudless.core.backups.recovery.outcomes import format_time
from cloudless.core.compose.safeguards.cluster_binding import build_binding_id
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.environment import CLUSTER_VARIABLE
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import BackupError
from cloudless.rpc.v1.recovery_pb2 import RecoveryReport


def show_objects(options: Options, report: RecoveryReport) -> None:
    """Print what was and was not recovered. The lines go to stderr if stdout is for a program."""
    to_stderr = options.output in ("json", "yaml", "name")
    click.echo(f"cluster state recovered: backup of {format_time(report.state_saved_at_ms)}", err=to_stderr)
    for entry in sorted(report.objects, key=lambda entry: not entry.recovered):
        result = "recovered" if entry.recovered else "NOT RECOVERED"
        line = f"{entry.kind} {qualified(entry.namespace, entry.name)} {result}: {entry.message}"
        click.echo(escape_controls(line), err=to_stderr)
    for warning in report.warnings:
        click.echo(f"warning: {escape_controls(warning)}", err=True)


def show_outcome(options: Options, report: RecoveryReport) -> None:
    """Print the final state and the next step. Raises BackupError if the recovery is incomplete."""
    if options.output in ("json", "yaml"):
        show_plain(options, to_plain(report))
    if report.drill:
        click.echo(_describe_drill(options), err=True)
    elif report.automation_paused:
        click.echo(
            "Backups, schedules, heartbeats and DNS updates are paused, and the cluster notifies you until you resume "
            "them. Once the original cluster is permanently shut down, run `cloudless cluster resume`.",
            err=True,
        )
    else:
        click.echo("The cluster is resumed. Point the DNS records that it does not manage to the new hosts.", err=True)
    if failed := sum(not entry.recovered for entry in report.objects):
        raise BackupError(
            f"the cluster is running, but {failed} of its {len(report.objects)} images, folders, volumes and workloads "
            "could not be recovered",
            hint="fix the causes shown above, and run the same command again to retry",
        )


def _describe_drill(options: Options) -> str:
    context = options.find_context()
    assert context is not None
    drill_id = build_binding_id(context.cluster_id, is_drill=True)
    return (
        "This is a drill: tasks have no outbound access, and your current context is unchanged. To work on the drill, "
        "run this in a new shell:\n"
        f"  export CLOUDLESS_CONTEXT={context.name} {CLUSTER_VARIABLE}={drill_id}\n"
        "Erase the hosts afterward, because they contain the cluster's keys."
    )
