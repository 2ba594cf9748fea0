"""Describe the backup schedule."""

from __future__ import annotations

from cloudless.cli.options.durations import format_age
from cloudless.cli.output.object_views import now_ms
from cloudless.rpc.v1 import backup_pb2 as pb

_UNITS_S = {"m": 60, "h": 3600, "d": 86_400, "w": 604_800}


def describe_schedule(response: pb.GetBackupScheduleResponse) -> list[tuple[str, str]]:
    """Return table rows that describe the backup schedule and the results of recent backups."""
    settings, status, now = response.settings, response.status, now_ms()
    rows = [
        ("scheduled", f"every {_format_interval(settings.interval_s)}" if settings.enabled else "no"),
        (
            "target",
            settings.target or "backups are written to the `backups` subdirectory of the leader's data directory",
        ),
        (
            "keep",
            f"the last {settings.keep_last} backups, plus {settings.keep_daily} daily and {settings.keep_weekly} "
            "weekly",
        ),
        ("verify", "each backup is tested" if settings.verify else "NO"),
        (
            "next",
            f"in {_format_interval(max(0, response.due_at_ms - now) // 1000)}"
            if response.due_at_ms
            else response.reason,
        ),
        ("last", "none yet"),
    ]
    if status.last_success_at_ms:
        summary = (
            f"{status.last_name}, {format_age(status.last_success_at_ms, now)} ago by {status.last_coordinator_id}"
        )
        kind = f"{'verified' if status.verified else 'not verified'}, {'' if status.encrypted else 'NOT '}encrypted"
        rows[-1] = ("last", f"{summary} ({kind})")
    if status.copied_to:
        rows.append(("copied to", ", ".join(status.copied_to)))
    if status.copy_error:
        rows.append(("not copied to", status.copy_error))
    if status.failures_in_a_row:
        rows.append(("failed", f"the backup failed {status.failures_in_a_row} times in a row: {status.last_error}"))
    elif status.last_error:
        rows.append(("damaged", status.last_error))
    return rows


def _format_interval(seconds: int) -> str:
    for unit in ("w", "d", "h", "m"):
        if seconds and seconds % _UNITS_S[unit] == 0:
            return f"{seconds // _UNITS_S[unit]}{unit}"
    return f"{seconds}s" if seconds < 120 else f"{seconds // 60}m"
