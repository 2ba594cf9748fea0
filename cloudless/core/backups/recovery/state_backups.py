"""Decide when the cluster state is stored in a target, which artifacts go with it, and how long it is kept."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from cloudless.core import feature_gates
from cloudless.core.artifacts.artifact_catalog import StoredArtifact, list_artifacts
from cloudless.core.artifacts.references import find_uses, map_uses
from cloudless.core.backoff import compute_backoff
from cloudless.core.backups.recovery.project_changes import has_due_project, list_deferred_namespaces
from cloudless.core.backups.state.file_names import BackupName
from cloudless.core.backups.state.retention import RetentionPolicy, plan_prune
from cloudless.core.backups.volumes.catalog import (
    find_recovery_key,
    list_repositories,
    list_targets,
    list_volumes_with_data,
)
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.model import (
    ArtifactVersion,
    BackupRepository,
    BackupTargetRecord,
    ClusterRecord,
    SkippedPeriod,
    StateBackupStatus,
)
from cloudless.core.state.cluster_view import View, find_record
from cloudless.core.state.preview_catalog import is_production
from cloudless.core.versions import has_reached

INTERVAL_MS = 3_600_000
UPLOAD_LEASE_MS = 45_000
"""How long a coordinator that uploads artifacts keeps a new leader from starting the same upload."""
RETRY_DELAY_MS = 30_000
MAINTENANCE_INTERVAL_MS = 7 * 86_400_000
RETENTION = RetentionPolicy(last=12, daily=7, weekly=4)


@dataclass(frozen=True, slots=True)
class RetainedVersion:
    """An artifact version that the cluster keeps. It is `live` if a workload cannot run without it."""

    artifact: StoredArtifact
    version: ArtifactVersion
    live: bool

    @property
    def key(self) -> str:
        return f"{self.artifact.record.namespace}/{self.version.digest}"


def list_retained_versions(view: View) -> dict[str, list[RetainedVersion]]:
    """Return the newest and the referenced versions of all artifacts outside previews, by namespace."""
    all_uses = map_uses(view)
    retained: dict[str, list[RetainedVersion]] = {}
    for artifact in list_artifacts(view):
        if not is_production(view, artifact.record.namespace):
            continue
        for version in artifact.record.versions:
            uses = [use for use in find_uses(all_uses, artifact) if use.digest == version.digest]
            if uses or (version is artifact.newest and not version.pending):
                entry = RetainedVersion(artifact, version, live=any(use.live for use in uses))
                retained.setdefault(artifact.record.namespace, []).append(entry)
    return retained


def get_status(view: View, target: BackupTargetRecord) -> StateBackupStatus:
    """Return the status of a target. The status starts over if the target has a new location."""
    status = find_record(view, StateBackupStatus, target.name)
    if status is not None and status.url == target.url:
        return status
    return StateBackupStatus(target=target.name, url=target.url)


def get_saved_at_ms(status: StateBackupStatus) -> int:
    """Return the time of the newest stored state, or 0. A stored status may record only its last attempt."""
    return status.saved_at_ms or (0 if status.error else status.attempted_at_ms)


def hash_volumes(view: View, ignored_namespaces: Collection[str] = ()) -> str:
    """Identify the directories of the volumes that have backups. A recovery selects the backups by directory."""
    records = (record for record in list_repositories(view) if record.namespace not in ignored_namespaces)
    names = {(record.namespace, record.volume) for record in records if record.snapshots}
    ids = (volume.id for volume in list_volumes_with_data(view) if (volume.namespace, volume.name) in names)
    return hashlib.sha256(" ".join(ids).encode()).hexdigest()[:16]


def has_outdated_volumes(view: View, status: StateBackupStatus) -> bool:
    """Return whether a restore, an undo or another switch of a volume is missing from the stored state."""
    return status.volumes_hash not in ("", hash_volumes(view))


def describe_missing_artifacts(status: StateBackupStatus) -> str:
    count = len(status.missing_artifacts)
    return f"{count} pushed {'image or folder has' if count == 1 else 'images or folders have'} not been stored yet"


def is_backup_due(view: View, status: StateBackupStatus, now_ms: int) -> bool:
    """A backup is also due if the clock has been set back, or if a volume has other data or a newer backup."""
    if abs(now_ms - status.attempted_at_ms) >= _compute_delay_ms(status.failures):
        return True
    if has_due_project(view, status, now_ms):
        return True
    if status.failures:
        return False
    if (key := find_recovery_key(view)) is not None and get_saved_at_ms(status) < key.replaced_at_ms <= now_ms:
        return True
    other_targets = (target for target in list_targets(view) if target.name != status.target)
    if any(get_saved_at_ms(status) < target.updated_at_ms <= now_ms for target in other_targets):
        return True  # A recovery reads the other targets with the addresses and credentials in its state.
    deferred = list_deferred_namespaces(view, now_ms)
    if has_outdated_volumes(view, status) and status.volumes_hash != hash_volumes(view, deferred):
        return True
    return any(
        get_saved_at_ms(status) < repository.snapshots[-1].captured_at_ms <= now_ms
        for repository in list_repositories(view)
        if repository.target == status.target and repository.snapshots and not repository.backup.phase
        if repository.namespace not in deferred and not _can_wait_for_state(repository, get_saved_at_ms(status))
    )


def _can_wait_for_state(repository: BackupRepository, saved_at_ms: int) -> bool:
    """A recovery finds the later backups of a repository by itself, so default backups share the hourly state."""
    return repository.snapshots[-1].is_default and repository.snapshots[0].captured_at_ms <= saved_at_ms


def are_artifacts_due(status: StateBackupStatus, now_ms: int) -> bool:
    return bool(status.missing_artifacts) and not 0 < status.artifacts_due_ms - now_ms <= 2 * INTERVAL_MS


def is_uploading_artifacts(status: StateBackupStatus) -> bool:
    return bool(status.missing_artifacts) and not status.artifact_error


def has_failed_upload(status: StateBackupStatus, namespace: str) -> bool:
    """Return whether the last upload of the state, or of an artifact of the namespace, has failed."""
    return bool(status.error or _select_missing(status, namespace) & _get_failed(status))


def has_pending_upload(status: StateBackupStatus, namespace: str) -> bool:
    """Return whether the namespace has a missing artifact whose upload has not been attempted to its end."""
    return bool(_select_missing(status, namespace) - _get_failed(status))


def _select_missing(status: StateBackupStatus, namespace: str) -> set[str]:
    return {key for key in status.missing_artifacts if key.startswith(f"{namespace}/")}


def _get_failed(status: StateBackupStatus) -> set[str]:
    """Below feature level 0.15, an error applies to all missing artifacts."""
    return set(status.failed_artifacts or status.missing_artifacts) if status.artifact_error else set()


def _compute_delay_ms(failures: int) -> int:
    return int(compute_backoff(failures, RETRY_DELAY_MS, INTERVAL_MS)) if failures else INTERVAL_MS


def is_maintenance_due(status: StateBackupStatus, now_ms: int) -> bool:
    remaining_ms = status.maintenance_due_ms - now_ms
    return bool(status.maintenance_due_ms) and not 0 < remaining_ms <= MAINTENANCE_INTERVAL_MS + INTERVAL_MS


def record_backup(status: StateBackupStatus, now_ms: int, error: str = "") -> StateBackupStatus:
    return replace(
        status,
        attempted_at_ms=now_ms,
        failures=status.failures + 1 if error else 0,
        error=error,
        maintenance_due_ms=status.maintenance_due_ms or now_ms + MAINTENANCE_INTERVAL_MS,
    )


def record_state(
    status: StateBackupStatus, now_ms: int, state: ResticSnapshot, volumes_hash: str, missing: Iterable[str]
) -> StateBackupStatus:
    if state.time_ms < status.saved_at_ms <= now_ms:  # Another coordinator has stored a newer state.
        return status
    status = replace(
        record_backup(status, now_ms), saved_at_ms=state.time_ms, snapshot_id=state.id, volumes_hash=volumes_hash
    )
    if status.artifact_error:  # The target accepts data, so a retry need not wait for its backoff.
        status = replace(status, artifacts_due_ms=min(status.artifacts_due_ms, now_ms + UPLOAD_LEASE_MS))
    return _set_missing(status, now_ms, missing)


def record_stored_artifact(status: StateBackupStatus, now_ms: int, key: str) -> StateBackupStatus:
    if key in _get_failed(status):  # The retry works, and it records a new error if another artifact still fails.
        status = replace(status, artifact_error="", failed_artifacts=())
    return _set_missing(status, now_ms, (other for other in status.missing_artifacts if other != key))


def renew_upload_lease(status: StateBackupStatus, now_ms: int) -> StateBackupStatus:
    return replace(status, artifacts_due_ms=now_ms + UPLOAD_LEASE_MS)


def finish_artifact_upload(
    status: StateBackupStatus, now_ms: int, error: str, attempted: Collection[str], feature_level: str
) -> StateBackupStatus:
    """The versions that a newer state has added during the upload are due immediately."""
    if not status.missing_artifacts or not (error or set(attempted).intersection(status.missing_artifacts)):
        return replace(status, artifacts_due_ms=0)
    if not error:  # The remaining versions may no longer exist, so a new state must determine which are needed.
        return replace(status, artifacts_due_ms=now_ms + RETRY_DELAY_MS, attempted_at_ms=0)
    if has_reached(feature_level, feature_gates.SAFE_DEFAULTS):
        status = replace(status, failed_artifacts=tuple(key for key in status.missing_artifacts if key in attempted))
    failures = status.artifact_failures + 1
    due_ms = now_ms + _compute_delay_ms(failures)
    return replace(status, artifact_error=error, artifact_failures=failures, artifacts_due_ms=due_ms)


def _set_missing(status: StateBackupStatus, now_ms: int, keys: Iterable[str]) -> StateBackupStatus:
    if missing := tuple(sorted(set(keys))):
        return replace(status, missing_artifacts=missing, missing_since_ms=status.missing_since_ms or now_ms)
    return replace(
        status, missing_artifacts=(), missing_since_ms=0, artifact_error="", artifact_failures=0, failed_artifacts=()
    )


def request_maintenance(status: StateBackupStatus, now_ms: int) -> StateBackupStatus:
    return status if status.maintenance_error else replace(status, maintenance_due_ms=now_ms)


def record_maintenance(status: StateBackupStatus, now_ms: int, error: str = "") -> StateBackupStatus:
    delay_ms = INTERVAL_MS if error else MAINTENANCE_INTERVAL_MS
    return replace(status, maintenance_due_ms=now_ms + delay_ms, maintenance_error=error)


def list_skipped_periods(cluster: ClusterRecord | None) -> tuple[SkippedPeriod, ...]:
    if cluster is None:
        return ()
    if not 0 < cluster.restored_state_at_ms < cluster.resumed_at_ms:
        return cluster.skipped_periods
    last = SkippedPeriod(after_ms=cluster.restored_state_at_ms, before_ms=cluster.resumed_at_ms)
    return (*cluster.skipped_periods, last)


def list_expired_states(
    states: Sequence[ResticSnapshot], now_ms: int, skipped: Sequence[SkippedPeriod] = ()
) -> tuple[str, ...]:
    """Return the IDs of the snapshots to remove. Future and skipped states are kept, and do not displace others."""
    backups = (
        BackupName(state.id, "", state.time_ms, 0)
        for state in states
        if state.time_ms <= now_ms and not any(period.after_ms < state.time_ms < period.before_ms for period in skipped)
    )
    return plan_prune(backups, RETENTION)
