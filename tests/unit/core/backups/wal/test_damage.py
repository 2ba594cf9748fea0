"""Damaged uploads split a stream, and each part keeps only its own uploads and bases."""

from dataclasses import replace

import pytest

from cloudless.core.backups.restores.point_in_time import select_point
from cloudless.core.backups.volumes.catalog import repository_key
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.wal.adoption import adopt_batches
from cloudless.core.backups.wal.batches import format_batch_tags
from cloudless.core.backups.wal.damage import exclude_damaged
from cloudless.core.backups.wal.periods import list_periods
from cloudless.core.backups.wal.retention import select_unneeded
from cloudless.core.model.storage.wal_archive import WalArchive, WalStream
from cloudless.errors import Conflict
from tests.unit.core.backups.restores.restores import NAME, RestoreStage, build_repository, snapshot

HOUR_MS = 3_600_000
UPLOAD_HOURS = {"a1": 2, "b1": 3, "b2": 4, "c1": 6, "d1": 8, "e1": 10}
"""The letter is the batch."""
STREAM = WalStream(id="s1", archived_until_ms=12 * HOUR_MS, uploaded_until_ms=10 * HOUR_MS)


def build_upload(id):
    until_ms = UPLOAD_HOURS[id] * HOUR_MS
    tags = format_batch_tags(replace(STREAM, archived_until_ms=until_ms), id[0], 16)
    return ResticSnapshot(id=id, time_ms=until_ms, tags=tags, size_bytes=16)


def check_and_prune(checks):
    """Return the stage, the periods in hours, and the remaining uploads after each check has found its damaged IDs."""
    stage, listed = RestoreStage.backed_up(), list(map(build_upload, UPLOAD_HOURS))
    bases = (snapshot(str(hour), hour * HOUR_MS, wal_stream_id="s1") for hour in (1, 5, 9, 11))
    repository = replace(build_repository(stage.volume(NAME), *bases), wal=WalArchive(streams=(STREAM,)))
    for damaged_ids in checks:
        repository = adopt_batches(exclude_damaged(repository, listed, damaged_ids, 1), listed)
        removed_ids = select_unneeded(repository, listed) | damaged_ids
        listed = [upload for upload in listed if upload.id not in removed_ids]
    stage.cluster.put(repository_key(repository), repository)
    hours = [
        (period.from_ms // HOUR_MS, period.until_ms // HOUR_MS) for period in list_periods(stage.view, [repository])
    ]
    return stage, hours, " ".join(upload.id for upload in listed)


@pytest.mark.parametrize(
    ("checks", "hours", "kept"),
    [
        ([{"b1"}], [(1, 12)], "a1 b2 c1 d1 e1"),
        ([{"a1"}], [(5, 12)], "b2 c1 d1 e1"),
        ([{"b2"}], [(1, 3), (5, 12)], "a1 b1 c1 d1 e1"),
        ([{"b1", "b2"}], [(1, 2), (5, 12)], "a1 c1 d1 e1"),
        ([{"e1"}], [(1, 8)], "a1 b2 c1 d1"),
        ([{"b2", "d1"}], [(1, 3), (5, 6), (9, 12)], "a1 b1 c1 e1"),
        ([{"d1"}, {"b2"}], [(1, 2), (5, 6), (9, 12)], "a1 c1 e1"),
        ([{"b2"}, {"d1"}, set()], [(1, 3), (5, 6), (9, 12)], "a1 b1 c1 e1"),
    ],
)
def test_only_the_times_that_need_a_damaged_upload_are_lost(checks, hours, kept):
    assert check_and_prune(checks)[1:] == (hours, kept)


def test_a_restore_selects_the_part_before_the_damage_and_rejects_the_gap():
    stage, _, _ = check_and_prune([{"b2"}])
    source = select_point(stage.view, "default", NAME, 2 * HOUR_MS, 20 * HOUR_MS).source
    assert (source.snapshot_id, source.captured_at_ms) == ("1", 2 * HOUR_MS)
    with pytest.raises(Conflict, match="has a gap"):
        select_point(stage.view, "default", NAME, 4 * HOUR_MS, 20 * HOUR_MS)
