"""The comparison of a copied log with the original, or with the cluster's records."""

import pytest

from cloudless.core.backups.recovery.target_moves import ExpectedRepository, explain_missing
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.wal.batches import format_batch_tags
from cloudless.core.model.storage.wal_archive import WalStream

SEGMENT_BYTES = 16 << 20
STREAM = WalStream(id="s", segment_bytes=SEGMENT_BYTES, archived_until_ms=9000, uploaded_until_ms=3000)
LOG = ExpectedRepository(path="log", title="the log", generation=0, streams=(STREAM,))


def build_upload(number):
    """Each batch has nine segments, and starts with the last segment of its predecessor."""
    stream, size_bytes = WalStream(id="s", archived_until_ms=1000 * number), 9 * SEGMENT_BYTES
    tags = format_batch_tags(stream, f"00000001{8 * number:016X}", size_bytes)
    return ResticSnapshot(id=str(number) * 64, time_ms=number, tags=tags, file_count=9, size_bytes=size_bytes)


@pytest.mark.parametrize("has_original", [True, False])
@pytest.mark.parametrize(("copied", "is_complete"), [((1, 2, 3), True), ((1, 2), False), ((1, 3), False), ((), False)])
def test_a_log_needs_all_of_its_batches(has_original, copied, is_complete):
    original = [build_upload(number) for number in (1, 2, 3)] if has_original else None
    fault = explain_missing(LOG, [build_upload(number) for number in copied], original)
    assert (fault == "") is is_complete


def test_only_a_repository_that_never_had_data_may_be_absent():
    unused = ExpectedRepository(path="new", title="a new volume", generation=0)
    assert explain_missing(unused, None, None) == ""
    assert explain_missing(unused, None, []) == "is missing"
    assert explain_missing(LOG, None, None) == "is missing"
