"""Decide when the cluster state is stored in a target, which artifacts go with it, and how long it is kept."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from cloudless.core.artifacts.artifact_catalog import StoredArtifact, list_artifacts
from cloudless.core.artifacts.references import find_uses, map_uses
from cloudless.core.backup.file_names import BackupName
from cloudless.core.backup.retention import RetentionPolicy, plan_prune
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactVersion, BackupTargetRecord, StateBackupStatus
from cloudless.core.state.cluster_view import View
from cloudless.core.volume_backups.snapshot_tags import Snapshot

INTERVAL_MS = 3_600_000
RETRY_DELAY_MS = 30_000
MAINTENANCE_INTERVAL_MS = 7 * 86_400_000
RETENTION = RetentionPolicy(last=12, daily=7, weekly=4)


@dataclass(frozen=True, slots=True)
class RetainedVersion:
    """An artifact version that the cluster keeps. It is `live` if a workload cannot run without it."""

    artifact: StoredArtifact
    version: ArtifactVersion
    live: bool


def list_retained_versions(view: View) -> dict[str, list[RetainedVersion]]:
    """Return the newest and the referenced versions of all artifacts, by namespace."""
    all_uses = map_uses(view)
    retained: dict[str, list[RetainedVersion]] = {}
    for artifact in list_artifacts(view):
        for version in artifact.record.versions:
            uses = [use for use in find_uses(all_uses, artifact) if use.digest == version.digest]
            if uses or version is artifact.newest:
                entry = RetainedVersion(artifact, version, live=any(use.live for use in uses))
                retained.setdefault(artifact.record.namespace, []).append(entry)
    return retained


def get_status(view: View, target: BackupTargetRecord) -> StateBackupStatus:
    """Return the status of a target. The status starts over if the target has a new location."""
    entry = view.entries_of(Kind.STATE_BACKUP).get((target.name,))
    if entry is not None and isinstance(entry.record, StateBackupStatus) and entry.record.url == target.url:
        return entry.record
    return StateBackupStatus(target=target.name, url=target.url)


def is_backup_due(status: StateBackupStatus, now_ms: int) -> bool:
    """A backup is also due if the clock has been set back."""
    backoff_ms = RETRY_DELAY_MS << min(status.failures - 1, 10) if status.failures else INTERVAL_MS
    return abs(now_ms - status.attempted_at_ms) >= min(backoff_ms, INTERVAL_MS)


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


def record_maintenance(status: StateBackupStatus, now_ms: int, error: str = "") -> StateBackupStatus:
    delay_ms = INTERVAL_MS if error else MAINTENANCE_INTERVAL_MS
    return replace(status, maintenance_due_ms=now_ms + delay_ms, maintenance_error=error)


def list_expired_states(states: Sequence[Snapshot], now_ms: int) -> tuple[str, ...]:
    """Return the IDs of the snapshots to remove. A snapshot from the future does not displace the others."""
    backups = (BackupName(state.id, "", state.time_ms, 0) for state in states if state.time_ms <= now_ms)
    return plan_prune(backups, RETENTION)
