"""Predict when the restic lock of a failed host expires.

A lock is never removed early. Its host may be partitioned from the cluster and still prune the target, and would then
delete data that a new backup refers to. A failed host cannot refresh its lock, so the lock expires at most 30 minutes
after it first blocks an operation.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.backups.volumes.catalog import repository_key
from cloudless.core.backups.volumes.placement import list_assignments, map_active_policies
from cloudless.core.backups.volumes.transitions import Operation
from cloudless.core.model import BackupRepository
from cloudless.core.state.cluster_view import View
from cloudless.core.text.backup_labels import format_backup_time

LOCK_LIFETIME_MS = 31 * 60_000
"""restic's fixed timeout for stale locks, plus one minute for clock skew."""


def mark_locked(repository: BackupRepository, now_ms: int) -> BackupRepository:
    is_known = now_ms < repository.locked_until_ms <= now_ms + LOCK_LIFETIME_MS
    return repository if is_known else replace(repository, locked_until_ms=now_ms + LOCK_LIFETIME_MS)


def describe_lock(view: View, repository: BackupRepository, operation: Operation, now_ms: int) -> str:
    """Return the hint for an operation that a lock has blocked."""
    scheduled = map_active_policies(list_assignments(view, now_ms, repository.namespace, repository.volume))
    is_retried = operation is Operation.PRUNING or repository_key(repository) in scheduled
    action = f"the {operation.value} is retried then" if is_retried else "run the command again then"
    return (
        f"a lock that a failed host left behind expires by {format_backup_time(repository.locked_until_ms)}; {action}"
    )
