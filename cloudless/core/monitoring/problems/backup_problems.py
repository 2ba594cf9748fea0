"""Derive the problems of the scheduled backups of the cluster state."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.backups.state.schedule_and_status_queries import (
    find_status,
    list_backup_holders,
    settings_of,
    status_of,
)
from cloudless.core.model import BackupSettings, BackupStatus
from cloudless.core.monitoring.cluster_problem import ERROR, WARNING, ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.coordinator_problems import Observations
from cloudless.core.monitoring.problems.disk_problems import advise_on_failed_backup
from cloudless.core.state.cluster_view import View

FAILURES_MIN = 2
"""The number of consecutive failures that count as a problem. A single failure is tolerated."""
LATE_INTERVALS = 3
_CHECK_TARGET = "Check the backup target, its free space and its permissions. The leader retries automatically."
_USE_SHARED_TARGET = (
    "To keep backups when a host is lost, store them elsewhere with `cloudless cluster snapshot schedule --target URL`."
)


def find_backup_problems(view: View, observed: Observations, now_ms: int) -> Iterator[ClusterProblem]:
    settings, status = settings_of(view), find_status(view)
    if status is None:
        return
    if settings.enabled:
        yield from _find_schedule_problems(view, settings, status, now_ms)
    holders, remaining = list_backup_holders(view), _list_remaining_holders(view, observed)
    if is_last_backup_missing(view, observed):
        location = _name_coordinators(holders) if holders else status.last_target
        renewal = (
            "The leader creates a new backup within ten minutes."
            if settings.enabled
            else "Enable scheduled state backups with `cloudless cluster snapshot schedule --on`."
        )
        yield build_problem(
            "backup-missing",
            "",
            f"the last backup, {status.last_name}, no longer exists; it was stored on {location}",
            f"{renewal} {_USE_SHARED_TARGET if holders else 'Check what deletes files from the backup target.'}",
            severity=ERROR if settings.enabled else WARNING,
            coordinators=holders,
        )
    elif remaining and set(remaining).issubset(observed.down):
        yield build_problem(
            "backup-unavailable",
            "",
            "the last backup of the cluster state (not of the volumes) is unavailable, because it is stored only on "
            f"{_name_coordinators(remaining)}",
            f"Create another state backup with `cloudless cluster snapshot save`. {_USE_SHARED_TARGET}",
            causes=[f"coordinator-down/{holder}" for holder in remaining],
            coordinators=remaining,
        )
    elif settings.enabled and status.copy_error and len(holders) == 1:
        yield build_problem(
            "backup-not-copied",
            "",
            f"the last backup of the cluster state is stored only on coordinator {holders[0]}, because copying failed: "
            f"{status.copy_error}",
            "Check the disks and connections of the other coordinators. The next scheduled backup tries again.",
            since_ms=status.last_success_at_ms,
        )


def is_last_backup_missing(view: View, observed: Observations) -> bool:
    """Return whether no copy of the last backup is left."""
    if list_backup_holders(view):
        return not _list_remaining_holders(view, observed)
    return status_of(view).last_name in observed.missing_backups.values()


def _list_remaining_holders(view: View, observed: Observations) -> list[str]:
    """Return the holders of the last backup that are still members and have not reported its file as missing."""
    members = (holder for holder in list_backup_holders(view) if not observed.members or holder in observed.members)
    return [holder for holder in members if observed.missing_backups.get(holder) != status_of(view).last_name]


def _name_coordinators(names: Sequence[str]) -> str:
    return f"{'coordinator' if len(names) == 1 else 'coordinators'} {', '.join(names)}"


def _find_schedule_problems(
    view: View, settings: BackupSettings, status: BackupStatus, now_ms: int
) -> Iterator[ClusterProblem]:
    overdue_at_ms = status.last_success_at_ms + LATE_INTERVALS * settings.interval_s * 1000
    if status.failures_in_a_row >= FAILURES_MIN:
        message = f"the last {status.failures_in_a_row} scheduled backups failed: {status.last_error}"
        first_due_ms = status.last_success_at_ms and status.last_success_at_ms + settings.interval_s * 1000
        # The last success can be much older than the first failure, because the schedule may have been off.
        earliest_ms = status.last_failure_at_ms - (status.failures_in_a_row - 1) * settings.interval_s * 1000
        since_ms = first_due_ms and min(max(first_due_ms, earliest_ms), status.last_failure_at_ms)
        fix = advise_on_failed_backup(view, _CHECK_TARGET)
        yield build_problem("backup-failing", "", message, fix, since_ms=since_ms)
    elif status.last_error and not status.failures_in_a_row:
        fix = "Check the disk or bucket of the backup target. The problem clears when a later backup is intact."
        yield build_problem("backup-damaged", "", status.last_error, fix, since_ms=status.last_success_at_ms)
    elif status.last_success_at_ms and now_ms > overdue_at_ms:
        message = f"the last backup is {round((now_ms - status.last_success_at_ms) / 3_600_000, 1)} hours old"
        yield build_problem("backup-overdue", "", message, _CHECK_TARGET, since_ms=overdue_at_ms)
