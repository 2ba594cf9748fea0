"""Reconcile the backups in a repository's record with the snapshots that are in the target."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot, is_complete, parse_tags
from cloudless.core.model import VolumeSnapshot

SNAPSHOTS_MAX = 300
"""The number of listed backups above which expired backups are no longer listed, and no snapshots are adopted."""
MISSING = "the backup is missing from the target"
CORRUPTED = "a check found that some of its data in the target is corrupted or missing"
SUSPECTED = "some of its data in the target is corrupted or missing"
"""A stored mark with this text may stem from a failed read. The next check confirms or clears it."""
CLOCK_SKEW_MAX_MS = 300_000
_TAG_LENGTH_MAX = 64


def merge_listing(
    recorded: Sequence[VolumeSnapshot], listed: Sequence[ResticSnapshot], now_ms: int, at_ms: int = 0
) -> tuple[VolumeSnapshot, ...]:
    """Mark the backups that have disappeared from the target, and adopt complete snapshots that are not recorded.

    Snapshots are not recorded if the leader failed during a backup, or if the cluster state was restored. If not all
    of them fit, those after `at_ms` are omitted first.
    """
    listed_ids, recorded_ids = {snapshot.id for snapshot in listed}, {snapshot.id for snapshot in recorded}
    merged = [
        _with_presence(snapshot, snapshot.id in listed_ids)
        for snapshot in recorded
        if snapshot.id in listed_ids or not snapshot.deleting
    ]
    found = (_adopt(snapshot, now_ms) for snapshot in listed if snapshot.id not in recorded_ids)
    newest_first = sort_snapshots(filter(None, found))[::-1]
    preferred_first = sorted(newest_first, key=lambda snapshot: 0 < at_ms < snapshot.captured_at_ms)
    return sort_snapshots((*merged, *preferred_first[: max(0, SNAPSHOTS_MAX - len(merged))]))


def list_incomplete(listed: Sequence[ResticSnapshot]) -> list[str]:
    """Return the IDs of the snapshots that failed backups have left, but none that a user has created or repaired."""
    own = (snapshot for snapshot in listed if parse_tags(snapshot) is not None and "repaired" not in snapshot.tags)
    return [snapshot.id for snapshot in own if not is_complete(snapshot)]


def sort_snapshots(snapshots: Iterable[VolumeSnapshot]) -> tuple[VolumeSnapshot, ...]:
    return tuple(sorted(snapshots, key=lambda snapshot: snapshot.captured_at_ms))


def _with_presence(snapshot: VolumeSnapshot, is_present: bool) -> VolumeSnapshot:
    if not is_present:
        return replace(snapshot, damage=snapshot.damage or MISSING)
    return replace(snapshot, damage="") if snapshot.damage == MISSING else snapshot


def _adopt(snapshot: ResticSnapshot, now_ms: int) -> VolumeSnapshot | None:
    tags = parse_tags(snapshot)
    if tags is None or not is_complete(snapshot) or not 0 < tags.captured_at_ms <= now_ms + CLOCK_SKEW_MAX_MS:
        return None
    return VolumeSnapshot(
        id=snapshot.id,
        captured_at_ms=tags.captured_at_ms,
        run_id=tags.run_id[:_TAG_LENGTH_MAX],
        method=tags.method[:_TAG_LENGTH_MAX],
        file_count=snapshot.file_count,
        size_bytes=snapshot.size_bytes,
        added_bytes=snapshot.added_bytes,
        adopted=True,
        hostnames=tags.hostnames,
    )
