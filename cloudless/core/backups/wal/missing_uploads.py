"""Infer the uploads that a repository lacks from the streams in its record, which does not list the uploads.

Each gap is represented by a placeholder, so that `damage.exclude_damaged` can treat it like a damaged upload.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from cloudless.core.backups.volumes.base_backups import list_streams
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.wal.batches import WalBatch, format_batch_tags, index_uploads, list_batches
from cloudless.core.backups.wal.segments import shift_segment
from cloudless.core.model import BackupRepository
from cloudless.core.model.storage.wal_archive import WalStream

_LAST_SEGMENT = "F" * 24


def infer_missing_uploads(repository: BackupRepository, listed: Sequence[ResticSnapshot]) -> list[ResticSnapshot]:
    """A gap at the start of a stream is found only until the first part of that stream has expired."""
    index = index_uploads(listed)
    return [gap for stream in list_streams(repository) for gap in _find_gaps(repository, stream, index)]


def _find_gaps(
    repository: BackupRepository, stream: WalStream, index: Mapping[str, Sequence[WalBatch]]
) -> Iterator[ResticSnapshot]:
    stored_until_ms = min(stream.uploaded_until_ms, stream.archived_until_ms)
    if stored_until_ms <= stream.damaged_until_ms:
        return
    batches = list_batches(index, stream)
    if batches and _has_whole_history(repository, stream) and batches[0].first_segment > stream.first_segment:
        yield _build_placeholder(stream, stream.first_segment, 1, _get_first_upload_ms(index, batches[0]))
    for earlier, later in pairwise(batches if stream.segment_bytes else ()):
        segment_count = earlier.snapshot.size_bytes // stream.segment_bytes
        incomplete_segment = shift_segment(earlier.first_segment, segment_count - 1, stream.segment_bytes)
        if later.first_segment > incomplete_segment:
            first_segment = f"{earlier.first_segment}+"  # This sorts between the two batches.
            until_ms = earlier.stream.archived_until_ms + 1
            yield _build_placeholder(stream, first_segment, until_ms, _get_first_upload_ms(index, later))
    if not batches or batches[-1].stream.archived_until_ms < stored_until_ms:
        yield _build_placeholder(stream, _LAST_SEGMENT, stored_until_ms, stored_until_ms)


def _has_whole_history(repository: BackupRepository, stream: WalStream) -> bool:
    """Expiry moves the start of a stream to the time of a backup."""
    has_expired = any(snapshot.captured_at_ms == stream.started_at_ms for snapshot in repository.snapshots)
    return bool(stream.first_segment) and not stream.damaged_until_ms and not has_expired


def _get_first_upload_ms(index: Mapping[str, Sequence[WalBatch]], batch: WalBatch) -> int:
    uploads = index[batch.stream.id]
    return min(upload.uploaded_at_ms for upload in uploads if upload.first_segment == batch.first_segment)


def _build_placeholder(stream: WalStream, first_segment: str, until_ms: int, time_ms: int) -> ResticSnapshot:
    uploaded = replace(stream, id=stream.original_id, archived_until_ms=until_ms)
    tags = format_batch_tags(uploaded, first_segment, 0)
    return ResticSnapshot(id=f"{stream.id}-{until_ms}", time_ms=time_ms, tags=tags, file_count=0, size_bytes=0)
