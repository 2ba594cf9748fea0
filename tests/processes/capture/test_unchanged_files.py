"""The frozen pass skips a file only if the kernel would have changed its ctime. These tests use real file systems."""

import mmap
import os
import subprocess
import threading
from contextlib import closing, contextmanager

import pytest

from cloudless.adapters.host.tree_copy import find_difference
from cloudless.adapters.volume_backups import copy_worker, timestamp_trust
from cloudless.adapters.volume_backups.clock_steps import ClockSteps
from cloudless.adapters.volume_backups.file_sync import ContentSync
from cloudless.adapters.volume_backups.timestamp_trust import TimestampTrust
from cloudless.errors import FreezeTimeout
from tests.processes.capture.node import mounted_filesystem, running_node
from tests.unit.adapters.volume_backups.tree_sync_fixtures import Volume, list_files, wait_for_clock_tick

pytestmark = pytest.mark.root


@pytest.fixture
def volume(tmp_path, request):
    with mounted_filesystem(tmp_path, getattr(request, "param", "ext4"), 600) as disk:
        volume = Volume(disk)
        (volume.source / "file").write_bytes(bytes(4096))
        yield volume


@pytest.fixture
def compared(monkeypatch):
    """The names of the files whose contents were read."""
    names, sync = [], ContentSync.sync

    def record(self, fd, *arguments):
        names.append(os.path.basename(os.readlink(f"/proc/self/fd/{fd}")))
        sync(self, fd, *arguments)

    monkeypatch.setattr(ContentSync, "sync", record)
    return names


@contextmanager
def mapped(path):
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        yield memory


def build_trust(top, idle_s=0):
    wait_for_clock_tick()
    return TimestampTrust(top, idle_s)


def covers(trust, path):
    with path.open("rb") as file:
        return trust.covers_content(file.fileno(), path.stat())


@pytest.mark.parametrize("volume", ["ext4", pytest.param("xfs", marks=pytest.mark.slow)], indirect=True)
def test_only_changed_files_are_compared(volume, compared):
    top = volume.source
    for name in ("a/swapped", "b/swapped", "c/rewritten", "c/kept", "recreated", "removed"):
        (top / name).parent.mkdir(exist_ok=True)
        (top / name).write_text(name)
        os.utime(top / name, (1, 1))
    (top / "a/link").hardlink_to(top / "file")
    (top / "c/kept-link").hardlink_to(top / "c/kept")
    volume.sync.reset_index(TimestampTrust(top))
    volume.copy_live()
    subprocess.run("mv a t && mv b a && mv t b && rm recreated removed", shell=True, cwd=top, check=True)
    for name in ("recreated", "c/rewritten"):
        (top / name).write_text(name.upper())
        os.utime(top / name, (1, 1))
    compared.clear()
    volume.copy_frozen()
    assert sorted(compared) == ["link", "recreated", "rewritten", "swapped", "swapped"]
    assert find_difference(top, volume.copy) == ""
    assert list_files(volume.copy) == list_files(top)


@pytest.mark.parametrize(
    ("idle_s", "check", "stub"),
    [(0, "sync_filesystem", lambda _: None), (3600, "has_no_writer", lambda _: True)],
    ids=["syncfs", "lease"],
)
def test_a_write_to_a_dirty_mapped_page_is_lost_only_without_the_check(volume, monkeypatch, idle_s, check, stub):
    def is_copied():
        with mapped(volume.source / "file") as memory:
            memory[:3] = b"old"
            volume.sync.reset_index(build_trust(volume.source, idle_s))
            volume.copy_live()
            memory[:3] = b"new"
            volume.copy_frozen()
        return (volume.copy / "file").read_bytes().startswith(b"new")

    assert all(is_copied() for _ in range(20))
    monkeypatch.setattr(timestamp_trust, check, stub)
    assert not all(is_copied() for _ in range(20))


def test_an_open_file_is_trusted_only_if_it_is_idle_and_uses_ordinary_writeback(volume):
    top, path = volume.source, volume.source / "file"
    with mapped(path):
        assert covers(build_trust(top), path)
        assert not covers(build_trust(top, idle_s=3600), path)
        with open(os.open(path, os.O_WRONLY | os.O_DIRECT), "wb"):
            assert not covers(build_trust(top), path)


def test_an_open_file_is_not_trusted_if_the_superblock_enables_data_journaling(tmp_path):
    with mounted_filesystem(tmp_path, "ext4", 600) as disk:
        script = "umount disk && tune2fs -o journal_data disk.img && mount -o loop disk.img disk"
        subprocess.run(script, shell=True, cwd=tmp_path, check=True)
        with (disk / "file").open("wb"):
            assert not covers(build_trust(disk), disk / "file")
        assert covers(build_trust(disk), disk / "file")


def test_a_file_is_not_trusted_before_a_long_write_has_ended(volume, monkeypatch):
    monkeypatch.setattr(timestamp_trust, "sync_filesystem", lambda _: None)  # would give the write time to end
    monkeypatch.setattr(TimestampTrust, "_direct_io_inodes", set())
    path, size_bytes = volume.source / "file", 100 << 20
    os.truncate(path, size_bytes)
    with path.open("r+b", buffering=0) as file:
        writer = threading.Thread(target=file.write, args=(b"x" * size_bytes,))
        writer.start()
        while os.pread(file.fileno(), 1, 0) != b"x":
            os.sched_yield()
        is_trusted, last_byte = covers(build_trust(volume.source), path), os.pread(file.fileno(), 1, size_bytes - 1)
        writer.join()
    assert (is_trusted, last_byte) == (True, b"x")


def test_other_file_systems_and_nested_mounts_are_not_trusted(volume):
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", volume.source], check=True)
    (volume.source / "file").touch()
    for top in (volume.source, volume.source.parent):
        assert not covers(build_trust(top), volume.source / "file")


@pytest.mark.parametrize(
    ("ctime_ms", "is_trusted"), [(5496, True), (5500, False), (5000, False), (4000, True), (9001, False)]
)
def test_a_ctime_must_be_in_an_earlier_tick_or_second(volume, monkeypatch, ctime_ms, is_trusted):
    monkeypatch.setattr(timestamp_trust.time, "clock_gettime_ns", lambda _: 5500 * 10**6)
    status = os.stat_result(tuple(volume.source.stat()), {"st_ctime_ns": ctime_ms * 10**6})
    assert TimestampTrust(volume.source).covers_metadata(status) == is_trusted


def test_everything_is_compared_after_a_clock_step(volume, compared, monkeypatch):
    with closing(ClockSteps()) as steps:
        assert not (steps.poll() and steps.poll())
        monkeypatch.setattr(copy_worker, "ClockSteps", lambda: steps)
        worker = copy_worker.CopyWorker({volume.source: volume.copy.parent}, volume.source.with_name("unused"), 0)
        wait_for_clock_tick()
        worker.copy_live()
        for poll, expected in ((lambda: False, []), (lambda: True, ["file"])):
            steps.poll = poll
            compared.clear()
            worker.copy_frozen()
            assert compared == expected


@pytest.mark.parametrize("durations_s", [[0.1], [60, 0.2], [60, 9, 2, 1.9], [30, 29, 40], [64, 32, 16, 8, 4, 2]])
def test_live_passes_are_repeated_while_they_get_shorter(durations_s):
    remaining = list(durations_s)
    assert copy_worker.run_live_passes(lambda: remaining.pop(0)) == min(durations_s)
    assert not remaining


async def test_a_freeze_that_cannot_finish_is_not_attempted(volume):
    async with running_node(volume.source / "agent") as node:
        await node.start()
        with pytest.raises(FreezeTimeout, match="were not paused"):
            async with node.capture.copy(["data"], 1e-9):
                pass
        assert node.list_staging() == []
