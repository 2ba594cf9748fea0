"""The comparison of a copied log with the original or with the cluster's records, and the result of a forced move."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.backups.recovery.target_moves import (
    ExpectedRepository,
    find_fault,
    list_volume_repositories,
    plan_moved_records,
)
from cloudless.core.backups.volumes.catalog import find_repository, repository_key
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.wal.adoption import adopt_batches
from cloudless.core.backups.wal.batches import format_batch_tags
from cloudless.core.backups.wal.periods import list_periods
from cloudless.core.backups.wal.retention import is_pruning_due, select_unneeded
from cloudless.core.backups.wal.streams import update_stream
from cloudless.core.model import BackupTargetRecord, ClusterRecord
from cloudless.core.model.storage.wal_archive import WalArchive, WalStream
from tests.unit.core.backups.restores.restores import NAME, RestoreStage, build_repository, snapshot

HOUR_MS = 3_600_000
SEGMENT_BYTES = 16 << 20
UPLOADS = {"a": (8, 9, 2), "b0": (16, 8, 4), "b": (16, 9, 5), "c": (24, 9, 8), "d": (32, 9, 11)}
"""The first segment, the number of segments and the hour. A batch starts with the last segment of its predecessor."""
STREAM = WalStream(
    id="s",
    first_segment=f"00000001{8:016X}",
    segment_bytes=SEGMENT_BYTES,
    archived_until_ms=12 * HOUR_MS,
    uploaded_until_ms=11 * HOUR_MS,
)


def build_upload(name):
    first, count, hour = UPLOADS[name]
    stream, size_bytes = replace(STREAM, archived_until_ms=hour * HOUR_MS), count * SEGMENT_BYTES
    tags = format_batch_tags(stream, f"00000001{first:016X}", size_bytes)
    return ResticSnapshot(id=name, time_ms=hour * HOUR_MS, tags=tags, file_count=count, size_bytes=size_bytes)


class CopiedLog:
    def __init__(self, names, **target):
        self.stage, self.copied = RestoreStage.backed_up(), [build_upload(name) for name in names.split()]
        bases = (snapshot(str(hour), hour * HOUR_MS, wal_stream_id="s") for hour in (1, 6, 9))
        record = replace(build_repository(self.stage.volume(NAME), *bases), wal=WalArchive(streams=(STREAM,)))
        self.id, self.target = record.id, BackupTargetRecord(name=record.target, url="s3://copy", **target)
        self.stage.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.14"))
        self.stage.cluster.put(keys.backup_target(record.target), self.target)
        self.store(record)

    @property
    def record(self):
        return find_repository(self.stage.view, "default", self.id)

    def store(self, record):
        self.stage.cluster.put(repository_key(record), record)

    def find_fault(self, original=None, damage=""):
        (log,) = (other for other in list_volume_repositories(self.stage.view, self.target.name) if other.record)
        return find_fault(log, self.copied, original, damage)

    def accept(self, fault):
        """Move the target, and then record the uploads as a pruning does."""
        self.stage.cluster.commit([plan_moved_records(self.stage.view, self.target, [fault], 12 * HOUR_MS)])
        self.store(adopt_batches(self.record, self.copied))

    def list_hours(self):
        periods = list_periods(self.stage.view, [self.record])
        return [(period.from_ms // HOUR_MS, period.until_ms // HOUR_MS) for period in periods]


@pytest.mark.parametrize("has_original", [True, False])
@pytest.mark.parametrize(
    ("names", "hours"),
    [
        ("b c d", [(6, 12)]),
        ("a c d", [(1, 2), (9, 12)]),
        ("a b0 c d", [(1, 4), (9, 12)]),
        ("a b c", [(1, 8)]),
        ("", []),
    ],
)
def test_a_forced_move_keeps_exactly_the_log_that_can_be_replayed(has_original, names, hours):
    log = CopiedLog(names)
    if has_original and hours[-1:] == [(9, 12)]:  # Only the original shows when the missing batch has ended.
        hours = [*hours[:-1], (6, 12)]
    log.accept(log.find_fault(list(map(build_upload, UPLOADS)) if has_original else None))
    assert log.list_hours() == hours
    assert select_unneeded(log.record, log.copied) == set()
    assert "incomplete" in log.record.wal.gap
    assert log.find_fault() is None  # The next move needs no --force.


def test_a_log_is_complete_without_its_replaced_and_expired_uploads():
    assert CopiedLog("a b c d").find_fault() is None
    log = CopiedLog("c d")
    log.store(update_stream(log.record, "s", started_at_ms=6 * HOUR_MS))
    assert log.find_fault() is None


@pytest.mark.parametrize("append_only", [False, True])
def test_missing_data_files_are_left_to_a_repair_if_the_target_allows_one(append_only):
    log = CopiedLog("a b c d", append_only=append_only)
    log.accept(log.find_fault(damage="has missing data files"))
    assert log.list_hours() == ([] if append_only else [(1, 12)])
    assert is_pruning_due(log.stage.view, log.record, 12 * HOUR_MS) is not append_only


def test_only_a_repository_that_never_had_data_may_be_absent():
    unused = ExpectedRepository(path="new", title="a new volume", generation=0)
    assert find_fault(unused, None, None) is None
    assert find_fault(unused, None, []).description == "is missing"
    log = CopiedLog("")
    log.copied = None
    assert log.find_fault().description == "is missing"
