"""Complete the record of a log with the uploads that are found in the target."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from cloudless.core.backups.volumes.base_backups import list_streams
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.wal.batches import index_uploads
from cloudless.core.backups.wal.streams import STREAMS_MAX, update_archive
from cloudless.core.model import BackupRepository


def adopt_batches(repository: BackupRepository, snapshots: Iterable[ResticSnapshot]) -> BackupRepository:
    """Record the uploads and the streams that a restored cluster state does not list."""
    streams = {stream.id: stream for stream in list_streams(repository)}
    if not streams:
        return repository
    image = list_streams(repository)[-1].image
    for stream_id, uploads in index_uploads(snapshots).items():
        found = replace(uploads[-1].stream, image=image, end_reason="the stream was found in the target")
        known = streams.get(stream_id, found)
        if found.archived_until_ms > known.uploaded_until_ms:
            streams[stream_id] = replace(known, archived_until_ms=max(known.archived_until_ms, found.archived_until_ms))
    ordered = sorted(streams.values(), key=lambda stream: (not stream.end_reason, stream.started_at_ms))
    return update_archive(repository, streams=tuple(ordered[-STREAMS_MAX:]))
