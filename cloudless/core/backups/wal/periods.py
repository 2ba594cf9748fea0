"""List the periods in which a database can be restored to any time."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.base_backups import list_bases, list_streams
from cloudless.core.backups.wal.sources import find_server_task
from cloudless.core.backups.wal.streams import get_archive
from cloudless.core.model import BackupRepository, VolumeSnapshot
from cloudless.core.model.storage.wal_archive import WalStream
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.restore_state import list_active_sources


class WalPeriod(NamedTuple):
    """`bases` is sorted from oldest to newest, and is not empty."""

    repository: BackupRepository
    stream: WalStream
    bases: Sequence[VolumeSnapshot]

    @property
    def from_ms(self) -> int:
        return self.bases[0].captured_at_ms

    @property
    def until_ms(self) -> int:
        return max(self.stream.archived_until_ms, self.from_ms)


def list_periods(view: View, repositories: Iterable[BackupRepository]) -> list[WalPeriod]:
    """Return the periods, oldest first."""
    periods = (
        WalPeriod(repository, stream, bases)
        for repository in repositories
        for stream in list_streams(repository)
        if stream.archived_until_ms and catalog.list_restorable(view, repository)
        if (bases := list_bases(repository, stream))
    )
    return sorted(periods, key=lambda period: period.from_ms)


def find_base_stream(repository: BackupRepository, snapshot: VolumeSnapshot) -> WalStream | None:
    """Return the stream whose archived log continues after a backup."""
    later = [stream for stream in list_streams(repository) if stream.archived_until_ms > snapshot.captured_at_ms]
    return next((stream for stream in reversed(later) if snapshot in list_bases(repository, stream)), None)


def is_growing(view: View, period: WalPeriod) -> bool:
    """Return whether an upload can be expected to extend a period to the present."""
    volume = catalog.find_source_volume(view, period.repository)
    if volume is None or period.stream.end_reason or get_archive(period.repository).failing_since_ms:
        return False
    return find_server_task(view, volume) is not None


def is_upload_awaited(view: View, repository: BackupRepository, stream: WalStream) -> bool:
    """Return whether a restore or a new base backup needs a part of the log that the target does not have yet."""
    times_ms = [source.captured_at_ms for source, _ in list_active_sources(view) if source.wal_stream_id == stream.id]
    times_ms += [base.captured_at_ms + 1 for base in list_bases(repository, stream)[-1:]]
    return stream.archived_until_ms < max(times_ms, default=1)
