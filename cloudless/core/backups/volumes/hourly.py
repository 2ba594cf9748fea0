"""Apply `BackupPolicy.hourly` to the volumes whose backups cost little."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from statistics import median_low

from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.backups.volumes.snapshot_tags import UNSTAGED_METHODS
from cloudless.core.model import BackupPolicy, BackupRepository, VolumeRecord
from cloudless.core.state.cluster_view import View

HOURLY_SCHEDULE = "0 * * * *"
MAINTENANCE_INTERVAL_S = 86_400
"""The time between the verifications and between the prunings of hourly backups."""
HOUR_MS = 3_600_000
FREEZE_MAX_S = 1.0
COPY_MAX_S = 60.0
MEASURED_BACKUPS = 3
"""The median of several backups ignores the first complete upload, and a single overload."""


def apply_hourly(
    policy: BackupPolicy, repositories: Iterable[BackupRepository], *, has_snapshots: bool
) -> BackupPolicy:
    """Return a volume's effective policy. It keeps `hourly` while backups are slow, so that none expires early."""
    if not policy.hourly:
        return policy
    if policy.dump_command or policy.method in PRESETS:
        return replace(policy, hourly=False)
    if has_snapshots or policy.method in UNSTAGED_METHODS or not explain_cost(repositories):
        return replace(policy, schedule=HOURLY_SCHEDULE)
    return policy


def is_hourly(policy: BackupPolicy) -> bool:
    """Return whether `apply_hourly` has selected the hourly schedule."""
    return policy.hourly and policy.schedule == HOURLY_SCHEDULE


def explain_cost(repositories: Iterable[BackupRepository]) -> str:
    """Return why the latest backups of a volume cost too much to be repeated every hour, or ""."""
    snapshots = [snapshot for other in repositories for snapshot in other.snapshots if not snapshot.adopted]
    latest = sorted(snapshots, key=lambda snapshot: snapshot.captured_at_ms)[-MEASURED_BACKUPS:]
    if not latest:
        return ""
    if not (measured := [snapshot for snapshot in latest if snapshot.copy_s]):
        return "the duration of its backups has not been measured yet"
    if (freeze_s := median_low(snapshot.freeze_s for snapshot in measured)) > FREEZE_MAX_S:
        return f"a backup pauses its containers for {freeze_s:.1f} s, and hourly backups may take {FREEZE_MAX_S:g} s"
    if (copy_s := median_low(snapshot.copy_s for snapshot in measured)) > COPY_MAX_S:
        return f"copying its data takes {copy_s:.0f} s, and hourly backups may take {COPY_MAX_S:g} s"
    return ""


def has_btrfs_snapshots(view: View, volume: VolumeRecord, repositories: Iterable[BackupRepository]) -> bool:
    """A volume outside the pool also has snapshots if the host's own file system is Btrfs."""
    node = view.nodes.get(volume.node_id)
    held = node.info.volumes if node is not None and node.info is not None else ()
    if any(other.id == volume.id and other.pooled for other in held):
        return True
    return any(snapshot.method == "snapshot" for other in repositories for snapshot in other.snapshots[-1:])


def select_hours(newest_first: Sequence[tuple[str, int]], hours: int) -> set[str]:
    """Return the ID of each hour's newest backup, for a number of hours before the newest one."""
    by_hour: dict[int, str] = {}
    for backup_id, time_ms in newest_first:
        if newest_first[0][1] - time_ms <= hours * HOUR_MS:
            by_hour.setdefault(time_ms // HOUR_MS, backup_id)
    return set(by_hour.values())
