"""The `cluster snapshot` commands, which create, manage and restore cluster backups.

`save`, `list`, `fetch`, `prune` and `schedule` call the coordinators. `inspect`, `verify` and `restore` need only the
backup file. Restore tests and restores also need etcd on this host.
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.backup_key import key_file_option
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current, given_options
from cloudless.cli.options.name_completion import BACKUP
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace, is_given, no_names, text_only
from cloudless.core import unit_formatting

if TYPE_CHECKING:
    from cloudless.adapters.state_backups.file_format import Header
    from cloudless.rpc.v1.backup_pb2 import StoredBackup

_FILE = click.Path(path_type=Path, dir_okay=False)


@click.group(cls=LazyGroup)
def snapshot() -> None:
    """Manage backups of the cluster state. They contain no volume data; use `cloudless backup` for volumes."""


@snapshot.command("save", cls=Command)
@click.argument("file", type=_FILE, required=False)
@key_file_option
@click.option("--unencrypted", is_flag=True, help="Do not encrypt the backup. Anyone who has the file can read it.")
@click.option("--quick", is_flag=True, help="Skip the restore test.")
@ignores_namespace("a backup contains all namespaces.")
@no_names
def save(file: Path | None, key_file: Path | None, unencrypted: bool, quick: bool) -> None:
    """Save a state backup.

    The backup is written to FILE on this machine and replaces any earlier backup at that path. Without FILE, it is
    saved to the target configured in the backup schedule.

    The backup is tested first: an etcd member is restored from it and started, and its state is compared with the
    expected state.
    """
    if file is None and (unencrypted or is_given("key_file")):
        raise click.UsageError(
            "--key-file and --unencrypted require FILE; they cannot be used when saving to the configured backup target"
        )
    if unencrypted and is_given("key_file"):
        raise click.UsageError("--key-file cannot be combined with --unencrypted; specify only one of them")
    if file is None:
        return _save_to_target()
    from cloudless.cli.options.backup_key import read_encryption_key
    from cloudless.cli.output.formats import show_result
    from cloudless.client.operations.backups.state import require_replaceable, save_backup

    require_replaceable(file)
    secret = read_encryption_key(key_file, unencrypted)
    with current().client() as client:
        size_bytes, manifest = save_backup(client, file, secret, prove=not quick)
    encryption = "encrypted" if secret else "NOT encrypted"
    document = {"file": str(file), "sizeBytes": size_bytes, "revision": manifest.revision, "encrypted": bool(secret)}
    show_result(
        current(), f"{file}: {unit_formatting.size(size_bytes)}, revision {manifest.revision}, {encryption}", document
    )


def _save_to_target() -> None:
    from cloudless.cli.output.formats import show_result
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.backups.state import store_backup

    with current().client() as client:
        response = store_backup(client)
    backup = response.backup
    summary = (
        f"backup {backup.name} ({unit_formatting.size(backup.size_bytes)}, revision {backup.revision}) is stored in "
        f"{backup.location}"
    )
    if response.copied_to:
        summary += f", with copies on {', '.join(response.copied_to)}"
    if response.copy_error:
        click.echo(f"warning: cannot copy the backup to {response.copy_error}", err=True)
    show_result(current(), [summary, *(f"{name}: pruned" for name in response.pruned)], to_plain(response))


@snapshot.command("list", cls=Command)
def list_backups() -> None:
    """List the state backups in the configured backup target.

    If the target is a local directory, all coordinators are queried. Each backup is listed once, with the locations
    of its copies.
    """
    from cloudless.cli.output.formats import show_list
    from cloudless.client.operations.backups.state import list_all_backups

    options = current()
    backups, errors = list_all_backups(options)
    copies: dict[str, list[StoredBackup]] = {}
    for backup in sorted(backups, key=lambda backup: (backup.name, not backup.verified)):
        copies.setdefault(backup.name, []).append(backup)
    other_locations = {name: [copy.location for copy in group[1:]] for name, group in copies.items()}
    show_list(options, _build_listing(other_locations), [group[0] for group in copies.values()])
    for name, reason in errors.items():
        click.echo(f"cannot list the backups on {name}: {reason}", err=True)


def _build_listing(other_locations: dict[str, list[str]]) -> Any:
    from cloudless.cli.options.durations import format_age
    from cloudless.cli.output.formats import Column, Listing
    from cloudless.cli.output.object_views import now_ms
    from cloudless.cli.output.serialization import to_plain

    listing: Listing[StoredBackup] = Listing(
        kind="backup",
        name=lambda backup: backup.name,
        plain=lambda backup: {**to_plain(backup), "otherLocations": other_locations[backup.name]},
        columns=[
            Column("NAME", lambda backup: backup.name),
            Column("AGE", lambda backup: format_age(backup.created_at_ms, now_ms())),
            Column("SIZE", lambda backup: unit_formatting.size(backup.size_bytes)),
            Column("REVISION", lambda backup: str(backup.revision)),
            Column("VERIFIED", lambda backup: "yes" if backup.verified else "no"),
            Column("LOCATION", lambda backup: backup.location),
            Column("COPIES", lambda backup: ",".join(other_locations[backup.name]) or "-"),
        ],
    )
    return listing


@snapshot.command("fetch", cls=Command)
@click.argument("name", type=BACKUP)
@click.argument("file", type=_FILE, required=False)
@no_names
def fetch(name: str, file: Path | None) -> None:
    """Download state backup NAME from the target to FILE on this machine. The content is copied unchanged."""
    from cloudless.cli.output.formats import show_result
    from cloudless.client.operations.backups.state import fetch_from_any, require_replaceable

    require_replaceable(file or Path(name))
    options = current()
    size_bytes = fetch_from_any(options, name, file or Path(name))
    show_result(
        options,
        f"{file or name}: {unit_formatting.size(size_bytes)}",
        {"file": str(file or name), "sizeBytes": size_bytes},
    )


@snapshot.command("inspect", cls=Command)
@click.argument("file", type=_FILE)
@no_names
def inspect(file: Path) -> None:
    """Show the metadata of state backup FILE and check whether the file is truncated.

    No key is needed. Use `verify` to check the content.
    """
    from cloudless.adapters.state_backups.file_format import is_complete
    from cloudless.cli.output.formats import show_fields, show_plain
    from cloudless.client.operations.backups.state import read_backup_header

    options, header = current(), read_backup_header(file)
    complete = is_complete(file)
    if options.output in ("json", "yaml"):
        extra_fields = {"encrypted": header.sealing.encrypted, "whole": complete}
        return show_plain(options, {**header.manifest.to_document(), **extra_fields})
    show_fields(options, _describe_header(header, complete))


def _describe_header(header: Header, is_complete: bool) -> list[tuple[str, str]]:
    from cloudless.cli.options.durations import format_age
    from cloudless.cli.output.object_views import now_ms

    manifest = header.manifest
    return [
        ("cluster", manifest.cluster_id),
        ("revision", f"{manifest.revision}, digest {manifest.state_digest[:12]}"),
        ("created", f"{format_age(manifest.created_at_ms, now_ms())} ago by {manifest.created_by}"),
        (
            "complete",
            "yes" if is_complete else "NO, the backup file is truncated or corrupt; use another backup",
        ),
        ("verified", "yes, when it was created" if manifest.proven else "no"),
        ("encrypted", "yes" if header.sealing.encrypted else "NO"),
        ("members", ", ".join(member.name for member in manifest.members)),
        ("parts", "\n".join(f"{part.name}: {unit_formatting.size(part.size_bytes)}" for part in manifest.parts)),
        ("versions", f"cloudless {manifest.cloudless_version}, etcd {manifest.etcd_version}"),
    ]


@snapshot.command("verify", cls=Command)
@click.argument("file", type=_FILE)
@key_file_option
@click.option(
    "--quick", is_flag=True, help="Verify only the checksums and the encryption of the backup, without starting etcd."
)
@no_names
def verify(file: Path, key_file: Path | None, quick: bool) -> None:
    """Check the integrity of state backup FILE and test that it can be restored.

    The test restores an etcd member from the backup, starts it and compares its state with the expected state.
    """
    import asyncio

    from cloudless.adapters.state_backups.file_format import check_file
    from cloudless.cli.options.backup_key import read_decryption_key
    from cloudless.cli.output.formats import show_result
    from cloudless.client.operations.backups.state import read_backup_header

    secret = read_decryption_key(key_file, read_backup_header(file).sealing.encrypted)
    manifest = check_file(file, secret).manifest
    if not quick:
        from cloudless.cli.local_admin.etcd_binary import find_etcd
        from cloudless.offline.backup_verification import verify_backup

        asyncio.run(verify_backup(file, secret, find_etcd()))
    result = "intact" if quick else "the backup is intact and passed the restore test"
    document = {"file": str(file), "revision": manifest.revision, "restoreTested": not quick}
    show_result(given_options(), f"{file}: {result} (revision {manifest.revision})", document)


@snapshot.command("restore", cls=Command)
@click.argument("file", type=_FILE)
@click.option(
    "--data-dir", type=click.Path(path_type=Path), envvar="CLOUDLESS_DATA_DIR", show_envvar=True, required=True
)
@click.option(
    "--node-id", envvar="CLOUDLESS_NODE_ID", show_envvar=True, required=True, help="ID of the first coordinator."
)
@click.option(
    "--raft-address",
    envvar="CLOUDLESS_RAFT_ADDR",
    show_envvar=True,
    required=True,
    metavar="HOST:PORT",
    help="Address at which other coordinators reach this coordinator's etcd member.",
)
@click.option("--identity-dir", type=click.Path(path_type=Path), envvar="CLOUDLESS_IDENTITY_DIR", show_envvar=True)
@click.option("--tls/--no-tls", default=True, envvar="CLOUDLESS_TLS_ENABLED", show_envvar=True)
@key_file_option
@click.option("--quick", is_flag=True, help="Skip the restore test. The checksums of the backup are still verified.")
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
    """Create the first coordinator of a new cluster from state backup FILE.

    The data is restored into an empty data directory on this host. Afterwards, start the coordinator and add the other
    coordinators as new members. No options are needed if the coordinator's CLOUDLESS_* settings are in the environment.
    """
    import asyncio
    from dataclasses import replace

    from cloudless.cli.interaction.resume_prompts import ask_to_resume_dns, show_dns_pause
    from cloudless.cli.local_admin.etcd_binary import find_etcd
    from cloudless.cli.local_admin.restore_target import build_restore_target
    from cloudless.cli.options.backup_key import read_decryption_key
    from cloudless.client.operations.backups.state import read_backup_header
    from cloudless.offline.backup_restore import restore_backup

    target = build_restore_target(data_dir, node_id, raft_address, "https" if tls else "http", identity_dir)
    secret = read_decryption_key(key_file, read_backup_header(file).sealing.encrypted)
    target = replace(target, resumes_dns=ask_to_resume_dns())
    result = asyncio.run(restore_backup(file, secret, target, find_etcd(), prove=not quick))
    click.echo(
        f"Restored cluster {result.manifest.cluster_id} (revision {result.manifest.revision}) to {data_dir}. "
        f"Revision numbering resumes at {result.revision_from}.\n\nNext steps (replace HOST with the address of this "
        "host):"
    )
    identity = shlex.quote(str((identity_dir or data_dir / "identity").absolute()))
    login = (
        "to sign in to the restored cluster, run on this host:  cloudless login -c HOST --coordinator-identity "
        f"{identity}"
    )
    steps = [
        f"start coordinator {node_id} on this host:  cloudless coordinator run",
        *([login] if tls else []),
        "to add the other coordinators again, run `cloudless cluster join NAME` for each of them.\n     The command "
        "prints instructions for starting a new coordinator with an empty data directory.",
        "agents reconnect automatically if this coordinator is listed in CLOUDLESS_COORDINATOR_ADDR. Running tasks "
        "are not interrupted.",
    ]
    for number, step in enumerate(steps, 1):
        click.echo(f"  {number}. {step}")
    if not target.resumes_dns:
        show_dns_pause()


@snapshot.command("prune", cls=Command)
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@cluster_wide
@no_names
def prune(dry_run: bool) -> None:
    """Delete old state backups according to the retention settings of the backup schedule.

    If the target is a local directory, backups are pruned on every coordinator.
    """
    from cloudless.cli.output.formats import show_result
    from cloudless.client.operations.backups.state import prune_all_backups

    options = current()
    deleted, errors = prune_all_backups(options, dry_run)
    action = "would be deleted" if dry_run else "deleted"
    lines = [f"{name}: {action} ({location})" for location, names in deleted.items() for name in names]
    backups = [{"name": name, "location": location} for location, names in deleted.items() for name in names]
    show_result(options, lines or "nothing to delete", {"deleted": backups, "dryRun": dry_run})
    for address, reason in errors.items():
        click.echo(f"{address} did not respond: {reason}", err=True)


@snapshot.command("schedule", cls=Command)
@click.option("--every", type=Duration(), metavar="DURATION", help="Backup interval, such as 30m, 1h or 1d.")
@click.option(
    "--target",
    metavar="PLACE",
    help="Where to store backups: a directory, s3://bucket/prefix, or `local` for the coordinators' disks.",
)
@click.option("--keep-last", type=click.IntRange(0), metavar="N")
@click.option("--keep-daily", type=click.IntRange(0), metavar="N")
@click.option("--keep-weekly", type=click.IntRange(0), metavar="N")
@click.option("--verify/--no-verify", default=None, help="Test each backup by restoring it. Default: yes.")
@click.option("--on/--off", "enabled", default=None, help="Enable scheduled backups. Default: on.")
@ignores_namespace("a backup contains all namespaces.")
@no_names
def schedule(
    every: int | None,
    target: str | None,
    keep_last: int | None,
    keep_daily: int | None,
    keep_weekly: int | None,
    verify: bool | None,
    enabled: bool | None,
) -> None:
    """Show or change the schedule of the state backups. The output includes the result of the last backup."""
    from cloudless.cli.output.backup_schedule import describe_schedule
    from cloudless.cli.output.formats import show_fields, show_plain
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.backups.state import change_schedule, get_schedule

    changes: dict[str, Any] = {
        "interval_s": every,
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
        response = get_schedule(client, read=options.read())
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response))
    show_fields(options, describe_schedule(response))
