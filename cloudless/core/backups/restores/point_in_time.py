"""Select the backup and the part of the write-ahead log that restore a volume to a time."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from cloudless.core.backups.restores.backup_selection import Backup, describe_origin, find_lineage, select_newest
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.base_backups import DAY_MS
from cloudless.core.backups.wal.periods import WalPeriod, find_base_stream, is_growing, list_periods
from cloudless.core.backups.wal.sources import get_window_s
from cloudless.core.model import RestoreSource
from cloudless.core.state.cluster_view import View
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.volumes.data_history import Lineage
from cloudless.errors import Conflict

FUTURE_MAX_MS = 120_000
"""Allows for the end of the current minute, and for the error of the client's clock."""


class RestorePoint(NamedTuple):
    """`source` is that of `backup`, extended by the log if there is one."""

    backup: Backup
    source: RestoreSource
    warnings: Sequence[str] = ()


def select_point(view: View, namespace: str, name: str, at_ms: int, now_ms: int) -> RestorePoint:
    """Outside the log's window, select the newest backup up to `at_ms`. Raises NotFound, or Conflict in a gap."""
    periods = list_periods(view, catalog.list_repositories(view, namespace, name))
    if periods:
        _require_past(name, at_ms, now_ms)
    target_ms = min(at_ms, now_ms)
    lineage = find_lineage(view, namespace, name, target_ms)
    earlier = [period for period in periods if lineage.periods[0].includes(period.repository, period.from_ms)]
    if earlier and is_growing(view, earlier[-1]):
        return _build_point(earlier[-1], target_ms)
    # Times are displayed in whole seconds, so the last second of a period selects its end.
    if earlier and target_ms // 1000 <= earlier[-1].until_ms // 1000:
        return _build_point(earlier[-1], min(target_ms, earlier[-1].until_ms))
    backup, warnings = select_newest(view, namespace, name, at_ms)
    if origin := _select_origin_log(lineage, backup, periods):
        return origin
    is_backup_time = backup.snapshot.captured_at_ms // 1000 == at_ms // 1000
    later = [period for period in periods if period.from_ms > target_ms]
    if earlier and not is_backup_time and (later or get_window_s(view, namespace, name)):
        times_ms = [max(earlier[-1].until_ms, backup.snapshot.captured_at_ms), *(p.from_ms for p in later[:1])]
        choices = " or ".join(map(format_backup_time, times_ms))
        raise Conflict(
            f"cannot restore volume {name} to {format_backup_time(target_ms)}, because its archived log "
            + ("has a gap at that time" if later else "does not reach that time"),
            hint=f"use the nearest possible time (`--at TIME`): {choices}",
        )
    if periods and not is_backup_time:
        warnings.append(f"the archived log of volume {name} does not cover that time, so an earlier backup is used")
    return RestorePoint(backup, backup.source, warnings)


def extend_with_log(backup: Backup, at_ms: int = 0) -> RestoreSource:
    """Return the source that replays the archived log after a backup, up to `at_ms` if that is set."""
    if (stream := find_base_stream(*backup)) is None:
        return backup.source
    until_ms = min(at_ms or stream.archived_until_ms, stream.archived_until_ms)
    return replace(backup.source, wal_stream_id=stream.id, captured_at_ms=until_ms, replays_all=not at_ms)


def _select_origin_log(lineage: Lineage, backup: Backup, periods: Sequence[WalPeriod]) -> RestorePoint | None:
    """If `backup` predates a replacement, replay its log up to the time from which the new data descends."""
    data = backup.find_period(lineage)
    period = next((period for period in reversed(periods) if backup.snapshot in period.bases), None)
    if data is None or data is lineage.periods[0] or period is None:
        return None
    until_ms = min(data.until_ms, period.until_ms)
    if until_ms == backup.snapshot.captured_at_ms:
        return None
    warning = describe_origin(backup.repository.volume, lineage, f"the log up to {format_backup_time(until_ms)}")
    return _build_point(period, until_ms)._replace(warnings=[warning])


def _require_past(name: str, at_ms: int, now_ms: int) -> None:
    """A future time is usually a local time. Today's date means the end of the day, and selects the present."""
    is_end_of_today = at_ms + 1 == (now_ms // DAY_MS + 1) * DAY_MS
    if at_ms > now_ms + FUTURE_MAX_MS and not is_end_of_today:
        raise Conflict(
            f"cannot restore volume {name} to a future time; it is now {format_backup_time(now_ms)}",
            hint="select an earlier time (`--at` takes a time in UTC, an offset such as +01:00, or an age such as 20m)",
        )


def _build_point(period: WalPeriod, at_ms: int) -> RestorePoint:
    base = next(base for base in reversed(period.bases) if base.captured_at_ms <= at_ms)
    backup = Backup(period.repository, base)
    return RestorePoint(backup, replace(backup.source, wal_stream_id=period.stream.id, captured_at_ms=at_ms))
