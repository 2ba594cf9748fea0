"""List the periods in which a database can be restored to any time.

A failed replay *withdraws* a period: it is no longer reported as restorable, but a user can still attempt a restore.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.base_backups import list_bases, list_streams
from cloudless.core.backups.volumes.live_copies import is_unconfirmed
from cloudless.core.backups.volumes.replay_failures import ReplayFailure, has_failed_verification, list_replay_failures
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


class Withdrawal(NamedTuple):
    """`remainder` is the end of the period, if a replay of that part has succeeded since the `error`."""

    error: str
    remainder: WalPeriod | None = None


def list_periods(view: View, repositories: Iterable[BackupRepository]) -> list[WalPeriod]:
    """Return the periods, oldest first. Withdrawn periods are included."""
    periods = (
        WalPeriod(repository, stream, bases)
        for repository in repositories
        for stream in list_streams(repository)
        if stream.archived_until_ms and catalog.list_restorable(view, repository)
        if (bases := _list_complete_bases(repository, stream))
    )
    return sorted(periods, key=lambda period: period.from_ms)


def find_withdrawal(view: View, period: WalPeriod) -> Withdrawal | None:
    """A failure also withdraws the other periods that were never replayed, because its cause may affect them too."""
    repository, stream, bases = period
    is_untested = not any(map(_get_replayed_at_ms, bases))
    is_newest = repository.snapshots[-1].captured_at_ms <= bases[-1].captured_at_ms or not stream.end_reason
    if has_failed_verification(repository) and (is_newest or is_untested):
        return Withdrawal(repository.verification.error)
    failures = list_replay_failures(view, repository)
    if own := [failure for failure in failures if failure.stream_id == stream.id]:
        return _withdraw_unconfirmed_part(period, own[-1])
    last_replay_ms = max(map(_get_replayed_at_ms, repository.snapshots))
    if is_untested and failures and failures[-1].ordered_at_ms >= last_replay_ms:
        return Withdrawal(failures[-1].error)
    return None


def list_restorable_periods(view: View, repositories: Iterable[BackupRepository]) -> list[WalPeriod]:
    """Return the periods without their withdrawn parts, oldest first."""
    restorable = []
    for period in list_periods(view, repositories):
        withdrawal = find_withdrawal(view, period)
        restorable.append(period if withdrawal is None else withdrawal.remainder)
    return [period for period in restorable if period is not None]


def find_base_stream(repository: BackupRepository, snapshot: VolumeSnapshot) -> WalStream | None:
    """Return the stream whose archived log continues after a backup."""
    later = [stream for stream in list_streams(repository) if stream.archived_until_ms > snapshot.captured_at_ms]
    return next((stream for stream in reversed(later) if snapshot in _list_complete_bases(repository, stream)), None)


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


def _list_complete_bases(repository: BackupRepository, stream: WalStream) -> list[VolumeSnapshot]:
    """An unconfirmed backup in place may have been read after its freeze had ended."""
    return [base for base in list_bases(repository, stream) if not is_unconfirmed(base)]


def _withdraw_unconfirmed_part(period: WalPeriod, failure: ReplayFailure) -> Withdrawal | None:
    """A verification confirms only the log after its base."""
    for index, base in enumerate(period.bases):
        if _get_replayed_at_ms(base) > failure.ordered_at_ms:
            remainder = period._replace(bases=period.bases[index:])
            return Withdrawal(failure.error, remainder) if index else None
    return Withdrawal(failure.error)


def _get_replayed_at_ms(base: VolumeSnapshot) -> int:
    """Return when a verification has last restored a base, which includes the replay of its log, or 0."""
    return 0 if base.verified_by_reading else base.verified_at_ms
