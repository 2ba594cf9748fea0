"""Plan and summarize the point-in-time recovery of a project's PostgreSQL databases."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.core.backups.volumes.catalog import is_paused, list_repositories
from cloudless.core.backups.volumes.methods import is_captured_alone
from cloudless.core.backups.volumes.placement import Assignment, list_assignments
from cloudless.core.backups.volumes.requests import explain_missing_volume
from cloudless.core.backups.volumes.schedule import compute_next_verification_ms
from cloudless.core.backups.wal import sources
from cloudless.core.backups.wal.failover import describe_replay
from cloudless.core.backups.wal.periods import find_withdrawal, list_periods, list_restorable_periods
from cloudless.core.backups.wal.streams import get_archive
from cloudless.core.model import NamespaceRecord, VolumeProfile, VolumeRecord
from cloudless.core.protection.database_bases import explain_missing_base, list_base_risks, plan_base
from cloudless.core.state.cluster_view import View
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.durations import format_age
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.database_detection import POSTGRESQL
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import FieldViolation, InvalidSpec

_STARTING = "its stream and base backup are starting"
_STOPPING = "streaming was turned off, but the role cloudless_wal has not been removed yet"


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedDatabase:
    """`project_protection.proto` describes the fields."""

    volume: str
    is_streamed: bool
    obstacle: str
    failover_note: str
    backup_notes: tuple[str, ...]


def plan_databases(
    view: View, namespace: str, profiles: Mapping[str, VolumeProfile], with_standby: Collection[str], now_ms: int
) -> Iterator[PlannedDatabase]:
    """`profiles` has new measurements by volume ID. The volumes `with_standby` are about to get a standby."""
    for entry in _list_databases(view, namespace, profiles, now_ms):
        volume = entry.volume
        base = plan_base(view, entry, profiles, gets_standby=volume.name in with_standby)
        yield PlannedDatabase(
            volume=volume.name,
            is_streamed=bool(sources.get_window_s(view, namespace, volume.name)),
            obstacle=_find_obstacle(view, entry, profiles) or base.obstacle,
            backup_notes=base.notes,
            failover_note=describe_replay(view, volume) if volume.protection or volume.name in with_standby else "",
        )


def apply_wal_settings(view: View, record: NamespaceRecord, window_s: float, names: Sequence[str]) -> NamespaceRecord:
    """Raises Conflict, InvalidSpec or NotFound."""
    if not window_s:
        return replace(record, wal_window_s=0.0, wal_volumes=())
    if not sources.WINDOW_RANGE_S[0] <= window_s <= sources.WINDOW_RANGE_S[1]:
        raise InvalidSpec([FieldViolation("wal_window_s", "must be between one hour and 35 days, such as --pitr 7d")])
    for name in names:
        if find_volume(view, record.name, name) is None:
            raise explain_missing_volume(record.name, name)
    return replace(record, wal_window_s=window_s, wal_volumes=tuple(sorted(set(names))))


def describe_restorable(view: View, namespace: str, now_ms: int) -> Iterator[str]:
    for entry in _list_databases(view, namespace, {}, now_ms):
        periods = list_restorable_periods(view, filter(None, [entry.repository]))
        if periods and not _explain_unprotected(view, entry):
            since, age = format_backup_time(periods[-1].from_ms), format_age(periods[-1].until_ms, now_ms)
            text = f"volume {entry.volume.name} can be restored to any second from {since} until {age} ago"
            related = list_repositories(view, namespace, entry.volume.name)
            has_earlier = len(list_restorable_periods(view, related)) > 1
            yield f"{text}; `cloudless backup status` lists earlier periods" if has_earlier else text


def find_replay_error(view: View, volume: VolumeRecord) -> str:
    """Return why the newest part of a volume's log cannot be replayed, or ""."""
    own = (other for other in list_repositories(view, volume.namespace, volume.name) if other.volume_id == volume.id)
    periods = list_periods(view, own)
    withdrawal = find_withdrawal(view, periods[-1]) if periods else None
    return withdrawal.error if withdrawal is not None and withdrawal.remainder is None else ""


def list_database_gaps(view: View, namespace: str, now_ms: int) -> Iterator[str]:
    for entry in _list_databases(view, namespace, {}, now_ms):
        if reason := _explain_unprotected(view, entry):
            yield f"volume {entry.volume.name} has no point-in-time recovery: {reason}"
            continue
        yield from list_base_risks(view, entry)
        if _is_verified_by_reading(entry):
            yield (
                f"the replay of the log of volume {entry.volume.name} was not tested, because no node has space for a "
                "second copy; a restore needs that space too"
            )
        if entry.volume.protection is not None and len(list(list_stored_volumes(view, namespace))) > 1:
            yield describe_replay(view, entry.volume)


def list_pending_streams(view: View, namespace: str, now_ms: int) -> list[str]:
    """Return the volumes whose streaming can be expected to start or stop without a user."""
    return [
        entry.volume.name
        for entry in _list_databases(view, namespace, {}, now_ms)
        if _explain_unprotected(view, entry) in (_STARTING, _STOPPING) or _awaits_first_replay(view, entry, now_ms)
    ]


def _awaits_first_replay(view: View, entry: Assignment, now_ms: int) -> bool:
    repository = entry.repository
    if repository is None or repository.verification.failures or _explain_unprotected(view, entry):
        return False
    if any(base.verified_at_ms for period in list_periods(view, [repository]) for base in period.bases):
        return False
    due_ms = compute_next_verification_ms(view, repository, entry.policy, now_ms)
    return due_ms is not None and due_ms <= now_ms


def _is_verified_by_reading(entry: Assignment) -> bool:
    snapshots = entry.repository.snapshots if entry.repository is not None else ()
    verified = [snapshot for snapshot in snapshots if snapshot.verified_at_ms]
    return bool(verified) and verified[-1].verified_by_reading


def _explain_unprotected(view: View, entry: Assignment) -> str:
    volume, repository = entry.volume, entry.repository
    if repository is not None and sources.needs_cleanup(view, repository):
        is_running = sources.find_server_task(view, volume) is not None
        obstacle = get_archive(repository).receive_error if is_running else "the database is not running"
        return f"{_STOPPING}: {obstacle}" if obstacle else _STOPPING
    if not sources.get_window_s(view, volume.namespace, volume.name):
        return f"run `cloudless protect {volume.namespace} --pitr 7d`"
    if repository is None or not entry.policy.enabled or is_paused(view):
        return "its backups are disabled or paused"
    archive = get_archive(repository)
    if reason := _find_obstacle(view, entry, {}) or archive.upload_error or archive.receive_error:
        return reason
    if error := find_replay_error(view, volume):
        command = f"cloudless backup verify {qualified(volume.namespace, volume.name)}"
        return f"the last attempt to restore or replay it failed: {error}; fix the cause, and run `{command}`"
    if any(not period.stream.end_reason for period in list_periods(view, [repository])):
        return ""
    if sources.find_server_task(view, volume) is None:
        return "the database is not running"
    return "its base backup has failed" if repository.backup.error else _STARTING


def _find_obstacle(view: View, entry: Assignment, profiles: Mapping[str, VolumeProfile]) -> str:
    if is_captured_alone(entry.policy):
        return explain_missing_base(view, entry, profiles)
    if entry.repository is None:
        return sources.find_obstacle(view, entry.volume, "")
    return sources.find_obstacle(view, entry.volume, entry.repository.target) or get_archive(entry.repository).obstacle


def _list_databases(
    view: View, namespace: str, profiles: Mapping[str, VolumeProfile], now_ms: int
) -> Iterator[Assignment]:
    for entry in list_assignments(view, now_ms, namespace):
        profile = profiles.get(entry.volume.id) or (entry.repository.profile if entry.repository else None)
        database = profile.database if profile is not None else entry.volume.database
        if database == POSTGRESQL or sources.get_window_s(view, namespace, entry.volume.name):
            yield entry
