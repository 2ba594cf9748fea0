"""Decide whether the copy of a backup target is complete, and plan the records that follow its new address."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from cloudless.core import feature_gates, keys
from cloudless.core.backups.recovery.state_backups import get_status
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.base_backups import list_streams
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.volumes.targets import has_same_address
from cloudless.core.backups.wal.batches import WalBatch, index_uploads, list_batches
from cloudless.core.backups.wal.retention import exclude_all
from cloudless.core.backups.wal.segments import shift_segment
from cloudless.core.backups.wal.streams import to_wal_repository
from cloudless.core.model import BackupRepository, BackupTargetRecord, StateBackupStatus
from cloudless.core.model.storage.wal_archive import WalStream
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, feature_level_of, record_unchanged
from cloudless.core.text.backup_labels import SHORT_ID_LENGTH, format_backup_time
from cloudless.core.text.qualified_names import qualified
from cloudless.core.versions import has_reached
from cloudless.errors import Conflict

LISTED_FAULTS_MAX = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpectedRepository:
    """What the cluster's records say about one restic repository of a target."""

    path: str
    title: str
    generation: int
    snapshot_ids: frozenset[str] = frozenset()
    streams: tuple[WalStream, ...] = ()
    is_required: bool = False


@dataclass(frozen=True, slots=True)
class CopyFault:
    repository: ExpectedRepository
    description: str

    def __str__(self) -> str:
        return f"{self.repository.path} ({self.repository.title}) {self.description}"


def is_move(view: View, target: BackupTargetRecord) -> bool:
    """Return whether these settings give a target with volume backups another address."""
    existing = catalog.find_target(view, target.name)
    if existing is None or has_same_address(existing, target):
        return False
    has_backups = any(repository.snapshots for repository in catalog.list_target_repositories(view, target.name))
    return has_backups and has_reached(feature_level_of(view), feature_gates.TARGET_MOVES)


def list_volume_repositories(view: View, target_name: str) -> Iterator[ExpectedRepository]:
    """Yield the backups and the logs of all volumes, including those that were replaced or deleted."""
    for record in catalog.list_target_repositories(view, target_name):
        name = qualified(record.namespace, record.volume)
        yield ExpectedRepository(
            path=catalog.format_repository_path(record),
            title=f"the backups of volume {name}",
            generation=record.generation,
            snapshot_ids=frozenset(snapshot.id for snapshot in catalog.list_restorable(view, record)),
        )
        if record.wal is not None:
            yield ExpectedRepository(
                path=_format_wal_path(record),
                title=f"the log of volume {name}",
                generation=record.generation,
                streams=tuple(stream for stream in list_streams(record) if _get_stored_until_ms(stream)),
            )


def explain_missing(
    expected: ExpectedRepository, copied: Sequence[ResticSnapshot] | None, original: Sequence[ResticSnapshot] | None
) -> str:
    """Return what a copy lacks, or "". A listing is None if its repository is missing or unreachable."""
    if copied is None:
        is_recorded = expected.is_required or expected.snapshot_ids or expected.streams
        return "is missing" if is_recorded or original is not None else ""
    required_ids = expected.snapshot_ids.union(snapshot.id for snapshot in original or ())
    if missing := sorted(required_ids.difference(snapshot.id for snapshot in copied)):
        return f"lacks {len(missing)} of {len(required_ids)} snapshots, such as {missing[0][:SHORT_ID_LENGTH]}"
    if original is not None:
        return ""
    uploads = index_uploads(copied)  # The records do not list the uploads of a log.
    for stream in expected.streams:
        if not _covers_stream(list_batches(uploads, stream), stream):
            return f"lacks a part of the log before {format_backup_time(_get_stored_until_ms(stream))}"
    return ""


def _covers_stream(batches: Sequence[WalBatch], stream: WalStream) -> bool:
    if not batches or batches[-1].stream.archived_until_ms < _get_stored_until_ms(stream):
        return False
    size = stream.segment_bytes
    return not size or all(
        later.first_segment <= shift_segment(earlier.first_segment, earlier.snapshot.size_bytes // size, size)
        for earlier, later in pairwise(batches)
    )


def _get_stored_until_ms(stream: WalStream) -> int:
    return min(stream.uploaded_until_ms, stream.archived_until_ms)


def build_incomplete_error(target: BackupTargetRecord, faults: Sequence[CopyFault]) -> Conflict:
    listed = [str(fault) for fault in faults[:LISTED_FAULTS_MAX]]
    if len(faults) > len(listed):
        listed.append(f"{len(faults) - len(listed)} more repositories are incomplete")
    return Conflict(
        f"backup target {target.name} was not moved, because the copy in {target.url} is incomplete: "
        + "; ".join(listed),
        hint=f"run `cloudless backup target pause {target.name}`, copy the files again, and repeat this command",
    )


def plan_moved_records(view: View, target: BackupTargetRecord, faults: Collection[CopyFault], now_ms: int) -> Change:
    """Make a new cluster state due. A log with an accepted fault starts over, because it must not continue a gap."""
    status = get_status(view, catalog.get_target(view, target.name))
    status = replace(status, url=target.url, attempted_at_ms=0, failures=0, error="", artifacts_due_ms=0)
    if faults:
        status = StateBackupStatus(target=target.name, url=target.url, maintenance_due_ms=now_ms)
    puts = [PutRecord(keys.state_backup(target.name), status)]
    paths = {fault.repository.path for fault in faults}
    for record in catalog.list_target_repositories(view, target.name):
        updated = exclude_all(record, now_ms) if _format_wal_path(record) in paths else record
        if catalog.format_repository_path(record) in paths:
            updated = replace(updated, needs_repair=True)
        if updated != record:
            puts.append(PutRecord(catalog.repository_key(record), updated))
    return Change(puts=tuple(puts), preconditions=tuple(record_unchanged(view, put.key) for put in puts))


def _format_wal_path(record: BackupRepository) -> str:
    return catalog.format_repository_path(to_wal_repository(record))
