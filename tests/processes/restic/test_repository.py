"""The restic adapter with real restic and a directory as the target."""

import asyncio
import mmap
import os
import socket
import sys
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import psutil
import pytest

from cloudless import errors
from cloudless.adapters.restic.repository import Repository, Timeouts
from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from tests.architecture.tree import ROOT
from tests.restic_binary import needs_restic
from tests.restic_repository import add_lock, create_repository
from tests.waiting import until

pytestmark = needs_restic
BACK_UP = """
import pathlib, sys, uvloop
from cloudless.adapters.restic.repository import Repository, RepositoryAccess
uvloop.run(Repository(RepositoryAccess(location=sys.argv[1], password=sys.argv[2])).back_up(pathlib.Path(sys.argv[3])))
"""


def list_files(directory):
    return sorted((path for path in directory.rglob("*") if path.is_file()), key=lambda path: path.stat().st_size)


async def wait_for_restic(tmp_path):
    """Return the restic process once it has locked the repository and is reading the source."""

    def find():
        for child in psutil.Process().children(recursive=True):
            with suppress(psutil.Error):  # A child of an earlier test may exit at any time.
                if child.name() == "restic" and any(file.path.endswith("/rows") for file in child.open_files()):
                    return child
        return None

    await until(lambda: any((tmp_path / "repository/locks").iterdir()) and find())
    return find()


@pytest.fixture
def endless_source(source):
    os.truncate(source / "rows", 1 << 40)
    return source


@pytest.mark.slow
async def test_initialization_is_idempotent_and_both_keys_open_the_repository(tmp_path):
    access = RepositoryAccess(location=str(tmp_path / "new"), password="recovery")
    await Repository(access).initialize()
    for _ in range(2):
        await Repository(access).initialize("derived")
    assert len(list_files(tmp_path / "new/keys")) == 2
    assert await Repository(replace(access, password="derived")).list_snapshots() == []


async def test_snapshots_are_listed_and_removed_and_include_writes_through_mmap(access, source, tmp_path):
    repository = Repository(access)
    with (source / "rows").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[:3] = b"old"
        first = await repository.back_up(source, ["run=1"], time_ms=1_700_000_000_123)
        memory[:3] = b"new"
        second = await repository.back_up(source)
    assert await repository.list_snapshots() == [first, second]
    assert (first.file_count, first.size_bytes) == (1, 2 << 20)
    await repository.forget([first.id, "0" * 64], prune=True)
    with pytest.raises(errors.NotFound):
        await repository.get_snapshot(first.id)
    await repository.restore(second.id, tmp_path / "out")
    assert (tmp_path / "out/volume/rows").read_bytes()[:3] == b"new"


async def test_a_wrong_key_a_missing_repository_and_an_unmounted_directory_are_distinguished(access, tmp_path):
    missing = replace(access, location=str(tmp_path / "mount/repository"))
    with pytest.raises(errors.WrongKey):
        await Repository(replace(access, password="wrong")).initialize("derived")
    with pytest.raises(errors.RepositoryMissing):
        await Repository(missing).list_snapshots()
    with pytest.raises(errors.TargetUnreachable, match="not mounted"):
        await Repository(replace(missing, marker_path=str(tmp_path / "mount/marker"))).initialize()
    assert not (tmp_path / "mount").exists()


async def test_stale_locks_are_removed_and_a_recent_lock_of_another_host_blocks_only_writes(access, source, tmp_path):
    repository, now = Repository(access, timeouts=Timeouts(lock_s=0)), datetime.now(UTC)
    add_lock(tmp_path / "repository", socket.gethostname(), now)
    add_lock(tmp_path / "repository", "dead-host", now - timedelta(minutes=31))
    snapshot = await repository.back_up(source)
    add_lock(tmp_path / "repository", "other-host", now)
    with pytest.raises(errors.RepositoryLocked, match="other-host"):
        await repository.back_up(source)
    await repository.restore(snapshot.id, tmp_path / "out")
    assert len(list_files(tmp_path / "repository/locks")) == 1


@pytest.mark.parametrize(
    "damage",
    ["data", *(pytest.param(name, marks=pytest.mark.slow) for name in ("tree", "index", "truncated", "missing"))],
)
async def test_damage_is_detected_and_the_backup_after_a_repair_is_good(access, source, tmp_path, damage):
    repository = Repository(access)
    damaged = await repository.back_up(source)
    path = list_files(tmp_path / "repository" / ("index" if damage == "index" else "data"))[-(damage != "tree")]
    (tmp_path / "unrelated").write_text("intact")
    await repository.back_up(tmp_path / "unrelated")
    content = path.read_bytes()
    path.unlink()
    if damage != "missing":
        path.write_bytes(content[:50] if damage == "truncated" else content[:50] + bytes(8) + content[58:])
    with pytest.raises(errors.CorruptBackup):
        await repository.restore(damaged.id, tmp_path / "bad")
    assert (await repository.check(repair=True)).damaged_ids == (set() if damage == "index" else {damaged.id})
    if damage != "index":
        with pytest.raises(errors.CorruptBackup):
            await repository.prune()
    await repository.restore((await repository.back_up(source)).id, tmp_path / "good")
    assert (tmp_path / "good/volume/rows").read_bytes() == (source / "rows").read_bytes()


async def test_a_damaged_snapshot_file_does_not_hide_the_other_snapshots(access, source, tmp_path):
    repository = Repository(access)
    damaged, intact = await repository.back_up(source), await repository.back_up(source)
    (tmp_path / "repository/snapshots" / damaged.id).unlink()
    (tmp_path / "repository/snapshots" / damaged.id).write_bytes(bytes(200))
    assert await repository.list_snapshots() == [intact]
    assert (await repository.check(repair=True)).invalid_files == {damaged.id[:10]}
    with pytest.raises(errors.CorruptBackup):
        await repository.get_snapshot(damaged.id)
    with pytest.raises(errors.CorruptBackup, match=f"{damaged.id[:8]}.*delete its file"):
        await repository.prune()


@pytest.mark.root
async def test_a_full_target_keeps_its_backups_and_is_not_confused_with_a_full_node(small_disk, source, tmp_path):
    repository = Repository(create_repository(small_disk / "repository"))
    snapshot, content = await repository.back_up(source), (source / "rows").read_bytes()
    (source / "rows").write_bytes(os.urandom(2 << 20))
    with pytest.raises(errors.TargetFull):
        await repository.back_up(source)
    with pytest.raises(errors.InsufficientDiskSpace):
        await repository.restore(snapshot.id, small_disk / "out")
    assert await repository.list_snapshots() == [snapshot]
    await repository.restore(snapshot.id, tmp_path / "out")
    assert (tmp_path / "out/volume/rows").read_bytes() == content


async def test_cancellation_stops_restic_and_leaves_no_lock_or_temporary_file(access, endless_source, tmp_path):
    reports = []
    backup = asyncio.create_task(Repository(access, work_dir=tmp_path).back_up(endless_source, (), 0, reports.append))
    restic = await wait_for_restic(tmp_path)
    await until(lambda: any(reports))
    assert access.password not in " ".join(restic.cmdline() + restic.parent().cmdline())
    backup.cancel()
    await asyncio.wait({backup})
    assert not restic.is_running()
    assert list_files(tmp_path / "repository/locks") == []
    assert sorted(os.listdir(tmp_path)) == ["repository", "volume"]


async def test_restic_unlocks_and_exits_if_its_parent_is_killed(access, endless_source, tmp_path):
    arguments = (access.location, access.password, endless_source)
    parent = await asyncio.create_subprocess_exec(sys.executable, "-c", BACK_UP, *arguments, cwd=ROOT)
    try:
        restic = await wait_for_restic(tmp_path)
    finally:
        parent.kill()
        await parent.wait()
    await until(lambda: not restic.is_running())
    assert list_files(tmp_path / "repository/locks") == []


async def test_a_killed_restic_is_an_error_and_its_lock_is_removed(access, endless_source, tmp_path):
    backup = asyncio.create_task(Repository(access).back_up(endless_source))
    (await wait_for_restic(tmp_path)).kill()
    with pytest.raises(errors.BackupError, match="killed by signal 9"):
        await backup
    assert list_files(tmp_path / "repository/locks") == []
