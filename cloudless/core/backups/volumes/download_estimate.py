"""Estimate the data that verifications and periodic checks download from a target. Compression is ignored."""

from __future__ import annotations

import functools
from itertools import islice

from cloudless.core.backups.volumes import catalog, schedule
from cloudless.core.backups.volumes.presets import is_dump
from cloudless.core.cron import parse_cron
from cloudless.core.model import BackupPolicy, BackupRepository, VolumeProfile
from cloudless.core.state.cluster_view import View

MONTH_MS = 30 * 86_400_000
SAMPLED_BACKUPS = 500


def estimate_size_bytes(repository: BackupRepository, method: str, profile: VolumeProfile | None) -> int | None:
    """Return the size of one backup, or None if it is unknown. Until a dump exists, use the size of the files."""
    sizes = [other.size_bytes for other in repository.snapshots if is_dump(other.method) == is_dump(method)]
    if sizes and (profile is None or profile.partial or is_dump(method)):
        return sizes[-1]
    return profile.disk_bytes if profile is not None else None


def estimate_monthly_download_bytes(
    view: View, repository: BackupRepository, policy: BackupPolicy, size_bytes: int, now_ms: int
) -> int:
    """Return 0 for a repository on a node, whose traffic stays in the cluster."""
    if (target := catalog.find_target(view, repository.target)) is None:
        return 0
    # The newest backup is verified again if no other backup follows it.
    new_data_period_ms = min(_measure_period_ms(policy.schedule, now_ms), schedule.REVERIFY_INTERVAL_MS)
    verify_period_ms = max(1000 * schedule.resolve_verify_interval_s(view, repository, policy), new_data_period_ms)
    stored_bytes = size_bytes + sum(snapshot.added_bytes for snapshot in repository.snapshots[1:])
    is_checked = target.check_parts or catalog.can_prune(view, target.name)
    checked_bytes = stored_bytes / max(1, target.check_parts) if is_checked else 0
    return round(MONTH_MS * (size_bytes / verify_period_ms + checked_bytes / schedule.FULL_CHECK_INTERVAL_MS))


@functools.lru_cache(maxsize=16)
def _measure_period_ms(expression: str, now_ms: int) -> float:
    """Return the average time between two scheduled backups."""
    times_ms: list[int] = []
    for due_ms in islice(parse_cron(expression).due_times(now_ms), SAMPLED_BACKUPS):
        times_ms.append(due_ms)
        if due_ms - times_ms[0] >= MONTH_MS:
            break
    return (times_ms[-1] - times_ms[0]) / (len(times_ms) - 1) if len(times_ms) > 1 else MONTH_MS
