"""A backup counts once it was read back from its target whole; damage is found, and nothing good is deleted for it."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cloudless.adapters.state_backups.storage_targets import DirectoryTarget
from cloudless.coordinator.backups.state.backups import BackupCreator, put_and_read_back
from cloudless.core import keys
from cloudless.core.model import ClusterRecord
from cloudless.errors import CorruptBackup
from tests.unit.adapters.state_backups.file_format_fixtures import SECRET
from tests.unit.coordinator.backups.state.backups_fixtures import ONE, file_of
from tests.unit.coordinator.leading import CLOCK, Cluster, leading
from tests.waiting import DEADLINE_S


class Careless(DirectoryTarget):
    """Keeps something else than it was sent."""

    def put(self, path: Path) -> None:
        path.write_bytes(b"5343\r\n" + path.read_bytes() + b"\r\n0\r\n")
        super().put(path)


async def maker_in(cluster: Cluster, tmp_path: Path) -> BackupCreator:
    """Return a maker without an etcd, whose target is the directory `backups`."""
    revision = await cluster.put(keys.CLUSTER, ClusterRecord(id="c1"))
    await cluster.replica.wait_for(revision, timeout_s=DEADLINE_S)
    key_file = tmp_path / "backup.key"
    key_file.write_bytes(SECRET)
    settings: Any = SimpleNamespace(data_dir=tmp_path, backup_key_file=key_file)
    no_etcd: Any = None
    return BackupCreator(settings, no_etcd, cluster.replica, no_etcd, CLOCK, no_etcd, "0")


def test_a_backup_that_is_damaged_when_read_back_is_reported_and_removed(tmp_path: Path) -> None:
    there = tmp_path / "there"
    with pytest.raises(CorruptBackup, match="failed verification because it is corrupted"):
        put_and_read_back(Careless(there, shared=True), file_of(tmp_path, 1), SECRET)
    assert list(there.iterdir()) == []
    put_and_read_back(DirectoryTarget(there, shared=True), file_of(tmp_path, 1), SECRET)
    assert [kept.verified for kept in DirectoryTarget(there, shared=True).list()] == [True]


@pytest.mark.extended
async def test_damage_to_the_newest_is_found_and_the_good_one_before_it_stays(tmp_path: Path) -> None:
    async with leading() as cluster:
        maker = await maker_in(cluster, tmp_path)
        assert await maker.check_newest(ONE) == ""
        older, newest = file_of(tmp_path / "backups", 1), file_of(tmp_path / "backups", 2)
        target = maker.target()
        target.mark(older.name, verified=True)
        assert await maker.check_newest(ONE) == ""
        assert await maker.prune(ONE, target, dry_run=True) == (older.name,)
        newest.write_bytes(newest.read_bytes()[:-1])
        assert f"{newest.name} in {target.location} is damaged" in await maker.check_newest(ONE)
        assert await maker.prune(ONE, target) == ()
        newer = file_of(tmp_path / "backups", 3)
        assert await maker.check_newest(ONE) == ""
        assert await maker.prune(ONE, target) == (older.name, newest.name)
        assert [kept.named.name for kept in target.list()] == [newer.name]


async def test_damage_is_reported_though_the_storage_forbids_deleting_the_marker(tmp_path: Path) -> None:
    async with leading() as cluster:
        maker = await maker_in(cluster, tmp_path)
        newest = file_of(tmp_path / "backups", 1)
        newest.write_bytes(newest.read_bytes()[:-1])
        newest.with_name(f".{newest.name}.verified").mkdir()
        assert "is damaged" in await maker.check_newest(ONE)


async def test_the_one_made_just_now_stays_though_the_clock_was_ahead_before(tmp_path: Path) -> None:
    async with leading() as cluster:
        maker = await maker_in(cluster, tmp_path)
        made, ahead = file_of(tmp_path / "backups", 1), file_of(tmp_path / "backups", 999)
        for path in (made, ahead):
            maker.target().mark(path.name, verified=True)
        assert await maker.prune(ONE, maker.target(), made=made.name) == ()


async def test_one_made_with_an_earlier_key_is_no_damage(tmp_path: Path) -> None:
    async with leading() as cluster:
        maker = await maker_in(cluster, tmp_path)
        file_of(tmp_path / "backups", 1, secret=b"the passphrase of before")
        assert await maker.check_newest(ONE) == ""


@pytest.mark.extended
async def test_other_clusters_backups_are_left_alone(tmp_path: Path) -> None:
    async with leading() as cluster:
        maker = await maker_in(cluster, tmp_path)
        others = [file_of(tmp_path / "backups", hour, "c2") for hour in range(3)]
        own = [file_of(tmp_path / "backups", hour) for hour in range(2)]
        others[-1].write_bytes(b"damaged")
        assert await maker.check_newest(ONE) == ""
        assert await maker.prune(ONE, maker.target()) == (own[0].name,)
