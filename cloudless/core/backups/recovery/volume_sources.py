"""Select the backup from which a volume of the original cluster is restored."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from itertools import combinations

from cloudless.core.backups.restores.backup_selection import Backup, explain_skipped
from cloudless.core.backups.restores.point_in_time import extend_with_log
from cloudless.core.backups.restores.requests import plan_restore
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.live_copies import describe_doubt, is_unconfirmed
from cloudless.core.backups.volumes.snapshot_tags import DUMP_METHOD
from cloudless.core.backups.volumes.suspicious_backups import describe_shrinkage
from cloudless.core.model import BackupRepository, RestoreSource, VolumeRecord
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View
from cloudless.core.state.preview_catalog import list_production_volumes
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.recovery_state import is_lost_node
from cloudless.core.volumes.restore_state import find_restore, has_unfinished_restore, is_undone
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Conflict


def list_recovery_volumes(view: View) -> list[VolumeRecord]:
    """Return the volumes that have data or are waiting for a restore to provide it."""
    volumes = list_production_volumes(view)
    return [volume for volume in volumes if volume.node_id or has_unfinished_restore(volume)]


def needs_restore(volume: VolumeRecord) -> bool:
    node_id = volume.node_id or (volume.restore.node_id if volume.restore is not None else "")
    return is_lost_node(node_id) and find_restore(volume) is None


def list_source_repositories(view: View, volume: VolumeRecord) -> list[BackupRepository]:
    """Return the volume's own repositories that have outlived the hosts."""
    if not volume.node_id:  # a user has abandoned that data and selected another backup
        return []
    repositories = catalog.list_repositories(view, volume.namespace, volume.name)
    return [record for record in repositories if record.volume_id == volume.id and not catalog.is_lost(view, record)]


def list_fallback_repositories(view: View, volume: VolumeRecord, at_ms: int = 0) -> list[BackupRepository]:
    """Return the repositories from before a data upgrade, unless any data has been backed up since that upgrade."""
    other = volume.other_version
    if other is None or not volume.node_id or find_restored_backup(view, volume) is not None:
        return []
    related = catalog.list_repositories(view, volume.namespace, volume.name)
    for repository in (record for record in related if record.volume_id != other.directory_id):
        since_ms = 0 if repository.volume_id == volume.id else other.switched_at_ms
        times_ms = (snapshot.captured_at_ms for snapshot in repository.snapshots)
        if any(since_ms <= time_ms and not 0 < at_ms < time_ms for time_ms in times_ms):
            return []
    return list_source_repositories(view, replace(volume, id=other.directory_id))


def list_recovery_repositories(view: View, volume: VolumeRecord) -> list[BackupRepository]:
    return [*list_source_repositories(view, volume), *list_fallback_repositories(view, volume)]


def select_recovery_backup(view: View, volume: VolumeRecord, excluded_ids: Collection[str], at_ms: int = 0) -> Backup:
    """Like `select_backup`, but return to the previous version if an upgrade has no backup yet."""
    fallbacks = list_fallback_repositories(view, volume, at_ms)
    if any(catalog.list_restorable(view, repository) for repository in fallbacks):
        volume = replace(volume, id=fallbacks[0].volume_id, other_version=None)
    return select_backup(view, volume, excluded_ids, at_ms)


def select_backup(view: View, volume: VolumeRecord, excluded_ids: Collection[str] = (), at_ms: int = 0) -> Backup:
    """Return the volume's newest good backup. Raises Conflict if the volume cannot be restored automatically.

    A backup that failed its verification or was interrupted is selected only if there is no other backup. The
    repositories in `excluded_ids` are ignored, and so are the backups after `at_ms` if it is set.

    A volume that was not backed up since it was restored gets the same backup again. Other backups of earlier volumes
    with the same name contain data that a user has replaced, so only a user may select them.
    """
    backups = (
        Backup(repository, snapshot)
        for repository in list_source_repositories(view, volume)
        if repository.id not in excluded_ids
        for snapshot in catalog.list_restorable(view, repository)
        if not snapshot.unrequested_at_ms and not 0 < at_ms < snapshot.captured_at_ms
    )
    backup = max(
        backups,
        key=lambda backup: (
            not explain_skipped(view, backup),
            backup.repository.generation,
            backup.snapshot.captured_at_ms,
        ),
        default=find_restored_backup(view, volume),
    )
    name = qualified(volume.namespace, volume.name)
    if backup is None:
        raise _explain_missing_backup(view, volume, at_ms)
    policy = catalog.resolve_policy(view, volume.namespace, backup.repository.volume)
    if backup.snapshot.method == DUMP_METHOD and not policy.restore_command:
        raise Conflict(
            "the backup is a dump, and the volume has no restore command",
            hint=f"run `cloudless backup enable {name} --restore-command COMMAND`, "
            f"then run `cloudless backup restore {name}`",
        )
    return backup


def _explain_missing_backup(view: View, volume: VolumeRecord, at_ms: int) -> Conflict:
    name, period = qualified(volume.namespace, volume.name), " from that time" if at_ms else ""
    related = catalog.list_repositories(view, volume.namespace, volume.name)
    earlier = [repository for repository in related if catalog.list_restorable(view, repository)]
    other = volume.other_version
    if other is not None and any(record in earlier for record in list_fallback_repositories(view, volume, at_ms)):
        time = format_backup_time(other.switched_at_ms)
        return Conflict(
            f"the volume has no backup{period} with its PostgreSQL {other.current_major} data, which dates from {time}",
            hint=f"to return to PostgreSQL {other.major}, run `cloudless backup restore {name} --at TIME` with the "
            "last earlier time in `cloudless backup status`, and then `cloudless rollback`",
        )
    hint = f"run `cloudless volume release {name}` to start with an empty volume"
    if earlier:
        hint += f", or `cloudless backup restore {name}` to select another backup of a volume with this name"
        period = period or " of its current data"
    return Conflict(f"the volume has no backup{period}", hint=hint)


def build_recovery_source(volume: VolumeRecord, backup: Backup, at_ms: int = 0) -> RestoreSource:
    """A repeated restore stops at the same time as before, because the rest of that log may contain a mistake."""
    is_own = volume.node_id and backup.repository.volume_id == volume.id
    if volume.restore is not None and not is_own and volume.restore.source.snapshot_id == backup.snapshot.id:
        return volume.restore.source
    return extend_with_log(backup, at_ms)


def map_backup_times(view: View) -> dict[str, int]:
    """Return the time of the backup that each volume would get after the loss of all hosts, or 0 if there is none."""
    on_nodes = {record.id for record in catalog.list_repositories(view) if catalog.find_storage_node(record)}
    times_ms = {}
    for volume in list_recovery_volumes(view):
        name = qualified(volume.namespace, volume.name)
        try:
            repository, snapshot = select_recovery_backup(view, volume, on_nodes)
            times_ms[name] = 0 if repository.id in on_nodes else snapshot.captured_at_ms
        except Conflict:
            times_ms[name] = 0
    return times_ms


def map_repository_paths(view: View, target_name: str) -> dict[str, list[str]]:
    """Return the paths of the repositories of each volume whose backups are all in this target."""
    paths = {}
    for volume in list_recovery_volumes(view):
        repositories = list_recovery_repositories(view, volume)
        external = [record for record in repositories if record.snapshots and not catalog.find_storage_node(record)]
        if {record.target for record in external} == {target_name}:
            paths[qualified(volume.namespace, volume.name)] = list(map(catalog.format_repository_path, external))
    return paths


def find_restored_backup(view: View, volume: VolumeRecord) -> Backup | None:
    """Return the backup of the volume's last restore request, if that backup is still usable."""
    source = volume.restore.source if volume.restore is not None and not is_undone(volume) else None
    if source is None or (repository := catalog.find_repository(view, volume.namespace, source.repository_id)) is None:
        return None
    snapshots = catalog.list_restorable(view, repository)
    return next((Backup(repository, snapshot) for snapshot in snapshots if snapshot.id == source.snapshot_id), None)


def plan_volume_recovery(
    view: View,
    namespace: str,
    name: str,
    order_id: str,
    now_ms: int,
    excluded_ids: Collection[str] = (),
    at_ms: int = 0,
) -> Change | None:
    """Return the restore request for a lost volume, or None if the volume does not need one. Raises Conflict."""
    stored = find_volume(view, namespace, name)
    if stored is None or not needs_restore(stored.record):
        return None
    backup = select_recovery_backup(view, stored.record, excluded_ids, at_ms)
    source = build_recovery_source(stored.record, backup, at_ms)
    return plan_restore(view, namespace, {name: source}, order_id, now_ms)


def list_backup_warnings(view: View, volumes: Sequence[VolumeRecord]) -> Iterator[str]:
    """Yield the reasons why a user should check the restored data."""
    backups = {
        qualified(volume.namespace, volume.name): backup
        for volume in volumes
        if (backup := find_restored_backup(view, volume)) is not None
    }
    for name, (repository, snapshot) in backups.items():
        if snapshot.check_failed:
            yield f"the backup of volume {name} failed its last verification"
        if is_unconfirmed(snapshot):
            yield f"the backup of volume {name} {describe_doubt(snapshot)}"
        if shrinkage := describe_shrinkage(repository, snapshot):
            yield f"the backup of volume {name} {shrinkage}"
        if any(other.damage and other.captured_at_ms > snapshot.captured_at_ms for other in repository.snapshots):
            yield f"a newer backup of volume {name} is damaged or missing from the target"
        related = catalog.list_repositories(view, repository.namespace, repository.volume)
        newer = (
            Backup(record, other)
            for record in related
            if record.volume_id == repository.volume_id
            for other in catalog.list_restorable(view, record)
            if other.captured_at_ms > snapshot.captured_at_ms
        )
        for reason in sorted({explain_skipped(view, other) for other in newer} - {""}):
            yield f"a newer backup of volume {name} was skipped, because {reason}"
    runs = {name: {snapshot.run_id for snapshot in backup.repository.snapshots} for name, backup in backups.items()}
    for first, second in combinations(backups, 2):
        if backups[first].snapshot.run_id != backups[second].snapshot.run_id and runs[first] & runs[second]:
            yield (
                f"the volumes {first} and {second} are usually backed up together, but their newest backups are from "
                "different times; use `cloudless backup restore --at` if their data must match"
            )
