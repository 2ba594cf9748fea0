"""Exclude damaged uploads from the streams, and keep the log on both sides restorable.

A stream starts again after its damaged batch, so a restore needs a later base. The intact log before the damage becomes
a separate stream that has ended.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.core.backups.volumes.base_backups import list_bases, list_streams
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.wal.batches import WalBatch, index_uploads, list_batches
from cloudless.core.backups.wal.streams import STREAMS_MAX, end_stream, update_archive
from cloudless.core.model import BackupRepository
from cloudless.core.model.storage.wal_archive import WalStream

END_REASON = "the archive is damaged"


@dataclass(frozen=True, slots=True)
class _CheckedUploads:
    index: Mapping[str, Sequence[WalBatch]]
    damaged_ids: Collection[str]

    def list_damaged(self, stream: WalStream) -> list[WalBatch]:
        return [batch for batch in list_batches(self.index, stream) if batch.snapshot.id in self.damaged_ids]


def exclude_damaged(
    repository: BackupRepository,
    snapshots: Sequence[ResticSnapshot],
    damaged_ids: Collection[str],
    now_ms: int,
    gap: str = "a check found damaged data in the target",
) -> BackupRepository:
    """Record the result of a check. A damaged upload that a later upload has replaced has no effect."""
    uploads = _CheckedUploads(index_uploads(snapshots), damaged_ids)
    if not any(map(uploads.list_damaged, list_streams(repository))):
        return repository
    repository = end_stream(repository, END_REASON)
    parts = [part for stream in list_streams(repository) for part in _split_stream(repository, stream, uploads)]
    return update_archive(repository, streams=tuple(parts[-STREAMS_MAX:]), gap=gap, gap_at_ms=now_ms)


def _split_stream(repository: BackupRepository, stream: WalStream, uploads: _CheckedUploads) -> Iterator[WalStream]:
    """Yield the restorable part before each damaged batch, and then the rest of the stream."""
    for damaged in uploads.list_damaged(stream):
        part = _find_intact_part(stream, damaged, uploads)
        if part is not None and list_bases(repository, part):
            yield part
        start_ms = max(stream.started_at_ms, damaged.uploaded_at_ms)
        stream = replace(stream, started_at_ms=start_ms, damaged_until_ms=damaged.stream.archived_until_ms)
    if stream.damaged_until_ms and not list_batches(uploads.index, stream):
        # The time of an idle database has advanced without uploads, but a replay needs at least one.
        stream = replace(stream, started_at_ms=max(stream.started_at_ms, stream.archived_until_ms + 1))
    yield stream


def _find_intact_part(stream: WalStream, damaged: WalBatch, uploads: _CheckedUploads) -> WalStream | None:
    """The part can end with an earlier upload of the damaged batch."""
    times_ms = {upload.stream.archived_until_ms for upload in uploads.index[stream.original_id]}
    for until_ms in sorted(times_ms, reverse=True):
        if stream.damaged_until_ms < until_ms < damaged.stream.archived_until_ms:
            part = _build_part(stream, until_ms)
            if not uploads.list_damaged(part):
                return part
    return None


def _build_part(stream: WalStream, until_ms: int) -> WalStream:
    return replace(
        stream,
        id=f"{stream.original_id}-{until_ms}",
        parent_id=stream.original_id,
        node_id="",
        archived_until_ms=until_ms,
        uploaded_until_ms=until_ms,
        end_reason=END_REASON,
    )
