"""Print the plan of `protect`, and the summary of what a project survives."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import click

from cloudless.cli.interaction.recovery_key import warn_about_key_location
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import describe_cluster
from cloudless.cli.output.formats import show_plain, show_result
from cloudless.cli.output.serialization import to_plain
from cloudless.client.operations.protection.destination import ADD, REPLACE, REUSE
from cloudless.client.operations.protection.planning import ProjectPlan
from cloudless.core.text.durations import format_duration
from cloudless.core.text.folder_names import add_folder_paths
from cloudless.rpc.v1.project_protection_pb2 import CheckProtectionResponse, ProtectProjectResponse
from cloudless.rpc.v1.volume_backup_pb2 import BackupTargetInfo


def show_plan(options: Options, plan: ProjectPlan, key_file: Path | None, *, is_result: bool) -> None:
    if is_result and options.output in ("json", "yaml"):
        destination = plan.destination.name if plan.destination else ""
        names: dict[str, object] = {"project": plan.namespace, "target": plan.target, "destination": destination}
        names["removedDestinations"] = list(plan.destination.removed) if plan.destination else []
        names["newWalWindowS"] = plan.wal_window_s
        return show_plain(options, to_plain(plan.proposal) | names | {"newTargetUrl": plan.new_target_url})
    sections = {
        "Backups": _describe_backups(plan),
        "Recovery key": _describe_key(plan, key_file),
        "Notifications": _describe_notifications(plan),
        "Standbys": _describe_standbys(plan.proposal),
        "PostgreSQL": _describe_databases(plan),
        "Costs": _describe_costs(plan.proposal),
    }
    click.echo(f"Plan for project {plan.namespace} in cluster {describe_cluster()}:", err=not is_result)
    for title, lines in sections.items():
        for index, line in enumerate(lines):
            click.echo(f"  {'' if index else title:<15}{add_folder_paths(line)}", err=not is_result)
    if is_result:
        click.echo("Nothing was changed. To apply the plan, run the command without --dry-run.", err=True)


def show_summary(options: Options, namespace: str, summary: CheckProtectionResponse) -> None:
    lines = [f"What project {namespace} survives:"]
    for failure in summary.failures:
        lines += [f"  {failure.survives:<9}{failure.title}", *(f"{'':<13}{detail}" for detail in failure.details)]
    lines += ["", "Not protected:", *(f"  - {risk}" for risk in summary.unprotected)]
    show_result(options, lines, {"project": namespace} | to_plain(summary))


def describe_recovery(target: BackupTargetInfo, key_file: Path | None, flags: Mapping[str, Any]) -> list[str]:
    arguments = shlex.join(["--restore", target.url, "--key-file", str(key_file or "KEY_FILE")])
    variables, credentials = {}, ""
    if target.url.startswith("s3://"):
        variables = {
            "AWS_ENDPOINT_URL": target.s3_endpoint,
            "AWS_REGION": flags["region"],
            "AWS_CA_BUNDLE": flags["ca_file"],
        }
        credentials = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and "
    elif target.url.startswith("sftp://"):
        variables = {"SFTP_KEY_FILE": flags["ssh_key_file"] or "SSH_KEY_FILE"}
    prefix = "".join(f"{name}={shlex.quote(value)} " for name, value in variables.items() if value)
    note = "" if key_file else " (KEY_FILE contains the recovery key)"
    command = f"{prefix}cloudless cluster create {arguments} USER@HOST..."
    return [f"To recover on new hosts, {credentials}run this command{note}:", f"  {command}"]


def describe_next_step(plan: ProjectPlan, key_file: Path | None) -> list[str]:
    check = f"run `cloudless protect {plan.namespace} --check`"
    if plan.proposal.recovery_key_saved:
        return [f"Next: {check} after you change the project or the cluster."]
    location = f"is in {key_file}" if key_file else 'is printed above, in the line that starts with "Recovery key:"'
    return [
        f"The recovery key {location}. A recovery is impossible without it.",
        *(warn_about_key_location(key_file) if key_file else ()),
        f"Next: store the key, this command and the credentials in a password manager. To check again, {check}.",
    ]


def _describe_backups(plan: ProjectPlan) -> Iterator[str]:
    if plan.new_target_url:
        yield f"Add {plan.new_target_url} as target {plan.target}."
    else:
        yield f"Use the existing target {plan.target} with its stored credentials."
    if plan.proposal.backup_volumes:
        yield f"Back up and verify these volumes now: {', '.join(plan.proposal.backup_volumes)}."
    if schedules := plan.proposal.backup_schedules:
        for schedule in sorted(set(schedules.values())):
            names = sorted(name for name in schedules if schedules[name] == schedule)
            yield f"Then back up {schedule}: {', '.join(names)}."
        has_log = plan.wal_volumes or (plan.wal_window_s is None and plan.proposal.wal_window_s)
        yield f"If all hosts are lost, so are the writes since the last backup{' or log upload' if has_log else ''}."
        yield f"To change the interval, run `cloudless backup enable --all -n {plan.namespace} --schedule CRON`."
    yield "Store the cluster's settings, secrets, and pushed images and folders."


def _describe_key(plan: ProjectPlan, key_file: Path | None) -> Iterator[str]:
    if plan.proposal.recovery_key_saved:
        yield "The key that an admin has already received stays valid."
        if key_file:
            yield f"{key_file} is not written."
    elif key_file:
        yield f"Write it to {key_file}."
        yield from warn_about_key_location(key_file)
    else:
        yield "Print it once. To write it to a file, add --save-key FILE."


def _describe_notifications(plan: ProjectPlan) -> Iterator[str]:
    if (destination := plan.destination) is None:
        yield "Unchanged. To add a destination, add --notify URL."
        return
    action = {ADD: "add", REPLACE: "replace the URL of", REUSE: "use the existing"}[destination.action]
    yield f"Send a test message, and {action} destination {destination.name} for all problems of the cluster."
    for name in destination.removed:
        yield f"Remove destination {name}, because {destination.name} already has the requested URL."
    if destination.others:
        yield f"These destinations already receive the same problems: {', '.join(destination.others)}."


def _describe_standbys(proposal: ProtectProjectResponse) -> Iterator[str]:
    if proposal.obstacle:
        yield f"None are added: {proposal.obstacle}."
        return
    for standby in proposal.standbys:
        action = {
            "protect": f"keep a copy on another host, "
            f"and fail over automatically after about {proposal.downtime_s:g} s",
            "keep": "automatic failover is already enabled",
        }.get(standby.action, f"skipped, because {standby.reason}")
        yield f"{', '.join(standby.volumes)}: {action}."
    yield "Later volumes inherit the protection. If one already has data by then, its services restart once."


def _describe_databases(plan: ProjectPlan) -> Iterator[str]:
    window = format_duration(plan.wal_window_s or plan.proposal.wal_window_s).replace("d0h", "d")
    for database in plan.proposal.databases:
        name = database.volume
        if plan.wal_window_s == 0 and database.is_streamed:
            yield f"{name}: stop streaming, and remove the role and its settings. The log expires after {window}."
        elif database.obstacle:
            yield f"{name}: the log cannot be streamed: {database.obstacle}."
        elif plan.wal_window_s or database.is_streamed:
            yield f"{name}: stream the write-ahead log, so that you can restore any second of the last {window}."
            yield from database.backup_notes
            if note := database.failover_note:
                yield f"{note[0].upper()}{note[1:]}."
                yield "A database whose log is replayed usually loses less than a second."
        else:
            yield f"{name}: to restore any second, and to lose fewer writes in a failure, add --pitr 7d."
    if any(other.volume in plan.wal_volumes and not other.is_streamed for other in plan.proposal.databases):
        yield "This needs no restart. It adds the role cloudless_wal and two configuration lines:"
        yield "  pg_hba.conf: host replication cloudless_wal 127.0.0.0/30 scram-sha-256"
        yield "  postgresql.auto.conf: wal_keep_size = '512MB'"
        yield "The log uses up to 512 MB more in the volume, and up to 8 GB on a node while the target is unavailable."
        yield "The target receives the new log every minute. To decline, add --pitr off."


def _describe_costs(proposal: ProtectProjectResponse) -> Iterator[str]:
    yield "A backup can briefly pause the services that write to the volume."
    if proposal.obstacle:
        return
    if names := sorted({name for standby in proposal.standbys for name in standby.restarted_workloads}):
        yield f"These services restart once, while their data moves to Btrfs: {', '.join(names)}."
    yield "With a standby, peak write throughput can drop to half or less."
    yield f"If a host is cut off from the others for {proposal.stop_after_s:g} s, it stops its services with a standby."
    yield "This safeguard (the fence) keeps two hosts from running the same database after a failover."
    yield (
        f"A failover loses about {proposal.interval_s:g} s of writes, and {proposal.max_loss_s:g} s in the worst case."
    )
    if any(standby.action == "protect" for standby in proposal.standbys):
        yield "To leave a volume without a standby, add --exclude VOLUME."
