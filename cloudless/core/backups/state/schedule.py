"""Decide when the leader should create the next scheduled backup.

The decision is based on the replicated backup status, so the schedule survives leader changes.

    enabled   has backup   last attempt failed   due
    ────────  ───────────  ────────────────────  ──────────────────────────────────────────────────────────
    no        –            –                     never
    yes       no           no                    ten minutes after bootstrap, or after one interval if that is shorter
    yes       yes          no                    one interval after the last backup
    yes       deleted      no                    ten minutes after the last backup, or one interval if that is shorter
    yes       –            yes                   after an exponential backoff, which is capped at the interval

Times use the wall clock, because successive leaders must share them. If the due time is more than one interval in the
future, the clock has been set back, and a backup is due immediately.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.backoff import compute_backoff
from cloudless.core.backups.state.schedule_and_status_queries import settings_of, status_of
from cloudless.core.model import BackupSettings, BackupStatus
from cloudless.core.state import View
from cloudless.errors import FieldViolation

FIRST_AFTER_S = 600
RETRY_DELAY_S = 60
INTERVAL_MIN_S = 10
INTERVAL_MAX_S = 31 * 24 * 3600
KEEP_MAX = 10_000


@dataclass(frozen=True, slots=True)
class BackupDecision:
    """Whether a backup is due, and otherwise how long to wait.

    `wait_s` is the time until the next check. It is None if nothing will be due until the settings change.
    """

    due: bool
    wait_s: float | None
    reason: str


def plan_backup(view: View, now_ms: int, *, last_is_missing: bool = False) -> BackupDecision:
    """Decide whether a scheduled backup is due at `now_ms`. If not, the result contains the time to wait."""
    settings, status = settings_of(view), status_of(view)
    if not settings.enabled:
        return BackupDecision(False, None, "scheduled backups are disabled")
    if view.cluster is None:
        return BackupDecision(False, 1.0, "the cluster has not been initialized yet")
    if view.cluster.automation_paused:
        return BackupDecision(False, None, "scheduled backups are paused, because the cluster was restored")
    due_at_ms, reason = _next_due_time(settings, status, view.cluster.created_at_ms)
    if last_is_missing and not status.failures_in_a_row:
        due_at_ms = min(due_at_ms, status.last_success_at_ms + FIRST_AFTER_S * 1000)
        reason = "the last backup no longer exists"
    if due_at_ms - now_ms > settings.interval_s * 1000:
        return BackupDecision(True, 0.0, "the clock has been set back since the last backup")
    if now_ms >= due_at_ms:
        return BackupDecision(True, 0.0, reason)
    return BackupDecision(False, (due_at_ms - now_ms) / 1000, reason)


def _next_due_time(settings: BackupSettings, status: BackupStatus, created_at_ms: int) -> tuple[int, str]:
    if status.failures_in_a_row:
        backoff_s = int(compute_backoff(status.failures_in_a_row, RETRY_DELAY_S, settings.interval_s))
        return status.last_failure_at_ms + backoff_s * 1000, f"the last attempt failed: {status.last_error}"
    if status.last_success_at_ms:
        return status.last_success_at_ms + settings.interval_s * 1000, (
            "the next backup is scheduled at the configured interval"
        )
    return created_at_ms + min(FIRST_AFTER_S, settings.interval_s) * 1000, "no backup has been created yet"


def check_settings(settings: BackupSettings) -> list[FieldViolation]:
    """Validate the backup settings and return all problems."""
    problems = []
    if not INTERVAL_MIN_S <= settings.interval_s <= INTERVAL_MAX_S:
        problems.append(
            FieldViolation("settings.interval_s", f"must be from {INTERVAL_MIN_S} to {INTERVAL_MAX_S} seconds")
        )
    for name in ("keep_last", "keep_daily", "keep_weekly"):
        if not 0 <= getattr(settings, name) <= KEEP_MAX:
            problems.append(FieldViolation(f"settings.{name}", f"must be from 0 to {KEEP_MAX}"))
    if settings.keep_last + settings.keep_daily + settings.keep_weekly == 0:
        problems.append(
            FieldViolation("settings.keep_last", "at least one of the retention counts must be greater than 0")
        )
    if settings.target and not settings.target.startswith(("/", "s3://")):
        problems.append(
            FieldViolation("settings.target", "must be an absolute path, an s3://bucket/prefix URL, or empty")
        )
    elif settings.target.startswith("s3://") and not settings.target.removeprefix("s3://").partition("/")[0]:
        problems.append(FieldViolation("settings.target", "must include a bucket name"))
    return problems
