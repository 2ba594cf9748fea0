"""Expire the log that is older than its window. The record changes first, and the uploads are removed afterward."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.base_backups import DAY_MS, list_bases, list_streams
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.wal.batches import index_uploads, list_batches, parse_batch, select_batches
from cloudless.core.backups.wal.streams import end_stream, get_archive, update_archive
from cloudless.core.model import BackupRepository
from cloudless.core.state.cluster_view import View

PRUNE_AFTER_UPLOADS = 60
"""Each upload adds an index file, which all later uploads must read."""
PRUNING_RETRY_MS = 900_000


def is_pruning_due(view: View, repository: BackupRepository, now_ms: int) -> bool:
    archive = get_archive(repository)
    if is_being_read(view, repository) or not catalog.can_prune(view, repository.target):
        return False
    elapsed_ms = abs(now_ms - (archive.pruned_at_ms or repository.created_at_ms))
    if archive.pruning_error or archive.upload_count >= PRUNE_AFTER_UPLOADS:
        return elapsed_ms >= PRUNING_RETRY_MS
    return elapsed_ms >= DAY_MS and any(stream.archived_until_ms for stream in archive.streams)


def request_log_check(repository: BackupRepository) -> BackupRepository:
    """Make a pruning due, which starts with a check."""
    return update_archive(repository, checked_at_ms=0, pruned_at_ms=1, upload_count=PRUNE_AFTER_UPLOADS)


def is_being_read(view: View, repository: BackupRepository) -> bool:
    is_restored = (repository.namespace, repository.id) in catalog.list_restore_sources(view)
    return is_restored or bool(repository.verification.phase)


def expire_streams(repository: BackupRepository, view: View, now_ms: int) -> BackupRepository:
    """Start each stream at its last base before the window. The log after the volume's newest backup never expires."""
    related = catalog.list_repositories(view, repository.namespace, repository.volume)
    backups = (snapshot for other in related for snapshot in catalog.list_restorable(view, other))
    newest_ms = max((snapshot.captured_at_ms for snapshot in backups if snapshot.verified_at_ms), default=0)
    cutoff_ms = min(now_ms - int(1000 * get_archive(repository).window_s), newest_ms)
    kept = []
    for stream in list_streams(repository):
        if not stream.end_reason or max(stream.started_at_ms, stream.archived_until_ms) >= cutoff_ms:
            earlier = (
                base.captured_at_ms for base in list_bases(repository, stream) if base.captured_at_ms < cutoff_ms
            )
            kept.append(replace(stream, started_at_ms=max(earlier, default=stream.started_at_ms)))
    return update_archive(repository, streams=tuple(kept))


def exclude_all(repository: BackupRepository, now_ms: int) -> BackupRepository:
    """End all periods of a deleted archive. A stream remains until its receiver has deleted its files."""
    reason = "its repository was deleted from the target"
    received = (stream for stream in list_streams(end_stream(repository, reason)) if stream.node_id)
    emptied = tuple(replace(stream, started_at_ms=now_ms, archived_until_ms=0) for stream in received)
    return update_archive(repository, streams=emptied, gap=reason, gap_at_ms=now_ms)


def select_unneeded(repository: BackupRepository, snapshots: Sequence[ResticSnapshot]) -> set[str]:
    """Return the IDs of the uploads that have been replaced or have expired."""
    index = index_uploads(snapshots)
    needed = {
        batch.snapshot.id
        for stream in list_streams(repository)
        for batch in select_batches(list_batches(index, stream), stream.started_at_ms)
    }
    return {snapshot.id for snapshot in snapshots if parse_batch(snapshot)} - needed
