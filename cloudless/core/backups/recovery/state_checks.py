"""Update a target's status with the result of a check, or with a request to delete damaged snapshots."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from cloudless.core.backups.recovery.state_backups import get_status, record_maintenance
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.requests import require_not_paused
from cloudless.core.model import StateBackupStatus
from cloudless.core.state.cluster_view import View
from cloudless.errors import Conflict, NotFound

FIRST_RETRY_DELAY_MS = 60_000
RETRY_HOURS_MAX = 12


def record_check(status: StateBackupStatus, now_ms: int, damaged_ids: Collection[str]) -> StateBackupStatus:
    """New damage makes a backup due, which uploads the lost data again."""
    if not set(damaged_ids) <= set(status.damaged_ids):
        status = replace(status, attempted_at_ms=0)
    status = replace(
        record_maintenance(status, now_ms),
        maintenance_failures=0,
        check_count=status.check_count + 1,
        damaged_ids=tuple(sorted(damaged_ids)),
        deleting_ids=tuple(snapshot_id for snapshot_id in status.deleting_ids if snapshot_id in damaged_ids),
    )
    return replace(status, maintenance_due_ms=now_ms) if status.deleting_ids else status  # requested during the check


def record_failed_check(status: StateBackupStatus, now_ms: int, error: str) -> StateBackupStatus:
    """The first failure is retried soon, and is not reported. Later retries back off, because downloads are billed."""
    status = replace(status, maintenance_failures=status.maintenance_failures + 1)
    if status.maintenance_failures == 1:
        return replace(status, maintenance_due_ms=now_ms + FIRST_RETRY_DELAY_MS)
    delay_ms = min(max(1, status.maintenance_failures - 1), RETRY_HOURS_MAX) * 3_600_000
    return replace(status, attempted_at_ms=0, maintenance_due_ms=now_ms + delay_ms, maintenance_error=error)


def request_deletion(view: View, target_name: str, now_ms: int) -> StateBackupStatus:
    require_not_paused(view, f"delete backups from target {target_name}")
    status = get_status(view, catalog.get_target(view, target_name))
    if not status.damaged_ids:
        raise NotFound(
            f"no cluster state or image in target {target_name} is marked as damaged",
            hint="to delete the damaged backups of a volume, name the volume",
        )
    if not catalog.can_prune(view, target_name):
        raise Conflict(
            f"cannot delete backups from the append-only target {target_name}",
            hint="add pruning credentials with `cloudless backup target add`",
        )
    return replace(status, deleting_ids=status.damaged_ids, maintenance_due_ms=now_ms)
