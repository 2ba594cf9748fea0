"""The worker of kept copies, in the test's process."""

import fcntl
import mmap
import os
import sqlite3
from contextlib import closing

import pytest

from cloudless.adapters.host.tree_copy import find_difference
from cloudless.adapters.volume_backups import copy_worker
from cloudless.adapters.volume_backups.file_sync import ContentSync
from cloudless.adapters.volume_backups.kept_copies import database_search, open_file_trust, survey, worker
from cloudless.adapters.volume_backups.kept_copies.database_search import may_contain_database
from cloudless.adapters.volume_backups.kept_copies.open_file_trust import OpenFileTrust
from cloudless.adapters.volume_backups.timestamp_trust import TimestampTrust
from tests.unit.adapters.volume_backups.tree_sync_fixtures import Volume, wait_for_clock_tick


@pytest.fixture
def volume(tmp_path, monkeypatch):
    monkeypatch.setattr(copy_worker, "_send", lambda message: None)
    volume = Volume(tmp_path)
    for name in ("changed", "kept"):
        (volume.source / name).write_text("old")
    return volume


@pytest.fixture
def ext4_volume(volume):
    if not TimestampTrust(volume.source)._has_ordinary_writeback:
        pytest.skip("needs a temporary directory on ext4")
    return volume


@pytest.fixture
def compared(monkeypatch):
    """The names of the files whose contents were read."""
    names, sync = set(), ContentSync.sync

    def record(self, fd, *arguments):
        names.add(os.path.basename(os.readlink(f"/proc/self/fd/{fd}")))
        sync(self, fd, *arguments)

    monkeypatch.setattr(ContentSync, "sync", record)
    return names


def start_worker(volume):
    wait_for_clock_tick()
    staging = str(volume.copy.parent)
    source = {"path": str(volume.source), "staging": staging, "base": staging, "may_omit": False}
    return worker.KeptCopyWorker([source], str(volume.source.parent), 0)


def update_copy(volume):
    copy = start_worker(volume)
    copy.survey()
    assert copy.copy_live()["is_stable"]
    copy.commit()
    assert not find_difference(volume.source, volume.copy)


def test_an_update_reads_and_flushes_only_the_changed_files(ext4_volume, compared, monkeypatch):
    flushed = []
    monkeypatch.setattr(worker, "flush_files", lambda paths: flushed.append(set(map(os.path.basename, paths))))
    update_copy(ext4_volume)
    compared.clear()
    (ext4_volume.source / "changed").write_text("new")
    update_copy(ext4_volume)
    assert compared == {"changed"}
    assert flushed[0] >= {"volume", "changed", "kept"}
    assert flushed[1] - {"volume"} == {"changed"}


@pytest.mark.parametrize("event", ["reboot", "interruption", "damage"])
def test_every_file_is_compared_without_a_valid_index(volume, compared, monkeypatch, event):
    update_copy(volume)
    if event == "reboot":
        monkeypatch.setattr(worker, "read_clock_epoch", lambda: "another boot")
    elif event == "interruption":
        start_worker(volume).copy_live()
    else:
        index = volume.copy.with_name(worker.INDEX)
        index.write_bytes(index.read_bytes()[:-3])
    compared.clear()
    update_copy(volume)
    assert compared == {"changed", "kept"}


def test_the_base_counts_toward_the_needed_space(volume):
    update_copy(volume)
    (volume.source / "added").write_bytes(os.urandom(1 << 20))
    [need] = start_worker(volume).survey()["needs"]
    assert need["new_inodes"] == 1
    assert need["new_bytes"] <= 1.1 * (1 << 20)
    assert need["size_bytes"] > 1 << 20


def test_a_write_through_a_mapping_is_copied_and_prevents_stability(volume):
    with (volume.source / "changed").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[:] = b"one"
        update_copy(volume)
        memory[:] = b"two"
        update_copy(volume)
        copy = start_worker(volume)
        copy.copy_live()
        memory[:] = b"six"
        assert not copy.repeat_pass()["is_stable"]
        assert copy.repeat_pass()["is_stable"]


@pytest.mark.parametrize("change", [os.unlink, lambda path: path.chmod(0o400), lambda path: path.rename(f"{path}2")])
def test_a_change_without_a_write_prevents_stability(volume, change):
    copy = start_worker(volume)
    assert copy.copy_live()["is_stable"]
    change(volume.source / "changed")
    assert not copy.repeat_pass()["is_stable"]


def test_an_idle_mapped_file_is_trusted_because_its_next_write_changes_the_ctime(ext4_volume):
    path = ext4_volume.source / "changed"
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory, path.open("rb") as reader:
        memory[:] = b"one"
        wait_for_clock_tick()
        status = path.stat()
        assert OpenFileTrust(ext4_volume.source, idle_s=0).covers_content(reader.fileno(), status)
        memory[:] = b"two"
        assert path.stat().st_ctime_ns != status.st_ctime_ns


def test_a_recently_written_file_is_trusted_unless_it_is_mapped(ext4_volume, monkeypatch):
    monkeypatch.setattr(open_file_trust, "BUFFERED_IDLE_NS", 0)
    monkeypatch.setattr(open_file_trust, "SCAN_BYTES_MIN", 0)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    path = ext4_volume.source / "changed"
    wait_for_clock_tick()
    with path.open("r+b") as file, path.open("rb") as reader:
        assert OpenFileTrust(ext4_volume.source).covers_content(reader.fileno(), path.stat())
        with mmap.mmap(file.fileno(), 0):
            assert not OpenFileTrust(ext4_volume.source).covers_content(reader.fileno(), path.stat())


def test_a_volume_with_many_files_is_omitted_only_if_that_is_allowed(volume, monkeypatch):
    assert survey.measure_volume(volume.source, lambda: None, may_omit=True).inodes == 3
    monkeypatch.setattr(survey, "QUICK_INODES_MAX", 1)
    assert survey.measure_volume(volume.source, lambda: None, may_omit=True) is None
    assert survey.measure_volume(volume.source, lambda: None).inodes == 3


@pytest.mark.parametrize(
    ("name", "content", "is_database"),
    [
        ("photo.jpg", b"", False),
        ("Thumbs.db", b"", False),
        ("CURRENT", b"release 7", False),
        ("CURRENT", b"MANIFEST-000004", True),
        ("PG_VERSION", b"17", True),
        ("ghost.db", b"", True),
        ("state", b"SQLite format 3\0", True),
    ],
)
def test_a_database_is_found_deep_in_the_tree(tmp_path, name, content, is_database):
    directory = tmp_path / "a/b/c/d/e/f"
    directory.mkdir(parents=True)
    (directory / name).write_bytes(content)
    assert may_contain_database(tmp_path) == is_database


def test_an_open_database_is_found_without_a_search(volume, monkeypatch):
    monkeypatch.setattr(database_search, "SEARCH_S", 0)
    with closing(sqlite3.connect(volume.source / "state")) as database:
        database.execute("create table posts (title)")
        assert may_contain_database(volume.source)
        assert not may_contain_database(volume.copy.parent)
    with (volume.source / "kept").open("r+b") as file:
        file.truncate(database_search.LOCKED_BYTES_MIN)
        assert not may_contain_database(volume.source)
        fcntl.flock(file, fcntl.LOCK_EX)
        assert may_contain_database(volume.source)
