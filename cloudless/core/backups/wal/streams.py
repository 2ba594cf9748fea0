"""Look up and update the streams in a repository's record."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.core.backups.volumes.base_backups import list_bases, list_streams
from cloudless.core.backups.volumes.schedule import is_requested
from cloudless.core.backups.volumes.transitions import ERROR_LENGTH_MAX, Operation, add_request, update_status
from cloudless.core.model import BackupRepository
from cloudless.core.model.storage.wal_archive import WalArchive, WalStream
from cloudless.core.text.control_characters import escape_controls

BASE_RETRY_MS = 600_000
LONG_OUTAGE_MS = 3_600_000
STREAMS_MAX = 100
"""Limits the size of the record. The oldest streams expire early."""


def get_archive(repository: BackupRepository) -> WalArchive:
    return repository.wal or WalArchive()


def to_wal_repository(repository: BackupRepository) -> BackupRepository:
    """Return a record that only identifies the log's restic repository. It is never stored."""
    return replace(repository, id=f"{repository.id}-wal", snapshots=(), wal=None)


def list_stored_parts(repository: BackupRepository) -> list[BackupRepository]:
    """Return a record for each restic repository that may exist for a volume's backups."""
    return [repository] if repository.wal is None else [repository, to_wal_repository(repository)]


def find_stream(repository: BackupRepository, stream_id: str) -> WalStream | None:
    return next((stream for stream in list_streams(repository) if stream.id == stream_id), None)


def find_open_stream(repository: BackupRepository) -> WalStream | None:
    return next((stream for stream in list_streams(repository) if not stream.end_reason), None)


def update_archive(repository: BackupRepository, **fields: Any) -> BackupRepository:
    return replace(repository, wal=replace(get_archive(repository), **fields))


def update_stream(repository: BackupRepository, stream_id: str, **fields: Any) -> BackupRepository:
    streams = (replace(other, **fields) if other.id == stream_id else other for other in list_streams(repository))
    return update_archive(repository, streams=tuple(streams))


def start_stream(repository: BackupRepository, stream: WalStream) -> BackupRepository:
    """Add a stream and request its base backup, unless a stream is open."""
    if find_open_stream(repository) is not None:
        return repository
    earlier = list_streams(repository)
    kept = (other for other in earlier if other.archived_until_ms or other.node_id)
    started = update_archive(repository, streams=(*kept, stream)[-STREAMS_MAX:])
    # A receiver that never works must neither displace the earlier streams nor cause one backup after another.
    is_futile = earlier and not earlier[-1].archived_until_ms and get_archive(repository).receive_error
    return started if is_futile else add_request(started, Operation.BACKUP)


def end_stream(repository: BackupRepository, reason: str, gap_at_ms: int = 0) -> BackupRepository:
    """End the open stream, if there is one. With `gap_at_ms`, the end is reported as a problem."""
    if (stream := find_open_stream(repository)) is None:
        return repository
    ended = update_stream(repository, stream.id, end_reason=reason)
    return update_archive(ended, gap=reason, gap_at_ms=gap_at_ms) if gap_at_ms else ended


def record_loss(repository: BackupRepository, stream_id: str, reason: str, now_ms: int) -> BackupRepository:
    """Report that a part of a stream cannot be restored, and end the stream if it is open."""
    reason = escape_controls(reason)[:ERROR_LENGTH_MAX]
    if (stream := find_stream(repository, stream_id)) is not None and not stream.end_reason:
        repository = end_stream(repository, reason)
    return update_archive(repository, gap=reason, gap_at_ms=now_ms)


def detach_streams(repository: BackupRepository) -> BackupRepository:
    """End the streams of a recovered cluster, whose receivers belong to the original cluster."""
    if repository.wal is None:
        return repository
    ended = list_streams(end_stream(repository, "the cluster was recovered"))
    streams = tuple(replace(stream, node_id="") for stream in ended)
    return update_archive(
        repository, streams=streams, receive_error="", upload_error="", upload_reason_code="", failing_since_ms=0
    )


def request_missing_base(repository: BackupRepository, now_ms: int) -> BackupRepository:
    """The base may have been deleted or damaged. A failed backup is retried without a request."""
    stream, backup = find_open_stream(repository), repository.backup
    if stream is None or list_bases(repository, stream) or is_requested(backup):
        return repository
    if backup.failures or repository.verification.failures or now_ms - backup.finished_at_ms < BASE_RETRY_MS:
        return repository
    return add_request(repository, Operation.BACKUP)


def complete_base_request(repository: BackupRepository, before: BackupRepository) -> BackupRepository:
    """Complete the request of a stream that started during a backup, if that backup can be the stream's base.

    `before` is the record at the start of the backup. With several new requests, one is a user's, so they stay pending.
    """
    stream, backup = find_open_stream(repository), repository.backup
    if stream is None or find_stream(before, stream.id) is not None or backup.requested != backup.completed + 1:
        return repository
    if not list_bases(repository, stream):
        return repository
    return update_status(repository, Operation.BACKUP, completed=backup.requested)


def record_upload(
    repository: BackupRepository, stream_id: str, until_ms: int, *, has_uploaded: bool
) -> BackupRepository:
    updated = update_stream(repository, stream_id, archived_until_ms=until_ms)
    if not has_uploaded:
        return updated
    updated = update_stream(updated, stream_id, uploaded_until_ms=until_ms)
    return update_archive(updated, upload_count=get_archive(updated).upload_count + 1)


def record_errors(repository: BackupRepository, now_ms: int, **errors: str) -> BackupRepository:
    updated = update_archive(
        repository, **{name: escape_controls(text)[:ERROR_LENGTH_MAX] for name, text in errors.items()}
    )
    archive = get_archive(updated)
    has_resumed = get_archive(repository).upload_error and not archive.upload_error
    if has_resumed and _should_end_backoff(repository, now_ms):
        updated = update_archive(updated, resumed_at_ms=now_ms)
    is_failing = archive.receive_error or archive.upload_error
    return update_archive(updated, failing_since_ms=(archive.failing_since_ms or now_ms) if is_failing else 0)


def _should_end_backoff(repository: BackupRepository, now_ms: int) -> bool:
    """An operation that has outlasted an earlier outage of the log has another fault, or the target is flapping."""
    archive = get_archive(repository)
    if now_ms - max(archive.failing_since_ms, archive.resumed_at_ms) >= LONG_OUTAGE_MS:
        return True
    operations = (repository.backup, repository.verification, repository.pruning)
    failing = (operation for operation in operations if operation.failures)
    return all(operation.failing_since_ms >= archive.resumed_at_ms for operation in failing)
