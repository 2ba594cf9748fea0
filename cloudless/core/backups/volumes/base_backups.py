"""Find the backups onto which a write-ahead log can be replayed, and those that its window still needs."""

from __future__ import annotations

from cloudless.core.backups.volumes.presets import is_dump
from cloudless.core.backups.volumes.snapshot_tags import LIVE_METHOD
from cloudless.core.model import BackupRepository, VolumeSnapshot
from cloudless.core.model.storage.wal_archive import WalStream

DAY_MS = 86_400_000


def list_streams(repository: BackupRepository) -> tuple[WalStream, ...]:
    return repository.wal.streams if repository.wal is not None else ()


def list_bases(repository: BackupRepository, stream: WalStream) -> list[VolumeSnapshot]:
    """Return the good file backups that were captured during a stream, oldest first."""
    return [
        snapshot
        for snapshot in repository.snapshots
        if snapshot.wal_stream_id in ("", stream.original_id)
        and stream.started_at_ms <= snapshot.captured_at_ms
        and (not stream.end_reason or snapshot.captured_at_ms <= stream.archived_until_ms)
        and not (is_dump(snapshot.method) or snapshot.method == LIVE_METHOD)
        and not (snapshot.damage or snapshot.deleting or snapshot.check_failed or snapshot.unrequested_at_ms)
    ]


def select_needed_bases(repository: BackupRepository) -> set[str]:
    """Return each stream's first base of each day. The start of a stream advances as its log expires."""
    needed: dict[tuple[str, int], str] = {}
    for stream in list_streams(repository):
        for base in list_bases(repository, stream):
            needed.setdefault((stream.id, base.captured_at_ms // DAY_MS), base.id)
    return set(needed.values())
