"""Update a repository's record for a request or for the result of an operation."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from enum import Enum
from typing import Any

from cloudless.core.backups.volumes.retention import has_unresolved_damage, select_expired
from cloudless.core.backups.volumes.snapshot_list import (
    CORRUPTED,
    MISSING,
    SNAPSHOTS_MAX,
    SUSPECTED,
    list_incomplete,
    merge_listing,
    sort_snapshots,
)
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.model import BackupOperation, BackupPolicy, BackupRepository, VolumeSnapshot
from cloudless.core.text.control_characters import escape_controls

ERROR_LENGTH_MAX = 3_000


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


def mark_deleted_by_user(repository: BackupRepository, ids: Collection[str]) -> BackupRepository:
    """Remove unconfirmed marks, because a check cancels the deletion of a backup that has one."""
    suspected = {other.id for other in repository.snapshots if other.id in ids and other.damage == SUSPECTED}
    return update_snapshots(update_snapshots(repository, suspected, damage=""), ids, deleting=True)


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


def apply_listing(repository: BackupRepository, listed: Sequence[ResticSnapshot], now_ms: int) -> BackupRepository:
    """Reconcile the record with the target. Backups that have disappeared are reported as damage."""
    updated = replace(repository, snapshots=merge_listing(repository.snapshots, listed, now_ms))
    updated = _report_new_damage(repository, updated, "have disappeared from the target", now_ms)
    is_pending = updated.pruning.requested > updated.pruning.completed
    return add_request(updated, Operation.PRUNING) if list_incomplete(listed) and not is_pending else updated


def drop_externally_pruned(repository: BackupRepository, listed: Sequence[ResticSnapshot]) -> BackupRepository:
    """Accept that a user has pruned a target that the cluster cannot prune. The newest backups must still exist."""
    verified = [snapshot for snapshot in repository.snapshots if snapshot.verified_at_ms]
    kept = {snapshot.id for snapshot in (*repository.snapshots[-1:], *verified[-1:])}
    kept.update(snapshot.id for snapshot in listed)
    return drop_snapshots(repository, {snapshot.id for snapshot in repository.snapshots} - kept)


def request_check(repository: BackupRepository) -> BackupRepository:
    """Record a suspicion of damage. Pruning that keeps failing does not read all data again for each attempt."""
    return replace(repository, needs_repair=repository.needs_repair or not repository.pruning.failures)


def mark_unrepaired(repository: BackupRepository, failed_ids: Collection[str], now_ms: int) -> BackupRepository:
    """Record confirmed damage in an append-only target. Only a failed restore identifies an affected backup there."""
    updated = replace(update_snapshots(repository, failed_ids, damage=CORRUPTED), needs_repair=True)
    return replace(
        updated, damage="a check found corrupted or missing data", damaged_at_ms=now_ms, checked_at_ms=now_ms
    )


def mark_verified(
    repository: BackupRepository, snapshot_id: str, node_id: str, now_ms: int, by_reading: bool = False
) -> BackupRepository:
    # A new backup may have uploaded the data that older backups had lost. Another repair detects that.
    if has_unresolved_damage(repository) and any(snapshot.damage == CORRUPTED for snapshot in repository.snapshots):
        repository = replace(repository, needs_repair=True)
    if not by_reading:  # reading runs no check command
        repository = update_snapshots(repository, {snapshot_id}, check_failed=False)
    return update_snapshots(
        repository, {snapshot_id}, verified_at_ms=now_ms, verified_on=node_id, verified_by_reading=by_reading
    )


def apply_repair(repository: BackupRepository, damaged_ids: Collection[str], now_ms: int) -> BackupRepository:
    """Record which backups have lost data according to a conclusive check, and clear the marks of all others."""
    present = {snapshot.id for snapshot in repository.snapshots if snapshot.damage != MISSING}
    suspected = {snapshot.id for snapshot in repository.snapshots if snapshot.damage == SUSPECTED}
    # A stored record may list a suspected backup as expired.
    updated = update_snapshots(repository, suspected, deleting=repository.deleting)
    updated = update_snapshots(update_snapshots(updated, present, damage=""), damaged_ids, damage=CORRUPTED)
    updated = replace(updated, needs_repair=False, checked_at_ms=now_ms)
    if has_unresolved_damage(updated) and not any(snapshot.damage for snapshot in updated.snapshots):
        updated = replace(updated, damage="", damaged_at_ms=0)
    return _report_new_damage(repository, updated, "contain corrupted data", now_ms)


def _report_new_damage(
    before: BackupRepository, after: BackupRepository, finding: str, now_ms: int
) -> BackupRepository:
    intact = {snapshot.id for snapshot in before.snapshots if not snapshot.damage}
    count = sum(1 for snapshot in after.snapshots if snapshot.damage and snapshot.id in intact)
    return (
        replace(after, damage=f"{count} of {len(intact)} backups {finding}", damaged_at_ms=now_ms) if count else after
    )
