"""Define the output for volume backups and their targets, repositories and policies."""

from __future__ import annotations

from collections.abc import Sequence
from textwrap import shorten
from typing import Any, NamedTuple

from cloudless.cli.options.durations import format_age, format_duration
from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.serialization import to_plain
from cloudless.client.progress import warn
from cloudless.core.text.backup_labels import SHORT_ID_LENGTH, format_backup_time
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.quantities import format_size
from cloudless.rpc.v1 import volume_backup_pb2 as pb
from cloudless.rpc.v1.objects_pb2 import BackupOperation, BackupPolicy, BackupRepository, VolumeSnapshot

COMMAND_LENGTH_MAX = 60
_DATA_LABELS = {"ACTIVE": "current", "DISABLED": "current"}


class BackupRow(NamedTuple):
    """One backup. `data` states whether it belongs to the volume's current data, or to replaced or deleted data."""

    repository: BackupRepository
    snapshot: VolumeSnapshot
    data: str = "current"


def list_backup_rows(response: pb.ListVolumeBackupsResponse) -> list[BackupRow]:
    rows = (
        BackupRow(info.repository, snapshot, _DATA_LABELS.get(info.state, info.state.lower()))
        for info in response.repositories
        for snapshot in info.repository.snapshots
    )
    return sorted(rows, key=lambda row: (row.repository.namespace, row.repository.volume, row.snapshot.captured_at_ms))


def warn_about_errors(response: pb.ListVolumeBackupsResponse) -> None:
    for repository in (info.repository for info in response.repositories):
        subject = f"volume {qualified(repository.namespace, repository.volume)} in target {repository.target}"
        if repository.damage:
            warn(f"the backups of {subject} are damaged: {repository.damage}")
        for noun, operation in _get_operations(repository).items():
            if operation.error:
                warn(f"the last {noun} of {subject} failed: {operation.error}")


def format_scope(namespace: str, volume: str) -> str:
    """Return the name of a policy, in which `*` means all volumes."""
    return qualified(namespace, volume) if volume else f"{namespace}/*" if namespace else "*"


def describe_enabled(response: pb.EnableVolumeBackupsResponse) -> list[str]:
    policy = response.policy
    scope = (
        f"all current and future volumes in {f'namespace {policy.namespace}' if policy.namespace else 'the cluster'}"
    )
    subject = f"volume {qualified(policy.namespace, policy.volume)}" if policy.volume else scope
    lines = [f"Backups are enabled for {subject}."]
    lines += [f"Schedule:  {_format_schedule(policy)}", f"Retention: {_format_retention(policy)}"]
    if response.volumes:
        lines.append("Covered:")
        lines += [f"  {qualified(volume.namespace, volume.name)} (to {volume.target})" for volume in response.volumes]
    if response.uncovered:
        lines.append("Not covered:")
        lines += [f"  {data.subject} in namespace {data.namespace}: {data.reason}" for data in response.uncovered]
    return lines


def _format_schedule(policy: BackupPolicy) -> str:
    return f"{policy.schedule} ({policy.time_zone or 'UTC'})"


def _format_retention(policy: BackupPolicy) -> str:
    periods = f"{policy.keep_daily} daily, {policy.keep_weekly} weekly, {policy.keep_monthly} monthly"
    return f"{policy.keep_last} newest, {periods}"


def _format_command(args: Sequence[str]) -> str:
    return shorten(" ".join(args), COMMAND_LENGTH_MAX, placeholder="…") or "-"


def _get_operations(repository: BackupRepository) -> dict[str, BackupOperation]:
    return {"backup": repository.backup, "verification": repository.verification, "pruning": repository.pruning}


def _format_activity(repository: BackupRepository) -> str:
    operations = _get_operations(repository).items()
    for noun, operation in operations:
        if operation.phase:
            percent = f" {100 * operation.done_bytes // operation.total_bytes}%" if operation.total_bytes else ""
            return f"{noun}: {operation.phase}{percent}"
    notes = [f"{noun} failed" for noun, operation in operations if operation.error]
    notes += ["damaged"] if repository.damage else []
    notes += [f"{noun} queued" for noun, operation in operations if operation.requested > operation.completed]
    return ", ".join(notes) or ("ok" if repository.snapshots else "no backup yet")


def _format_newest(repository: BackupRepository, time_field: str) -> str:
    usable = (snapshot for snapshot in repository.snapshots if not snapshot.damage and not snapshot.deleting)
    return format_age(max((getattr(snapshot, time_field) for snapshot in usable), default=0), now_ms())


def _get_state(row: BackupRow) -> str:
    if row.snapshot.deleting or row.repository.deleting:
        return "DELETING"
    if row.data == "lost":
        return "LOST"
    if row.snapshot.damage:
        return "DAMAGED"
    if row.snapshot.check_failed:
        return "CHECK_FAILED"
    return "VERIFIED" if row.snapshot.verified_at_ms else "UNVERIFIED"


def _to_document(row: BackupRow) -> dict[str, Any]:
    return {
        "namespace": row.repository.namespace,
        "volume": row.repository.volume,
        "target": row.repository.target,
        "repositoryId": row.repository.id,
        "state": _get_state(row),
        "data": row.data,
        **to_plain(row.snapshot),
    }


BACKUPS: Listing[BackupRow] = Listing(
    kind="backup",
    name=lambda row: row.snapshot.id[:SHORT_ID_LENGTH],
    plain=_to_document,
    columns=[
        Column("VOLUME", lambda row: qualified(row.repository.namespace, row.repository.volume)),
        Column("ID", lambda row: row.snapshot.id[:SHORT_ID_LENGTH]),
        Column("TIME", lambda row: format_backup_time(row.snapshot.captured_at_ms)),
        Column("SIZE", lambda row: format_size(row.snapshot.size_bytes)),
        Column("STATE", _get_state),
        Column("METHOD", lambda row: row.snapshot.method),
        Column("FROZEN", lambda row: f"{row.snapshot.freeze_s:.2f}s" if row.snapshot.freeze_s else "-"),
        Column("TARGET", lambda row: row.repository.target),
        Column("DATA", lambda row: row.data),
        Column("FILES", lambda row: str(row.snapshot.file_count), wide=True),
        Column("ADDED", lambda row: format_size(row.snapshot.added_bytes), wide=True),
        Column("VERIFIED-ON", lambda row: row.snapshot.verified_on or "-", wide=True),
        Column("REPOSITORY", lambda row: row.repository.id, wide=True),
    ],
)

REPOSITORIES: Listing[pb.BackupRepositoryInfo] = Listing(
    kind="backup-repository",
    name=lambda info: info.repository.id,
    plain=to_plain,
    columns=[
        Column("VOLUME", lambda info: qualified(info.repository.namespace, info.repository.volume)),
        Column("TARGET", lambda info: info.repository.target),
        Column("STATE", lambda info: info.state),
        Column("BACKUPS", lambda info: str(len(info.repository.snapshots))),
        Column("LAST", lambda info: _format_newest(info.repository, "captured_at_ms")),
        Column("VERIFIED", lambda info: _format_newest(info.repository, "verified_at_ms")),
        Column("NEXT", lambda info: format_backup_time(info.next_backup_at_ms) if info.next_backup_at_ms else "-"),
        Column("STATUS", lambda info: _format_activity(info.repository)),
        Column("PATH", lambda info: info.path, wide=True),
    ],
)

POLICIES: Listing[BackupPolicy] = Listing(
    kind="backup-policy",
    name=lambda policy: format_scope(policy.namespace, policy.volume),
    plain=to_plain,
    columns=[
        Column("POLICY", lambda policy: format_scope(policy.namespace, policy.volume)),
        Column("ENABLED", lambda policy: "yes" if policy.enabled else "no"),
        Column("SCHEDULE", _format_schedule),
        Column("RETENTION", _format_retention),
        Column("VERIFY-EVERY", lambda policy: format_duration(policy.verify_interval_s), wide=True),
        Column("FREEZE-TIMEOUT", lambda policy: format_duration(policy.freeze_timeout_s), wide=True),
        Column("DUMP", lambda policy: _format_command(policy.dump_command), wide=True),
        Column("RESTORE", lambda policy: _format_command(policy.restore_command), wide=True),
        Column("CHECK", lambda policy: _format_command(policy.check_command), wide=True),
    ],
)

TARGETS: Listing[pb.BackupTargetInfo] = Listing(
    kind="backup-target",
    name=lambda target: target.name,
    plain=to_plain,
    columns=[
        Column("NAME", lambda target: target.name),
        Column("URL", lambda target: target.url),
        Column("DEFAULT", lambda target: "yes" if target.is_default else "no"),
        Column("APPEND-ONLY", lambda target: "yes" if target.append_only else "no"),
        Column("PRUNED", lambda target: "yes" if target.prunes else "no"),
        Column("REPOSITORIES", lambda target: str(target.repository_count)),
        Column("AGE", lambda target: format_age(target.created_at_ms, now_ms())),
        Column("ENDPOINT", lambda target: target.s3_endpoint or "-", wide=True),
    ],
)
