"""Find the restores, failovers and verifications that could not replay a repository's write-ahead log."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cloudless.core.backups.volumes.base_backups import list_streams
from cloudless.core.backups.volumes.replay_result import REPLAY_ERROR
from cloudless.core.model import BackupRepository, RestorePhase, VolumeRecord, VolumeRestore
from cloudless.core.state.cluster_view import View, find_record, list_records


class ReplayFailure(NamedTuple):
    """`ordered_at_ms` is the start of the restore or the failover."""

    ordered_at_ms: int
    stream_id: str
    error: str


def is_replay_error(message: str) -> bool:
    return REPLAY_ERROR in message


def list_replay_failures(view: View, repository: BackupRepository) -> list[ReplayFailure]:
    """Return the failed restores and failovers, oldest first, unless a later restore has replayed the same stream."""
    if repository.wal is None:
        return []
    restores = _list_restores(view, repository)
    failures = list(_find_failed_failover(view, repository))
    for restore in restores:
        if restore.phase is RestorePhase.FAILED and is_replay_error(restore.message):
            failures.append(ReplayFailure(restore.ordered_at_ms, restore.source.wal_stream_id, restore.message))
    completed = [restore for restore in restores if restore.phase is RestorePhase.COMPLETED]
    return sorted(failure for failure in failures if not _is_superseded(failure, completed))


def has_failed_verification(repository: BackupRepository) -> bool:
    """Return whether the last verification has failed in its replay, or its error may hide an earlier such failure."""
    status = repository.verification
    if is_replay_error(status.error):
        return True
    # A backup that fails its check has been replayed, and is no longer a base.
    has_failed_check = any(snapshot.check_failed for snapshot in repository.snapshots[-1:])
    return status.failures > 1 and not has_failed_check


def _list_restores(view: View, repository: BackupRepository) -> list[VolumeRestore]:
    """Restores under another name and clones are included."""
    restores = (volume.restore for volume in list_records(view, VolumeRecord) if volume.restore is not None)
    return [restore for restore in restores if restore.source.repository_id == repository.id]


def _find_failed_failover(view: View, repository: BackupRepository) -> Iterator[ReplayFailure]:
    """A finished replay clears the switch's stream ID, so the stream is identified by its start."""
    volume = find_record(view, VolumeRecord, repository.namespace, repository.volume)
    if volume is None or (switch := volume.switch) is None or not switch.replay_error:
        return
    earlier = [stream for stream in list_streams(repository) if stream.started_at_ms <= switch.ordered_at_ms]
    if earlier and repository.volume_id in (volume.id, switch.id):
        yield ReplayFailure(switch.ordered_at_ms, earlier[-1].id, switch.replay_error)


def _is_superseded(failure: ReplayFailure, completed: list[VolumeRestore]) -> bool:
    later = (restore for restore in completed if restore.ordered_at_ms > failure.ordered_at_ms)
    return any(restore.source.wal_stream_id == failure.stream_id for restore in later)
