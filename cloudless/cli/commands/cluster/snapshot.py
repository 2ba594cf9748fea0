"""`cluster snapshot …`: backups of the whole cluster, and a new cluster from one.

`save`, `list`, `fetch`, `prune` and `schedule` ask the coordinators; `inspect`, `verify` and `restore` need nothing but
the file (and, to prove and to restore, etcd on this host).
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.applicability import cluster_wide, ignores_namespace, is_given, no_names, text_only
from cloudless.cli.options.backup_key import key_file_option
from cloudless.cli.options.global_options import Command, current, given_options
from cloudless.cli.options.names import BACKUP

if TYPE_CHECKING:
    from cloudless.adapters.backup.container import Header
    from cloudless.rpc.v1.backup_pb2 import StoredBackup

_STORE_TIMEOUT_S = 900.0
_FILE = click.Path(path_type=Path, dir_okay=False)


@click.group(cls=LazyGroup, aliases={"create": "save", "get": "fetch", "show": "inspect", "check": "verify"})
def snapshot() -> None:
    """Manage backups: encrypted files, each enough to restore a whole cluster."""


@snapshot.command("save", cls=Command)
@click.argument("file", type=_FILE, required=False)
@key_file_option
@click.option("--unencrypted", is_flag=True, help="Write it without encryption: whoever has the file can read it.")
@click.option("--quick", is_flag=True, help="Skip the restore test.")
@ignores_namespace("a backup contains all namespaces.")
@no_names
def save(file: Path | None, key_file: Path | None, unencrypted: bool, quick: bool) -> None:
    """Save a backup to FILE on this machine, in place of an earlier one there. Without FILE, save it to the target of
    the schedule.

    The backup is tested first: a member is restored from it and started, and its state is compared.
    """
    if file is None and (unencrypted or is_given("key_file")):
        raise click.UsageError("--key-file and --unencrypted need FILE: they do not apply to the schedule's target")
    if unencrypted and is_given("key_file"):
        raise click.UsageError("--key-file cannot be combined with --unencrypted: give only one of them")
    if file is None:
        return _store()
    from cloudless.cli.operations.backups import receive, require_replaceable
    from cloudless.cli.options.backup_key import key_to_write
    from cloudless.cli.output.formats import show_result

    require_replaceable(file)
    secret = key_to_write(key_file, unencrypted)
    with current().client() as client:
        size_bytes, manifest = receive(client, file, secret, prove=not quick)
    encryption = "encrypted" if secret else "NOT encrypted"
    document = {"file": str(file), "sizeBytes": size_bytes, "revision": manifest.revision, "encrypted": bool(secret)}
    show_result(current(), f"{file}: {_size(size_bytes)}, revision {manifest.revision}, {encryption}", document)


def _store() -> None:
    from cloudless.cli.client.methods import STORE_BACKUP
    from cloudless.cli.output.formats import show_result
    from cloudless.cli.output.plain import to_plain
    from cloudless.rpc.v1.backup_pb2 import StoreBackupRequest

    with current().client() as client:
        answer = client.call(STORE_BACKUP, StoreBackupRequest(), timeout_s=_STORE_TIMEOUT_S)
    made = answer.backup
    stored = f"{made.name}: {_size(made.size_bytes)}, revision {made.revision}, in {made.location}"
    show_result(current(), [stored, *(f"{name}: pruned" for name in answer.pruned)], to_plain(answer))


@snapshot.command("list", cls=Command)
def list_backups() -> None:
    """List the backups at the target of the schedule. If that is a local directory, all coordinators are asked."""
    from cloudless.cli.operations.backups import list_everywhere
    from cloudless.cli.output.formats import show_list

    options = current()
    found, silent = list_everywhere(options)
    show_list(options, _listing(), found)
    for name, why in silent.items():
        click.echo(f"the backups on {name} are not known: {why}", err=True)


def _listing() -> Any:
    from cloudless.cli.options.durations import format_age
    from cloudless.cli.output.formats import Column, Listing
    from cloudless.cli.output.plain import to_plain
    from cloudless.cli.output.views import now_ms

    listing: Listing[StoredBackup] = Listing(
        kind="backup",
        name=lambda backup: backup.name,
        plain=to_plain,
        columns=[
            Column("NAME", lambda backup: backup.name),
            Column("AGE", lambda backup: format_age(backup.created_at_ms, now_ms())),
            Column("SIZE", lambda backup: _size(backup.size_bytes)),
            Column("REVISION", lambda backup: str(backup.revision)),
            Column("VERIFIED", lambda backup: "yes" if backup.verified else "no"),
            Column("LOCATION", lambda backup: backup.location),
        ],
    )
    return listing


@snapshot.command("fetch", cls=Command)
@click.argument("name", type=BACKUP)
@click.argument("file", type=_FILE, required=False)
@no_names
def fetch(name: str, file: Path | None) -> None:
    """Copy the backup NAME from the target to FILE on this machine, unchanged."""
    from cloudless.cli.operations.backups import fetch_from_any, require_replaceable
    from cloudless.cli.output.formats import show_result

    require_replaceable(file or Path(name))
    options = current()
    size_bytes = fetch_from_any(options, name, file or Path(name))
    show_result(options, f"{file or name}: {_size(size_bytes)}", {"file": str(file or name), "sizeBytes": size_bytes})


@snapshot.command("inspect", cls=Command)
@click.argument("file", type=_FILE)
@no_names
def inspect(file: Path) -> None:
    """Show the metadata of FILE, and whether it is cut off. Needs no key; `verify` checks the content."""
    from cloudless.adapters.backup.container import is_whole
    from cloudless.cli.operations.backups import header_of
    from cloudless.cli.output.formats import show_fields, show_plain

    options, header = current(), header_of(file)
    whole = is_whole(file)
    if options.output in ("json", "yaml"):
        more = {"encrypted": header.sealing.encrypted, "whole": whole}
        return show_plain(options, {**header.manifest.to_document(), **more})
    show_fields(options, _fields_of(header, whole))


def _fields_of(header: Header, whole: bool) -> list[tuple[str, str]]:
    from cloudless.cli.options.durations import format_age
    from cloudless.cli.output.views import now_ms

    manifest = header.manifest
    return [
        ("cluster", manifest.cluster_id),
        ("revision", f"{manifest.revision}, digest {manifest.state_digest[:12]}"),
        ("made", f"{format_age(manifest.created_at_ms, now_ms())} ago by {manifest.created_by}"),
        ("whole", "yes" if whole else "NO: the file is cut off or damaged, use another backup"),
        ("proven", "yes, when it was made" if manifest.proven else "no"),
        ("encrypted", "yes" if header.sealing.encrypted else "NO"),
        ("members", ", ".join(member.name for member in manifest.members)),
        ("parts", "\n".join(f"{part.name}: {_size(part.size_bytes)}" for part in manifest.parts)),
        ("versions", f"cloudless {manifest.cloudless_version}, etcd {manifest.etcd_version}"),
    ]


@snapshot.command("verify", cls=Command)
@click.argument("file", type=_FILE)
@key_file_option
@click.option("--quick", is_flag=True, help="Check hashes and encryption only; start no etcd.")
@no_names
def verify(file: Path, key_file: Path | None, quick: bool) -> None:
    """Check FILE completely and test that it can be restored: restore a member, start it, compare its state."""
    import asyncio

    from cloudless.adapters.backup.container import check_file
    from cloudless.cli.operations.backups import header_of
    from cloudless.cli.options.backup_key import key_to_read
    from cloudless.cli.output.formats import show_result

    secret = key_to_read(key_file, header_of(file).sealing.encrypted)
    manifest = check_file(file, secret).manifest
    if not quick:
        from cloudless.cli.operations.etcd_program import find_etcd
        from cloudless.offline.proof import prove_backup

        asyncio.run(prove_backup(file, secret, find_etcd()))
    how = "intact" if quick else "intact, and a member restored from it has the expected state"
    document = {"file": str(file), "revision": manifest.revision, "restoreTested": not quick}
    show_result(given_options(), f"{file}: {how} (revision {manifest.revision})", document)


@snapshot.command("restore", cls=Command)
@click.argument("file", type=_FILE)
@click.option(
    "--data-dir", type=click.Path(path_type=Path), envvar="CLOUDLESS_DATA_DIR", show_envvar=True, required=True
)
@click.option(
    "--node-id", envvar="CLOUDLESS_NODE_ID", show_envvar=True, required=True, help="Id of the first coordinator."
)
@click.option(
    "--raft-address",
    envvar="CLOUDLESS_RAFT_ADDR",
    show_envvar=True,
    required=True,
    metavar="HOST:PORT",
    help="Address at which the others reach its etcd member.",
)
@click.option("--identity-dir", type=click.Path(path_type=Path), envvar="CLOUDLESS_IDENTITY_DIR", show_envvar=True)
@click.option("--tls/--no-tls", default=True, envvar="CLOUDLESS_TLS_ENABLED", show_envvar=True)
@key_file_option
@click.option("--quick", is_flag=True, help="Skip the restore test; hashes are checked in any case.")
@cluster_wide
@text_only
def restore(
    file: Path,
    data_dir: Path,
    node_id: str,
    raft_address: str,
    identity_dir: Path | None,
    tls: bool,
    key_file: Path | None,
    quick: bool,
) -> None:
    """Restore the first coordinator of a new cluster from FILE, into an empty data directory on this host.

    Then start it, and let the others join it as new coordinators. If the coordinator's own CLOUDLESS_* settings are in
    the environment, no options are needed.
    """
    import asyncio

    from cloudless.cli.operations.backups import header_of, home_of
    from cloudless.cli.operations.etcd_program import find_etcd
    from cloudless.cli.options.backup_key import key_to_read
    from cloudless.offline.restore import restore_backup

    home = home_of(data_dir, node_id, raft_address, "https" if tls else "http", identity_dir)
    secret = key_to_read(key_file, header_of(file).sealing.encrypted)
    done = asyncio.run(restore_backup(file, secret, home, find_etcd(), prove=not quick))
    click.echo(
        f"{data_dir} holds cluster {done.manifest.cluster_id} as of revision {done.manifest.revision}; its revisions "
        f"go on from {done.revision_from}.\n\nNext, with the address of this host for HOST:"
    )
    identity = shlex.quote(str((identity_dir or data_dir / "identity").absolute()))
    login = f"cloudless login -c HOST --coordinator-identity {identity}"
    steps = [
        f"start {node_id} here:  cloudless coordinator run",
        *([f"sign in here:  {login}"] if tls else []),
        "for each of the other coordinators:  cloudless cluster join NAME\n"
        "     It shows how to start a new one on an empty data directory.",
        "agents find it if its address is one they know (CLOUDLESS_COORDINATOR_ADDR); their tasks run on.",
    ]
    for number, step in enumerate(steps, 1):
        click.echo(f"  {number}. {step}")


@snapshot.command("prune", cls=Command)
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@cluster_wide
@no_names
def prune(dry_run: bool) -> None:
    """Delete the backups that the schedule does not keep. If the target is a local directory, on every coordinator."""
    from cloudless.cli.operations.backups import prune_everywhere
    from cloudless.cli.output.formats import show_result

    options = current()
    deleted, silent = prune_everywhere(options, dry_run)
    action = "would be deleted" if dry_run else "deleted"
    lines = [f"{name}: {action} ({location})" for location, names in deleted.items() for name in names]
    backups = [{"name": name, "location": location} for location, names in deleted.items() for name in names]
    show_result(options, lines or "nothing to delete", {"deleted": backups, "dryRun": dry_run})
    for address, why in silent.items():
        click.echo(f"{address} did not answer: {why}", err=True)


@snapshot.command("schedule", cls=Command)
@click.option("--every", metavar="DURATION", help="Interval, such as 30m, 1h or 1d.")
@click.option(
    "--target", metavar="PLACE", help="Directory, s3://bucket/prefix, or `local` for the leader's data directory."
)
@click.option("--keep-last", type=click.IntRange(0), metavar="N")
@click.option("--keep-daily", type=click.IntRange(0), metavar="N")
@click.option("--keep-weekly", type=click.IntRange(0), metavar="N")
@click.option("--verify/--no-verify", default=None, help="Test each backup by restoring it. Default: yes.")
@click.option("--on/--off", "enabled", default=None, help="Enable scheduled backups. Default: on.")
@ignores_namespace("a backup contains all namespaces.")
@no_names
def schedule(
    every: str | None,
    target: str | None,
    keep_last: int | None,
    keep_daily: int | None,
    keep_weekly: int | None,
    verify: bool | None,
    enabled: bool | None,
) -> None:
    """Show the backup schedule and the last result. With options, change the schedule first."""
    from cloudless.cli.client.methods import GET_BACKUP_SCHEDULE
    from cloudless.cli.operations.backups import change_schedule, describe_schedule, parse_duration_s
    from cloudless.cli.output.formats import show_fields, show_plain
    from cloudless.cli.output.plain import to_plain
    from cloudless.rpc.v1.backup_pb2 import GetBackupScheduleRequest

    changes: dict[str, Any] = {
        "interval_s": parse_duration_s(every) if every is not None else None,
        "target": ("" if target == "local" else target),
        "keep_last": keep_last,
        "keep_daily": keep_daily,
        "keep_weekly": keep_weekly,
        "verify": verify,
        "enabled": enabled,
    }
    options = current()
    with options.client() as client:
        change_schedule(client, {name: value for name, value in changes.items() if value is not None})
        answer = client.call(GET_BACKUP_SCHEDULE, GetBackupScheduleRequest(read=options.read()))
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(answer))
    show_fields(options, describe_schedule(answer))


def _size(size_bytes: int) -> str:
    mib = size_bytes / 1024**2
    return f"{mib:.1f} MiB" if mib >= 0.1 else f"{size_bytes / 1024:.1f} KiB"
