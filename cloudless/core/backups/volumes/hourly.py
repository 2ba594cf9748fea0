"""Apply `BackupPolicy.hourly` to the volumes whose backups need no staging copy or dump."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.backups.volumes.snapshot_tags import UNSTAGED_METHODS
from cloudless.core.model import BackupPolicy, BackupRepository, VolumeRecord
from cloudless.core.state.cluster_view import View

HOURLY_SCHEDULE = "0 * * * *"
VERIFY_INTERVAL_S = 86_400
HOUR_MS = 3_600_000


def apply_hourly(policy: BackupPolicy, *, has_snapshots: bool) -> BackupPolicy:
    """Return a volume's effective policy, in which `hourly` is set only if it applies."""
    if not policy.hourly:
        return policy
    if policy.dump_command or policy.method in PRESETS or not (has_snapshots or policy.method in UNSTAGED_METHODS):
        return replace(policy, hourly=False)
    return replace(policy, schedule=HOURLY_SCHEDULE)


def has_btrfs_snapshots(view: View, volume: VolumeRecord, repositories: Iterable[BackupRepository]) -> bool:
    """A volume outside the pool also has snapshots if the host's own file system is Btrfs."""
    node = view.nodes.get(volume.node_id)
    held = node.info.volumes if node is not None and node.info is not None else ()
    if any(other.id == volume.id and other.pooled for other in held):
        return True
    return any(snapshot.method == "snapshot" for other in repositories for snapshot in other.snapshots[-1:])


def select_last_day(newest_first: Sequence[tuple[str, int]]) -> set[str]:
    """Return the ID of each hour's newest backup, for the day before the newest one."""
    by_hour: dict[int, str] = {}
    for backup_id, time_ms in newest_first:
        if newest_first[0][1] - time_ms <= 24 * HOUR_MS:
            by_hour.setdefault(time_ms // HOUR_MS, backup_id)
    return set(by_hour.values())
