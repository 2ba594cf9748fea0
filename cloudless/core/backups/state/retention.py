"""Apply the retention policy to decide which backups to delete.

The policy is also applied separately to the verified backups, so that a possibly damaged backup never displaces a
verified backup.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from cloudless.core.backups.retention import select_retained
from cloudless.core.backups.state.file_names import BackupName


@dataclass(frozen=True, slots=True, kw_only=True)
class RetentionPolicy:
    """The number of recent, daily and weekly backups to keep. A value of 0 disables that rule."""

    last: int = 12
    daily: int = 7
    weekly: int = 4


def plan_prune(backups: Iterable[BackupName], keep: RetentionPolicy, verified: Collection[str] = ()) -> tuple[str, ...]:
    """Return the names of the backups to delete, oldest first.

    The policy is applied to each cluster separately. `verified` contains the names of the backups that were read back
    successfully.
    """
    by_cluster: dict[str, list[BackupName]] = {}
    for backup in backups:
        by_cluster.setdefault(backup.cluster, []).append(backup)
    expired = [backup for group in by_cluster.values() for backup in _list_expired(group, keep, verified)]
    return tuple(backup.name for backup in sorted(expired, key=lambda backup: (backup.created_at_ms, backup.name)))


def _list_expired(group: list[BackupName], keep: RetentionPolicy, verified: Collection[str]) -> list[BackupName]:
    newest_first = sorted(group, key=lambda backup: (backup.created_at_ms, backup.revision, backup.name), reverse=True)
    kept = _select_retained(newest_first, keep) | _select_retained(
        [backup for backup in newest_first if backup.name in verified], keep
    )
    return [backup for backup in newest_first if backup.name not in kept]


def _select_retained(newest_first: Sequence[BackupName], keep: RetentionPolicy) -> set[str]:
    times = [(backup.name, backup.created_at_ms) for backup in newest_first]
    return select_retained(times, last=keep.last, daily=keep.daily, weekly=keep.weekly)
