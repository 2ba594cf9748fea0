"""Read the backup schedule and the backup status from the cluster state."""

from __future__ import annotations

from cloudless.core.model import BackupSettings, BackupStatus
from cloudless.core.state import View
from cloudless.core.state.cluster_view import find_record


def find_settings(view: View) -> BackupSettings | None:
    """Return the backup settings, or None if they have never been set."""
    return find_record(view, BackupSettings)


def settings_of(view: View) -> BackupSettings:
    """Return the backup settings, or the defaults if they have never been set."""
    return find_settings(view) or BackupSettings()


def find_status(view: View) -> BackupStatus | None:
    """Return the status of the scheduled backups, or None before the first attempt."""
    return find_record(view, BackupStatus)


def status_of(view: View) -> BackupStatus:
    """Return the status of the scheduled backups, or an empty status before the first attempt."""
    return find_status(view) or BackupStatus()


def list_backup_holders(view: View) -> tuple[str, ...]:
    """Return the coordinators that stored the last scheduled backup. There are none for a shared target."""
    status, target = status_of(view), settings_of(view).target
    is_shared = status.last_target.startswith("s3://") or status.last_target == target.rstrip("/")
    return () if is_shared or not status.last_coordinator_id else (status.last_coordinator_id, *status.copied_to)
