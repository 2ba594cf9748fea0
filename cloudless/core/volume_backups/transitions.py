"""Update a repository's record for a request or for the result of an operation."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from enum import Enum
from typing import Any

from cloudless.core.model import BackupOperation, BackupPolicy, BackupRepository, VolumeSnapshot
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.volume_backups.retention import has_unresolved_damage, select_expired
from cloudless.core.volume_backups.snapshot_list import (
    MISSING,
    SNAPSHOTS_MAX,
    list_incomplete,
    merge_listing,
    sort_snapshots,
)
from cloudless.core.volume_backups.snapshot_tags import Snapshot

ERROR_LENGTH_MAX = 3_000
CORRUPTED = "some of its data in the target is corrupted or missing"


class Operation(Enum):
    """The operations on a repository. Each value is the name of a field of `BackupRepository`."""

    BACKUP = "backup"
    VERIFICATION = "verification"
    PRUNING = "pruning"


def get_status(repository: BackupRepository, operation: Operation) -> BackupOperation:
    status: BackupOperation = getattr(repository, operation.value)
    return status


def update_status(repository: BackupRepository, operation: Operation, **fields: Any) -> BackupRepository:
    update: dict[str, Any] = {operation.value: replace(get_status(repository, operation), **fields)}
    return replace(repository, **update)


def update_snapshots(repository: BackupRepository, ids: Collection[str], **fields: Any) -> BackupRepository:
    snapshots = (replace(snapshot, **fields) if snapshot.id in ids else snapshot for snapshot in repository.snapshots)
    return replace(repository, snapshots=tuple(snapshots))


def drop_snapshots(repository: BackupRepository, ids: Collection[str]) -> BackupRepository:
    return replace(repository, snapshots=tuple(snapshot for snapshot in repository.snapshots if snapshot.id not in ids))


def add_request(repository: BackupRepository, operation: Operation) -> BackupRepository:
    return update_status(repository, operation, requested=get_status(repository, operation).requested + 1)


def clear_progress(repository: BackupRepository, operation: Operation) -> BackupRepository:
    return update_status(repository, operation, phase="", done_bytes=0, total_bytes=0)


def finish_attempt(
    repository: BackupRepository, operation: Operation, before: BackupOperation, error: str, now_ms: int
) -> BackupRepository:
    """Record the end of an attempt. `before` is the status at its start, so later requests stay pending."""
    return update_status(
        clear_progress(repository, operation),
        operation,
        completed=before.requested,
        finished_at_ms=now_ms,
        failures=before.failures + 1 if error else 0,
        error=escape_controls(error)[:ERROR_LENGTH_MAX],
    )


def add_snapshot(
    repository: BackupRepository, snapshot: VolumeSnapshot, policy: BackupPolicy, now_ms: int
) -> BackupRepository:
    """Record a backup. If the list is too long because nothing is pruned, expired backups are no longer listed."""
    snapshots = sort_snapshots((*drop_snapshots(repository, {snapshot.id}).snapshots, snapshot))
    updated = replace(repository, snapshots=snapshots)
    expired = select_expired(replace(updated, damage="", damaged_at_ms=0), policy, now_ms)
    removable = [other.id for other in snapshots if other.id in expired or other.deleting]
    return drop_snapshots(updated, removable[: max(0, len(snapshots) - SNAPSHOTS_MAX)])


def apply_listing(repository: BackupRepository, listed: Sequence[Snapshot], now_ms: int) -> BackupRepository:
    """Reconcile the record with the target. Backups that have disappeared are reported as damage."""
    updated = replace(repository, snapshots=merge_listing(repository.snapshots, listed, now_ms))
    updated = _report_new_damage(repository, updated, "have disappeared from the target", now_ms)
    is_pending = updated.pruning.requested > updated.pruning.completed
    return add_request(updated, Operation.PRUNING) if list_incomplete(listed) and not is_pending else updated


def drop_externally_pruned(repository: BackupRepository, listed: Sequence[Snapshot]) -> BackupRepository:
    """Accept that a user has pruned a target that the cluster cannot prune. The newest backups must still exist."""
    verified = [snapshot for snapshot in repository.snapshots if snapshot.verified_at_ms]
    kept = {snapshot.id for snapshot in (*repository.snapshots[-1:], *verified[-1:])}
    kept.update(snapshot.id for snapshot in listed)
    return drop_snapshots(repository, {snapshot.id for snapshot in repository.snapshots} - kept)


def mark_corrupted(repository: BackupRepository, error: str, now_ms: int) -> BackupRepository:
    damage = escape_controls(error)[:ERROR_LENGTH_MAX]
    return replace(repository, damage=damage, damaged_at_ms=now_ms, needs_repair=True)


def mark_verified(repository: BackupRepository, snapshot_id: str, node_id: str, now_ms: int) -> BackupRepository:
    # A new backup may have uploaded the data that older backups had lost. Another repair detects that.
    if has_unresolved_damage(repository) and any(snapshot.damage == CORRUPTED for snapshot in repository.snapshots):
        repository = replace(repository, needs_repair=True)
    return update_snapshots(repository, {snapshot_id}, verified_at_ms=now_ms, verified_on=node_id, check_failed=False)


def apply_repair(repository: BackupRepository, damaged_ids: Collection[str], now_ms: int) -> BackupRepository:
    """Record which backups have lost data according to a check of the whole repository."""
    present = {snapshot.id for snapshot in repository.snapshots if snapshot.damage != MISSING}
    updated = update_snapshots(update_snapshots(repository, present, damage=""), damaged_ids, damage=CORRUPTED)
    updated = replace(updated, needs_repair=False, checked_at_ms=now_ms)
    return _report_new_damage(repository, updated, "contain corrupted data", now_ms)


def _report_new_damage(
    before: BackupRepository, after: BackupRepository, finding: str, now_ms: int
) -> BackupRepository:
    intact = {snapshot.id for snapshot in before.snapshots if not snapshot.damage}
    count = sum(1 for snapshot in after.snapshots if snapshot.damage and snapshot.id in intact)
    return (
        replace(after, damage=f"{count} of {len(intact)} backups {finding}", damaged_at_ms=now_ms) if count else after
    )
