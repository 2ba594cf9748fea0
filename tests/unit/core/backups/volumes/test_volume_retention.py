"""The rules that select expired volume backups."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cloudless.core.backups.volumes.retention import select_expired
from cloudless.core.backups.volumes.snapshot_list import SNAPSHOTS_MAX
from cloudless.core.backups.volumes.transitions import add_snapshot, drop_snapshots
from cloudless.core.model import BackupPolicy, BackupRepository, VolumeSnapshot

DAY_MS = 86_400_000
NOW_MS = 1_000 * DAY_MS
COUNT = st.integers(0, 3)
POLICIES = st.builds(BackupPolicy, keep_last=COUNT, keep_daily=COUNT, keep_weekly=COUNT, keep_monthly=COUNT)
FLAGS = st.fixed_dictionaries(
    {"verified_at_ms": st.integers(0, 1), "adopted": st.booleans(), "check_failed": st.booleans()}
)


def build_repository(flags_by_day):
    days = sorted(flags_by_day.items())
    snapshots = tuple(VolumeSnapshot(id=str(day), captured_at_ms=day * DAY_MS, **flags) for day, flags in days)
    return BackupRepository(namespace="default", id="data", target="offsite", snapshots=snapshots)


def test_newest_backup_of_each_period_is_kept():
    repository = build_repository({day: {} for day in range(70)})  # January 1 to Wednesday, March 11, 1970
    policy = BackupPolicy(keep_last=1, keep_daily=2, keep_weekly=2, keep_monthly=3)
    kept = drop_snapshots(repository, select_expired(repository, policy, NOW_MS)).snapshots
    assert [snapshot.id for snapshot in kept] == ["30", "58", "66", "68", "69"]


@given(st.dictionaries(st.integers(1, 100), FLAGS, max_size=15), POLICIES)
def test_retention_is_idempotent_and_protects_good_backups(flags_by_day, policy):
    repository = build_repository(flags_by_day)
    expired = select_expired(repository, policy, NOW_MS)
    verified = [snapshot for snapshot in repository.snapshots if snapshot.verified_at_ms]
    assert not expired & {snapshot.id for snapshot in (*repository.snapshots[-1:], *verified[-1:])}
    assert not select_expired(drop_snapshots(repository, expired), policy, NOW_MS)
    doubtful = {snapshot.id for snapshot in repository.snapshots if snapshot.adopted or snapshot.check_failed}
    assert expired - doubtful <= select_expired(drop_snapshots(repository, doubtful), policy, NOW_MS)


def test_backups_dated_in_the_future_displace_nothing():
    repository = build_repository({day: {} for day in (1, *range(2_000, 2_400))})
    assert not select_expired(repository, BackupPolicy(), NOW_MS)


def test_list_is_bounded_without_pruning_and_keeps_the_verified_backup():
    repository = build_repository({day: {"verified_at_ms": int(day == 0)} for day in range(SNAPSHOTS_MAX)})
    updated = add_snapshot(repository, VolumeSnapshot(id="new", captured_at_ms=NOW_MS), BackupPolicy(), NOW_MS)
    assert (len(updated.snapshots), updated.snapshots[0].id, updated.snapshots[-1].id) == (SNAPSHOTS_MAX, "0", "new")


@pytest.mark.parametrize(("damaged_at_ms", "expired"), [(10, set()), (9, {"1"})])
def test_nothing_expires_after_damage_until_a_backup_is_verified_again(damaged_at_ms, expired):
    repository = build_repository({day: {"verified_at_ms": 10} for day in (1, 2)})
    damaged = replace(repository, damage="a pack is missing", damaged_at_ms=damaged_at_ms)
    assert select_expired(damaged, BackupPolicy(keep_last=1, keep_daily=0), NOW_MS) == expired
