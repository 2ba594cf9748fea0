"""Determine what a recovery from each backup target would restore if all hosts were lost now."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from cloudless.core.backups.recovery import state_backups
from cloudless.core.backups.recovery.volume_sources import (
    build_recovery_source,
    list_fallback_repositories,
    select_backup,
)
from cloudless.core.backups.restores.backup_selection import Backup, explain_skipped
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.commands import get_command_workload
from cloudless.core.backups.volumes.presets import is_dump
from cloudless.core.backups.volumes.target_pauses import describe_pause
from cloudless.core.backups.wal.streams import get_archive
from cloudless.core.model import BackupRepository, BackupTargetRecord, StateBackupStatus, VolumeRecord
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import Conflict, Denied

YES, PARTLY, UNKNOWN, NO = "YES", "PARTLY", "UNKNOWN", "NO"
_NODE_STORAGE_NOTE = (
    "these backups restore volumes, but are lost together with the cluster; run `cloudless backup target add` to store "
    "the cluster state and the backups elsewhere"
)


@dataclass(slots=True, kw_only=True)
class TargetRecovery:
    """`volume_backup.proto` describes the fields."""

    target: str
    recoverable: str = NO
    recovery_point_ms: int = 0
    state_saved_at_ms: int = 0
    missing_artifact_count: int = 0
    volume_count: int = 0
    recoverable_volume_count: int = 0
    notes: list[str] = field(default_factory=list)


def assess_targets(
    view: View, namespace: str = "", name: str = "", may_see: Callable[[str], bool] = lambda _: True
) -> list[TargetRecovery]:
    """Consider only the selected, visible volumes. The result names no object of another namespace."""
    selected = [
        volume
        for volume in catalog.list_volumes_with_data(view)
        if namespace in ("", volume.namespace) and name in ("", volume.name) and may_see(volume.namespace)
    ]
    opted_out = [volume for volume in selected if catalog.is_opted_out(view, volume.namespace, volume.name)]
    volumes = [volume for volume in selected if volume not in opted_out]
    repositories = [entry for entry in catalog.list_repositories(view, namespace, name) if may_see(entry.namespace)]
    storage_nodes = sorted({record.target for record in repositories if catalog.find_storage_node(record)})
    results = [_assess_target(view, target, volumes) for target in catalog.list_targets(view)] or [
        TargetRecovery(target=node, volume_count=len(volumes), notes=[_NODE_STORAGE_NOTE]) for node in storage_nodes
    ]
    if names := ", ".join(qualified(volume.namespace, volume.name) for volume in opted_out):
        for result in results:
            result.notes.append(f"these volumes are opted out of backups and are not counted: {names}")
    return results


def explain_incomplete(status: StateBackupStatus, repository: BackupRepository) -> str:
    """Return what a recovery would lack apart from the repository's backups. The text can name any namespace."""
    if error := status.error or status.artifact_error:
        return error
    if status.missing_artifacts:
        return state_backups.describe_missing_artifacts(status)
    if repository.snapshots and status.attempted_at_ms and not _is_in_state(repository, status):
        name = qualified(repository.namespace, repository.volume)
        return f"the stored cluster state does not include the backups of volume {name} yet"
    return ""


def _assess_target(view: View, target: BackupTargetRecord, volumes: Sequence[VolumeRecord]) -> TargetRecovery:
    status = state_backups.get_status(view, target)
    saved_at_ms = state_backups.get_saved_at_ms(status)
    result = TargetRecovery(
        target=target.name,
        state_saved_at_ms=saved_at_ms,
        missing_artifact_count=len(status.missing_artifacts),
        volume_count=len(volumes),
    )
    if doubt := _find_doubt(view, status):
        result.notes.append(doubt)
    if target.paused_until_ms:
        result.notes.append(f"the target {describe_pause(target)}")
    if not saved_at_ms:
        if catalog.is_paused(view):  # A recovery discards the records of earlier uploads.
            result.recoverable = UNKNOWN
        else:
            result.notes.append("this cluster has no record of a cluster state in the target")
        return result
    if status.missing_artifacts:
        result.notes.append(state_backups.describe_missing_artifacts(status))
    result.recovery_point_ms = saved_at_ms
    for volume in volumes:
        _add_volume(result, view, status, volume)
    is_complete = not status.missing_artifacts and result.recoverable_volume_count == len(volumes)
    result.recoverable = UNKNOWN if doubt else YES if is_complete else PARTLY
    if (key := catalog.find_recovery_key(view)) is not None and not key.confirmed:
        result.recoverable, result.recovery_point_ms = NO, 0
        result.notes.append("the recovery key has not been saved; an admin must run `cloudless backup key`")
    return result


def _find_doubt(view: View, status: StateBackupStatus) -> str:
    if catalog.is_paused(view):
        return "backups are paused until you run `cloudless cluster resume`"
    if status.snapshot_id in status.damaged_ids:
        return "the newest cluster state is damaged, so a recovery would need an earlier one"
    if status.error:
        return "the last upload of the cluster state failed; `cloudless status` shows the reason"
    if state_backups.has_outdated_volumes(view, status):
        return "the stored cluster state does not include the latest changes to volumes yet"
    if status.maintenance_error:  # Damage that cannot be repaired or recorded is reported only here.
        return "the last check of the cluster state and images failed; `cloudless status` shows the reason"
    return ""


def _add_volume(result: TargetRecovery, view: View, status: StateBackupStatus, volume: VolumeRecord) -> None:
    subject = f"volume {qualified(volume.namespace, volume.name)}"
    try:
        backup = _select_surviving_backup(view, status, volume)
        if is_dump(backup.snapshot.method):  # a dump is loaded with the image of its workload
            get_command_workload(view, catalog.resolve_policy(view, volume.namespace, backup.repository.volume))
    except (Conflict, Denied) as error:
        result.notes.append(f"{subject} {_describe_fallback(view, volume) or 'would not be restored'}: {error.message}")
        return
    data_ms = max(build_recovery_source(volume, backup).captured_at_ms, backup.snapshot.current_at_ms)
    result.recovery_point_ms = min(result.recovery_point_ms, data_ms)
    if (
        reason := explain_skipped(view, backup)
        or _find_repository_fault(backup)
        or _find_other_target_fault(view, backup, status)
    ):
        result.notes.append(f"the backup of {subject} may be unusable, because {reason}")
    else:
        result.recoverable_volume_count += 1
    if backup.repository.target != result.target:
        result.notes.append(f"{subject} would be restored from target {backup.repository.target}")


def _find_other_target_fault(view: View, backup: Backup, status: StateBackupStatus) -> str:
    name = backup.repository.target
    is_failing = name != status.target and state_backups.get_status(view, catalog.get_target(view, name)).error
    return f"the last upload to target {name} failed" if is_failing else ""


def _find_repository_fault(backup: Backup) -> str:
    """Return a fault that may affect a backup, although the backup is not marked as damaged."""
    repository, snapshot = backup
    if repository.needs_repair and snapshot.verified_at_ms <= repository.damaged_at_ms:
        return "its repository appears to be damaged"
    seen_at_ms = max(snapshot.captured_at_ms, snapshot.verified_at_ms)
    for operation in (repository.backup, repository.verification, repository.pruning):
        is_missing = ReasonCode.TARGET_DATA_MISSING.matches(operation.reason_code)
        if is_missing and operation.finished_at_ms >= seen_at_ms:
            return "its repository was not found in the target"
    archive = get_archive(repository)
    if ReasonCode.TARGET_DATA_MISSING.matches(archive.upload_reason_code):
        return "its archived log was not found in the target"
    return ""


def _describe_fallback(view: View, volume: VolumeRecord) -> str:
    other, repositories = volume.other_version, list_fallback_repositories(view, volume)
    external = (repository for repository in repositories if not catalog.find_storage_node(repository))
    if other is None or not any(catalog.list_restorable(view, repository) for repository in external):
        return ""
    return f"would return to PostgreSQL {other.major} and lose the writes since its upgrade"


def _select_surviving_backup(view: View, status: StateBackupStatus, volume: VolumeRecord) -> Backup:
    """Select the backup as a recovery does. Raises Conflict."""
    repositories = catalog.list_repositories(view, volume.namespace, volume.name)
    on_nodes = {record.id for record in repositories if catalog.find_storage_node(record)}
    unavailable = on_nodes | {record.id for record in repositories if not _is_in_state(record, status)}
    try:
        backup = select_backup(view, volume, unavailable)
    except Conflict:
        backup = select_backup(view, volume)
    if backup.repository.id in on_nodes:
        raise Conflict("its backups are stored on a node of this cluster")
    if backup.repository.id in unavailable:
        raise Conflict("the stored cluster state does not include its backups yet")
    if backup.repository.volume_id != volume.id:
        # The volume has the time of the restore request, and its own repository is created after the restore.
        own_ms = (record.created_at_ms for record in repositories if record.volume_id == volume.id)
        if min(own_ms, default=volume.created_at_ms) > state_backups.get_saved_at_ms(status):
            raise Conflict("the stored cluster state does not include its last restore yet")
    return backup


def _is_in_state(repository: BackupRepository, status: StateBackupStatus) -> bool:
    return repository.created_at_ms <= state_backups.get_saved_at_ms(status)
