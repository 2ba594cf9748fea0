"""Records that store the cluster's backup settings and the results of recent backups."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.unknown_fields import Record


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupSettings(Record):
    """User-defined settings for the automatic backups that the leader creates.

    `target` is the backup location. The default "" selects the `backups` directory in the leader's data directory. The
    target can also be `s3://bucket/prefix` or an absolute path. A path must be the same on every coordinator, ideally
    on a shared file system.

    Pruning retains the `keep_last` newest backups, and the newest backup of each of `keep_daily` days and `keep_weekly`
    weeks.
    """

    enabled: bool = True
    interval_s: int = 3600
    target: str = ""
    keep_last: int = 12
    keep_daily: int = 7
    keep_weekly: int = 4
    verify: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupStatus(Record):
    """The results of automatic backups, which the leader writes after each attempt.

    Before the first attempt, all timestamps are 0 and all strings are empty. If `last_error` is set but
    `failures_in_a_row` is 0, the second most recent backup was found to be corrupt in the backup location.

    A backup in the leader's data directory is copied to the coordinators in `copied_to`.
    `copy_error` describes the copies that failed.
    """

    last_success_at_ms: int = 0
    last_name: str = ""
    last_revision: int = 0
    last_size_bytes: int = 0
    last_took_ms: int = 0
    last_target: str = ""
    last_coordinator_id: str = ""
    verified: bool = False
    encrypted: bool = False
    last_failure_at_ms: int = 0
    last_error: str = ""
    failures_in_a_row: int = 0
    copied_to: tuple[str, ...] = ()
    copy_error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class StateBackupStatus(Record):
    """The results of storing the cluster state and the artifacts in one backup target. The leader writes the record.

    `failures` counts consecutive failed attempts. Maintenance checks the stored data and applies the retention policy.
    `damaged_ids` are the snapshots of states and artifacts that have lost data. A user has deleted the `deleting_ids`.

    `saved_at_ms`, `volumes_hash` and `snapshot_id` describe the newest state in the target. That state needs the
    `missing_artifacts`, each given as NAMESPACE/DIGEST. No upload of artifacts starts before `artifacts_due_ms`.
    The upload that ended with `artifact_error` could not store the `failed_artifacts`.
    """

    target: str
    url: str = ""
    attempted_at_ms: int = 0
    failures: int = 0
    error: str = ""
    maintenance_due_ms: int = 0
    maintenance_error: str = ""
    maintenance_failures: int = 0
    check_count: int = 0
    damaged_ids: tuple[str, ...] = ()
    deleting_ids: tuple[str, ...] = ()
    saved_at_ms: int = 0
    volumes_hash: str = ""
    snapshot_id: str = ""
    missing_artifacts: tuple[str, ...] = ()
    missing_since_ms: int = 0
    artifact_error: str = ""
    artifact_failures: int = 0
    artifacts_due_ms: int = 0
    failed_artifacts: tuple[str, ...] = ()
