"""Print the plan of `protect`, which is brief unless the user passes --dry-run or --verbose."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import click

from cloudless.cli.interaction.recovery_key import warn_about_key_location
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import describe_cluster
from cloudless.cli.output.formats import show_plain
from cloudless.cli.output.serialization import to_plain
from cloudless.cli.output.wrapping import echo_wrapped, wrap_line
from cloudless.client.operations.protection.destination import ADD, REPLACE, REUSE, DestinationPlan
from cloudless.client.operations.protection.planning import ProjectPlan
from cloudless.core.text.durations import format_duration
from cloudless.core.text.folder_names import replace_folder_names
from cloudless.rpc.v1.project_protection_pb2 import PlannedStandby, ProtectProjectResponse

_PAUSE_COST = "A backup can briefly pause the services that write to the volume."
_THROUGHPUT_COST = "With a standby, peak write throughput can drop to half or less."
_LOG_COST = "The log uses up to 512 MB more in the volume, and up to 8 GB on a node while the target is unavailable."


def show_plan(options: Options, plan: ProjectPlan, key_file: Path | None, *, is_result: bool) -> None:
    if is_result and options.output in ("json", "yaml"):
        destination = plan.destination.name if plan.destination else ""
        names: dict[str, object] = {"project": plan.namespace, "target": plan.target, "destination": destination}
        names["heartbeat"] = plan.heartbeat.name if plan.heartbeat else ""
        names["newWalWindowS"] = plan.wal_window_s
        return show_plain(options, to_plain(plan.proposal) | names | {"newTargetUrl": plan.new_target_url})
    is_full = is_result or options.verbose
    sections = _list_full_sections(plan, key_file) if is_full else _list_brief_sections(plan, key_file)
    echo_wrapped([f"Plan for project {plan.namespace} in cluster {describe_cluster()}:"], err=not is_result)
    for title, lines in sections.items():
        for index, line in enumerate(map(replace_folder_names, lines)):
            label = f"  {'' if index else title:<15}"
            for row in wrap_line(label, line):
                click.echo(row, err=not is_result)
    if is_result:
        click.echo("Nothing was changed. To apply the plan, run the command without --dry-run.", err=True)


def _list_full_sections(plan: ProjectPlan, key_file: Path | None) -> dict[str, Iterator[str]]:
    return {
        "Backups": _describe_backups(plan),
        "Recovery key": _describe_key(plan, key_file),
        "Notifications": _describe_notifications(plan),
        "Standbys": _describe_standbys(plan.proposal),
        "PostgreSQL": _describe_databases(plan, is_brief=False),
        "Costs": _describe_costs(plan.proposal),
    }


def _list_brief_sections(plan: ProjectPlan, key_file: Path | None) -> dict[str, Iterator[str]]:
    has_new_key = not plan.proposal.recovery_key_saved
    return {
        "Backups": _summarize_backups(plan),
        "Recovery key": _describe_key(plan, key_file) if has_new_key or key_file else iter(()),
        "Notifications": _describe_notifications(plan),
        "Standbys": _summarize_standbys(plan.proposal),
        "Restarts": _summarize_restarts(plan.proposal),
        "PostgreSQL": _describe_databases(plan, is_brief=True),
        "Costs": _summarize_costs(plan),
    }


def _describe_target(plan: ProjectPlan) -> str:
    if plan.new_target_url:
        return f"Add {plan.new_target_url} as target {plan.target}."
    return f"Use the existing target {plan.target} with its stored credentials."


def _summarize_backups(plan: ProjectPlan) -> Iterator[str]:
    yield _describe_target(plan)
    schedules = plan.proposal.backup_schedules
    for schedule in sorted(set(schedules.values())):
        names = sorted(name for name in schedules if schedules[name] == schedule)
        yield f"Back up now, and then {schedule}: {', '.join(names)}."
    if names := [name for name in plan.proposal.backup_volumes if name not in schedules]:
        yield f"Back up now: {', '.join(names)}."
    if schedules:
        yield _describe_total_loss(plan)


def _describe_backups(plan: ProjectPlan) -> Iterator[str]:
    yield _describe_target(plan)
    if plan.proposal.backup_volumes:
        yield f"Back up and verify these volumes now: {', '.join(plan.proposal.backup_volumes)}."
    if schedules := plan.proposal.backup_schedules:
        for schedule in sorted(set(schedules.values())):
            names = sorted(name for name in schedules if schedules[name] == schedule)
            yield f"Then back up {schedule}: {', '.join(names)}."
        yield _describe_total_loss(plan)
        yield f"To change the interval, run `cloudless backup enable --all -n {plan.namespace} --schedule CRON`."
    yield "Store the cluster's settings, secrets, and pushed images and folders."


def _describe_total_loss(plan: ProjectPlan) -> str:
    has_log = plan.wal_volumes or (plan.wal_window_s is None and plan.proposal.wal_window_s)
    return f"If all hosts are lost, so are the writes since the last backup{' or log upload' if has_log else ''}."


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
    if plan.destination:
        yield f"Send a test message, and {_describe_change(plan.destination)} for all problems of the cluster."
        if plan.destination.others:
            yield f"These destinations already receive the same problems: {', '.join(plan.destination.others)}."
    elif plan.notified_destinations:
        yield f"Send problems to the existing destinations: {', '.join(plan.notified_destinations)}."
    else:
        yield "Unchanged. To add a destination, add --notify URL."
    if plan.heartbeat:
        yield f"Send a test heartbeat, and {_describe_change(plan.heartbeat)} for a request once a minute."
        if plan.heartbeat.others:
            yield f"These destinations already receive heartbeats: {', '.join(plan.heartbeat.others)}."


def _describe_change(destination: DestinationPlan) -> str:
    action = {ADD: "add", REPLACE: "replace the URL of", REUSE: "use the existing"}[destination.action]
    return f"{action} destination {destination.name}"


def _summarize_standbys(proposal: ProtectProjectResponse) -> Iterator[str]:
    if proposal.obstacle:  # The result gives the reason.
        yield "None are added."
        return
    volumes_by_action: dict[str, list[str]] = {}
    for standby in proposal.standbys:
        volumes_by_action.setdefault(_describe_action(proposal, standby), []).extend(standby.volumes)
    for action, volumes in volumes_by_action.items():
        yield f"{', '.join(volumes)}: {action}."


def _describe_standbys(proposal: ProtectProjectResponse) -> Iterator[str]:
    if proposal.obstacle:
        yield f"None are added: {proposal.obstacle}."
        return
    for standby in proposal.standbys:
        yield f"{', '.join(standby.volumes)}: {_describe_action(proposal, standby)}."
    yield "Later volumes get a standby too. If one already has data by then, its services restart once."


def _describe_action(proposal: ProtectProjectResponse, standby: PlannedStandby) -> str:
    return {
        "protect": f"keep a copy on another host, and fail over automatically after about {proposal.downtime_s:g} s",
        "keep": "automatic failover is already enabled",
    }.get(standby.action, f"skipped, because {standby.reason}")


def _summarize_restarts(proposal: ProtectProjectResponse) -> Iterator[str]:
    yield _describe_restarts(proposal) or "No service restarts."


def _describe_restarts(proposal: ProtectProjectResponse) -> str:
    names = sorted({name for standby in proposal.standbys for name in standby.restarted_workloads})
    if proposal.obstacle or not names:
        return ""
    return f"These services restart once, while their data moves to Btrfs: {', '.join(names)}."


def _describe_databases(plan: ProjectPlan, *, is_brief: bool) -> Iterator[str]:
    window = format_duration(plan.wal_window_s or plan.proposal.wal_window_s).replace("d0h", "d")
    for database in plan.proposal.databases:
        name = database.volume
        if plan.wal_window_s == 0 and database.is_streamed:
            yield f"{name}: stop streaming, and remove the role and its settings. The log expires after {window}."
        elif database.obstacle:
            yield f"{name}: the log cannot be streamed: {database.obstacle}."
        elif plan.wal_window_s or database.is_streamed:
            action = "keep streaming" if database.is_streamed else "stream"
            yield f"{name}: {action} the write-ahead log, so that you can restore any second of the last {window}."
            yield from database.backup_notes
            if not is_brief and (note := database.failover_note):
                yield f"{note[0].upper()}{note[1:]}."
                yield "A database whose log is replayed usually loses less than a second."
        else:
            yield f"{name}: to restore any second, and to lose fewer writes in a failure, add --pitr 7d."
    if _starts_streaming(plan):
        yield from _describe_database_changes(is_brief=is_brief)


def _starts_streaming(plan: ProjectPlan) -> bool:
    return any(other.volume in plan.wal_volumes and not other.is_streamed for other in plan.proposal.databases)


def _describe_database_changes(*, is_brief: bool) -> Iterator[str]:
    if is_brief:
        yield "Add the role cloudless_wal and a pg_hba.conf line, and set wal_keep_size. To decline, add --pitr off."
        return
    yield "This needs no restart. It adds the role cloudless_wal and two configuration lines:"
    yield "  pg_hba.conf: host replication cloudless_wal 127.0.0.0/30 scram-sha-256"
    yield "  postgresql.auto.conf: wal_keep_size = '512MB'"
    yield _LOG_COST
    yield "The target receives the new log every minute. To decline, add --pitr off."


def _summarize_costs(plan: ProjectPlan) -> Iterator[str]:
    proposal = plan.proposal
    if proposal.obstacle:
        yield _PAUSE_COST
    else:
        yield f"A backup can briefly pause writes. {_THROUGHPUT_COST}"
        yield _describe_failover_loss(proposal)
        yield f"If a host is cut off for {proposal.stop_after_s:g} s, it stops the services that have a standby."
    if _starts_streaming(plan):
        yield _LOG_COST


def _describe_costs(proposal: ProtectProjectResponse) -> Iterator[str]:
    yield _PAUSE_COST
    if proposal.obstacle:
        return
    if restarts := _describe_restarts(proposal):
        yield restarts
    yield _THROUGHPUT_COST
    yield f"If a host is cut off from the others for {proposal.stop_after_s:g} s, it stops its services with a standby."
    yield "This safeguard (the fence) keeps two hosts from running the same database after a failover."
    yield _describe_failover_loss(proposal)
    if any(standby.action == "protect" for standby in proposal.standbys):
        yield "To leave a volume without a standby, add --exclude VOLUME."


def _describe_failover_loss(proposal: ProtectProjectResponse) -> str:
    loss = (
        f"A failover loses about {proposal.interval_s:g} s of writes, and {proposal.max_loss_s:g} s in the worst case"
    )
    has_replay = any(not database.obstacle and database.is_streamed for database in proposal.databases)
    return f"{loss} (less with a streamed log)." if has_replay else f"{loss}."
