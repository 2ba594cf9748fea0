"""Define the output for volume backups and their targets, repositories and policies."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from textwrap import shorten
from typing import Any

from cloudless.cli.options.durations import format_age, format_duration
from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.serialization import to_plain
from cloudless.client.operations.backups.volumes.backup_rows import BackupRow, build_row
from cloudless.client.progress import warn
from cloudless.core.backups.retention import count_kept_hours
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.text.backup_labels import SHORT_ID_LENGTH, format_backup_time
from cloudless.core.text.folder_names import describe_volume_name, replace_folder_names
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.quantities import format_size
from cloudless.core.text.schedules import describe_cron
from cloudless.rpc.v1 import volume_backup_pb2 as pb
from cloudless.rpc.v1.objects_pb2 import BackupOperation, BackupPolicy, BackupRepository, VolumeSnapshot
from cloudless.rpc.v1.volume_restore_pb2 import BackedUpFile

COMMAND_LENGTH_MAX = 60
READ_ONLY_VERIFICATION = "all data was read, but no node had space for a test restore, so no check ran"
_READ_STATE = "VERIFIED (read)"
DATA_LEGEND = {
    "replaced": "the volume got a new data directory after this backup, for example in a restore or a recovery. "
    "You can still restore the backup with --id.",
    "deleted": "the volume was deleted. `cloudless backup restore VOLUME` creates it again.",
    "lost": "the storage of this backup is no longer part of the cluster, so you cannot restore it.",
}


def warn_about_errors(response: pb.ListVolumeBackupsResponse) -> None:
    for info in response.repositories:
        repository = info.repository
        subject = f"volume {qualified(repository.namespace, repository.volume)} in target {repository.target}"
        if _is_damaged(repository):
            warn(f"the backups of {subject} are damaged: {repository.damage}")
        verified = [snapshot for snapshot in repository.snapshots if snapshot.verified_at_ms]
        if verified and _is_verification_limited(verified[-1]):
            warn(f"the last verification of {subject} was limited: {READ_ONLY_VERIFICATION}")
        if error := _get_wal_error(info):
            warn(f"the write-ahead log of {subject} is not being archived: {error}")
        for noun, operation in _get_operations(info).items():
            is_superseded = noun == "backup" and _has_newer_target(info, response)
            if operation.error and not is_superseded:
                warn(f"the last {noun} of {subject} {_describe_failure(operation)}: {operation.error}")
    for warning in sorted({info.target_warning for info in response.repositories} - {""}):
        warn(warning)


def _has_newer_target(info: pb.BackupRepositoryInfo, response: pb.ListVolumeBackupsResponse) -> bool:
    """Return whether the repository is disabled because its volume is now backed up to another target."""
    active = (other.repository for other in response.repositories if other.state == "ACTIVE")
    volume = (info.repository.namespace, info.repository.volume)
    return info.state == "DISABLED" and any((other.namespace, other.volume) == volume for other in active)


def _format_repository_state(response: pb.ListVolumeBackupsResponse, info: pb.BackupRepositoryInfo) -> str:
    return "OLD-TARGET" if _has_newer_target(info, response) else info.state


def _format_volume(repository: BackupRepository) -> str:
    return describe_volume_name(qualified(repository.namespace, repository.volume))


def _is_verification_limited(snapshot: VolumeSnapshot) -> bool:
    """Default backups are always verified by reading."""
    return snapshot.verified_by_reading and not snapshot.is_default


def _describe_failure(operation: BackupOperation) -> str:
    return "was skipped" if ReasonCode.BACKUP_SKIPPED.matches(operation.reason_code) else "failed"


def describe_schedules(response: pb.ListVolumeBackupsResponse) -> Iterator[str]:
    """Explain what the table of repositories cannot show."""
    for volume in response.pending_volumes:
        name = describe_volume_name(qualified(volume.namespace, volume.name))
        condition = "its services have stopped, or have been ready for a minute"
        yield f"The first backup of {name} goes to {volume.target} once {condition}."
    for info in response.repositories:
        if info.schedule_reason:
            yield f"{_format_volume(info.repository)} is not backed up every hour, because {info.schedule_reason}."
    expiries_ms: dict[str, list[int]] = {}
    for info in response.repositories:
        if expires_at_ms := info.repository.expires_at_ms:
            expiries_ms.setdefault(_format_repository_state(response, info), []).append(expires_at_ms)
    for state, times_ms in expiries_ms.items():
        yield f"The {state} backups start to expire at {format_backup_time(min(times_ms))}."


def describe_periods(response: pb.ListVolumeBackupsResponse) -> list[str]:
    restorable = [_format_period(info, period) for info in response.repositories for period in info.restorable_periods]
    withdrawn = [_format_period(info, period) for info in response.repositories for period in info.withdrawn_periods]
    receivers = [
        f"Node {stream.node_id} receives the log of {_format_volume(info.repository)}."
        for info in response.repositories
        for stream in info.repository.wal.streams
        if not stream.end_reason and not info.repository.wal.receive_error
    ]
    lines = []
    if restorable:
        lines += ["", "`backup restore --at` can restore any second in these periods:", *sorted(restorable)]
    if withdrawn:
        lines += [
            "",
            "A replay has failed in these periods, so `backup restore --at` may fail too:",
            *sorted(withdrawn),
        ]
    return [*lines, *sorted(receivers)] if lines else []


def _format_period(info: pb.BackupRepositoryInfo, period: pb.RestorablePeriod) -> str:
    name = _format_volume(info.repository)
    return f"  {name}  {format_backup_time(period.from_ms)} to {format_backup_time(period.until_ms)}"


def _get_wal_error(info: pb.BackupRepositoryInfo) -> str:
    wal = info.repository.wal
    return (wal.obstacle or wal.upload_error or wal.receive_error) if info.state == "ACTIVE" else ""


def format_scope(namespace: str, volume: str) -> str:
    """Return the name of a policy, in which `*` means all volumes."""
    return qualified(namespace, volume) if volume else f"{namespace}/*" if namespace else "*"


def describe_enabled(response: pb.EnableVolumeBackupsResponse) -> list[str]:
    policy = response.policy
    scope = f"all current and future volumes in {f'project {policy.namespace}' if policy.namespace else 'the cluster'}"
    subject = f"volume {qualified(policy.namespace, policy.volume)}" if policy.volume else scope
    lines = [f"Backups are enabled for {subject}."]
    lines += [f"Schedule:  {_format_schedule(policy)}", f"Retention: {_format_retention(policy)}"]
    lines += _describe_download(response.volumes)
    if response.volumes:
        lines.append("Covered:")
        lines += [line for volume in response.volumes for line in _describe_covered(volume)]
    if response.uncovered:
        lines.append("Not covered:")
        lines += [f"  {data.subject} in project {data.namespace}: {data.reason}" for data in response.uncovered]
    return [replace_folder_names(line) for line in lines]


def describe_test_restore(volume: pb.CoveredVolume, verified: VolumeSnapshot | None) -> str:
    name = describe_volume_name(qualified(volume.namespace, volume.name))
    if verified is None:
        return f"The dump of {name} has not been tested yet. `cloudless backup status` shows the result."
    if verified.verified_by_reading:
        return f"The dump of {name} is stored, but has not been restored: {READ_ONLY_VERIFICATION}."
    return f"The dump of {name} was restored and checked on node {verified.verified_on}."


def _describe_covered(volume: pb.CoveredVolume) -> list[str]:
    line = f"  {qualified(volume.namespace, volume.name)} (to {volume.target})"
    size = format_size(volume.size_bytes) if volume.HasField("size_bytes") else "unknown size"
    interval = f"every {format_duration(volume.verify_interval_s)}" if volume.verify_interval_s else "after each backup"
    return [f"{line}: method {volume.method}, {size}, verified {interval}", *(f"    {note}" for note in volume.notes)]


def _describe_download(volumes: Sequence[pb.CoveredVolume]) -> list[str]:
    external = [volume for volume in volumes if volume.method and not volume.target.startswith("node:")]
    known = [volume.monthly_download_bytes for volume in external if volume.HasField("size_bytes")]
    if not known:
        return ["Download:  unknown, because no volume could be measured"] if external else []
    unknown = ", plus the volumes of unknown size" if len(known) < len(external) else ""
    return [
        f"Download:  about {format_size(sum(known))} per month for verifications and checks{unknown}",
        "           Compression and a longer --verify-every reduce this estimate, and changing data increases it.",
    ]


def _format_verify_interval(policy: BackupPolicy) -> str:
    return "as target" if policy.uses_target_verify_interval else format_duration(policy.verify_interval_s)


def _format_schedule(policy: BackupPolicy) -> str:
    schedule = f"{policy.schedule} ({policy.time_zone or 'UTC'})"
    return f"hourly if backups are quick, otherwise {schedule}" if policy.hourly else schedule


def _format_volume_schedule(info: pb.BackupRepositoryInfo) -> str:
    return describe_cron(info.schedule, info.time_zone) if info.schedule else "-"


def _format_retention(policy: BackupPolicy) -> str:
    periods = f"{policy.keep_daily} daily, {policy.keep_weekly} weekly, {policy.keep_monthly} monthly"
    hours = count_kept_hours(policy.keep_daily) if policy.hourly else 0
    return f"{policy.keep_last} newest, {hours} hourly, {periods}" if hours else f"{policy.keep_last} newest, {periods}"


def _format_method(policy: BackupPolicy) -> str:
    return "dump" if policy.dump_command else policy.method or "auto"


def _format_command(args: Sequence[str]) -> str:
    return shorten(" ".join(args), COMMAND_LENGTH_MAX, placeholder="…") or "-"


def _get_operations(info: pb.BackupRepositoryInfo) -> dict[str, BackupOperation]:
    """Replaced or deleted data is never backed up again, so the result of its last attempt is omitted."""
    operations = {"verification": info.repository.verification, "pruning": info.repository.pruning}
    return operations if info.state in ("REPLACED", "DELETED") else {"backup": info.repository.backup, **operations}


def _is_damaged(repository: BackupRepository) -> bool:
    """The record keeps the description of its last damage even after a repair."""
    is_verified = any(snapshot.verified_at_ms > repository.damaged_at_ms for snapshot in repository.snapshots)
    return bool(repository.damage) and (not is_verified or any(snapshot.damage for snapshot in repository.snapshots))


def _format_status(response: pb.ListVolumeBackupsResponse, info: pb.BackupRepositoryInfo) -> str:
    if info.state == "LOST":
        return "storage lost"
    activity = _format_activity(info)
    if info.state == "ACTIVE":
        return activity or ("ok" if info.repository.snapshots else "no backup yet")
    state = _format_repository_state(response, info)
    return f"{state}, {activity}" if activity else state


def _format_activity(info: pb.BackupRepositoryInfo) -> str:
    repository, operations = info.repository, _get_operations(info).items()
    for noun, operation in operations:
        if operation.phase:
            percent = f" {100 * operation.done_bytes // operation.total_bytes}%" if operation.total_bytes else ""
            activity = noun if noun == operation.phase else f"{noun}: {operation.phase}"
            return f"{activity}{percent}{' (last attempt failed)' if operation.error else ''}"
    notes = [f"{noun} {_describe_failure(operation)}" for noun, operation in operations if operation.error]
    notes += ["log not archived"] if _get_wal_error(info) else []
    notes += ["damaged"] if _is_damaged(repository) else []
    notes += ["may lack writes"] if repository.snapshots and repository.snapshots[-1].warning else []
    notes += [f"{noun} queued" for noun, operation in operations if operation.requested > operation.completed]
    notes += (
        ["suspended"] if info.state == "ACTIVE" and repository.freeze_timeouts and not info.next_backup_at_ms else []
    )
    return ", ".join(notes)


def _get_current_ms(snapshot: VolumeSnapshot) -> int:
    return max(snapshot.captured_at_ms, snapshot.unchanged_until_ms)


def _format_newest(info: pb.BackupRepositoryInfo, get_time_ms: Callable[[VolumeSnapshot], int], *states: str) -> str:
    selected = (snapshot for snapshot in info.repository.snapshots if build_row(info, snapshot).state in states)
    return format_age(max(map(get_time_ms, selected), default=0), now_ms())


def _format_next(info: pb.BackupRepositoryInfo) -> str:
    if not info.next_backup_at_ms:
        return "-"
    return format_backup_time(info.next_backup_at_ms) if info.next_backup_at_ms > now_ms() else "due"


def _format_expiry(info: pb.BackupRepositoryInfo) -> str:
    return format_backup_time(info.repository.expires_at_ms) if info.repository.expires_at_ms else "-"


def _format_state(row: BackupRow) -> str:
    if row.snapshot.warning:
        return f"{row.state} (may lack writes)"
    return _READ_STATE if row.state == "VERIFIED" and row.snapshot.verified_by_reading else row.state


def describe_legend(rows: Sequence[BackupRow]) -> Iterator[str]:
    if _READ_STATE in map(_format_state, rows):
        yield f"{_READ_STATE}: all data was read, but there was no test restore."
    for value in sorted({row.data for row in rows} & DATA_LEGEND.keys()):
        yield f"DATA {value}: {DATA_LEGEND[value]}"


def _to_document(row: BackupRow) -> dict[str, Any]:
    return {
        "namespace": row.repository.namespace,
        "volume": row.repository.volume,
        "target": row.repository.target,
        "repositoryId": row.repository.id,
        "state": row.state,
        "data": row.data,
        "targetWarning": row.target_warning,
        **to_plain(row.snapshot),
    }


BACKUPS: Listing[BackupRow] = Listing(
    kind="backup",
    name=lambda row: row.snapshot.id[:SHORT_ID_LENGTH],
    plain=_to_document,
    columns=[
        Column("VOLUME", lambda row: _format_volume(row.repository)),
        Column("ID", lambda row: row.snapshot.id[:SHORT_ID_LENGTH]),
        Column("TIME", lambda row: format_backup_time(row.snapshot.captured_at_ms)),
        Column("SIZE", lambda row: format_size(row.snapshot.size_bytes), secondary=True),
        Column("STATE", _format_state),
        Column("METHOD", lambda row: row.snapshot.method, wide=True),
        Column("FROZEN", lambda row: f"{row.snapshot.freeze_s:.2f}s" if row.snapshot.freeze_s else "-", wide=True),
        Column("TARGET", lambda row: row.repository.target, secondary=True),
        Column("DATA", lambda row: row.data, optional=True, default="current"),
        Column("FILES", lambda row: str(row.snapshot.file_count), wide=True),
        Column("ADDED", lambda row: format_size(row.snapshot.added_bytes), wide=True),
        Column("VERIFIED-ON", lambda row: row.snapshot.verified_on or "-", wide=True),
        Column("REPOSITORY", lambda row: row.repository.id, wide=True),
    ],
)


def build_repository_listing(response: pb.ListVolumeBackupsResponse) -> Listing[pb.BackupRepositoryInfo]:
    return Listing(
        kind="backup-repository",
        name=lambda info: info.repository.id,
        plain=to_plain,
        columns=[
            Column("VOLUME", lambda info: _format_volume(info.repository)),
            Column("TARGET", lambda info: info.repository.target),
            Column("BACKUPS", lambda info: str(len(info.repository.snapshots)), wide=True),
            Column(
                "LAST", lambda info: _format_newest(info, _get_current_ms, "VERIFIED", "UNVERIFIED", "CHECK_FAILED")
            ),
            Column("SCHEDULE", _format_volume_schedule, optional=True, secondary=True),
            Column(
                "VERIFIED", lambda info: _format_newest(info, attrgetter("verified_at_ms"), "VERIFIED"), secondary=True
            ),
            Column("NEXT", _format_next, wide=True),
            Column("EXPIRES", _format_expiry, wide=True, optional=True),
            Column("STATUS", partial(_format_status, response)),
            Column("PATH", lambda info: info.path, wide=True),
        ],
    )


POLICIES: Listing[BackupPolicy] = Listing(
    kind="backup-policy",
    name=lambda policy: format_scope(policy.namespace, policy.volume),
    plain=to_plain,
    columns=[
        Column("POLICY", lambda policy: describe_volume_name(format_scope(policy.namespace, policy.volume))),
        Column("ENABLED", lambda policy: "by default" if policy.is_default else "yes" if policy.enabled else "no"),
        Column("SCHEDULE", _format_schedule, wide=True),
        Column("METHOD", _format_method, optional=True, default="auto"),
        Column("RETENTION", _format_retention),
        Column("VERIFY-EVERY", _format_verify_interval, wide=True),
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
        Column(
            "PAUSED-UNTIL", lambda target: format_backup_time(target.paused_until_ms) if target.paused_until_ms else "-"
        ),
        Column("ENDPOINT", lambda target: target.s3_endpoint or "-", wide=True),
    ],
)


BACKUP_FILES: Listing[BackedUpFile] = Listing(
    kind="file",
    name=lambda file: file.path,
    columns=(
        Column("TYPE", lambda file: file.type),
        Column("SIZE", lambda file: format_size(file.size_bytes) if file.type == "file" else "-"),
        Column("MODIFIED", lambda file: format_backup_time(file.modified_at_ms)),
        Column("PATH", lambda file: f"{file.path} -> {file.link_target}" if file.link_target else file.path),
    ),
    plain=to_plain,
)
