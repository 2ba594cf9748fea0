"""The final pass makes the copy equal to the volume, whatever has changed before or during the live pass."""

import mmap
import os
import random
import shutil
import stat
import subprocess
import tracemalloc
from contextlib import suppress

import pytest

from cloudless.adapters.host.tree_copy import find_difference
from cloudless.adapters.volume_backups.file_sync import CHUNK_BYTES
from cloudless.adapters.volume_backups.source_tree import DEPTH_MAX
from cloudless.adapters.volume_backups.timestamp_trust import TimestampTrust
from cloudless.adapters.volume_backups.tree_sync import remove_tree
from cloudless.errors import BackupError
from tests.unit.adapters.volume_backups.tree_sync_fixtures import Volume, list_files

pytestmark = pytest.mark.any_user


@pytest.fixture(params=["full", "indexed"])
def volume(tmp_path, request):
    volume = Volume(tmp_path)
    if request.param == "indexed":
        volume.sync.reset_index(TimestampTrust(volume.source))
    return volume


def test_a_write_through_mmap_is_copied_although_no_timestamp_changes(volume):
    (volume.source / "shm").write_bytes(b"a" * 3 * CHUNK_BYTES)
    with (volume.source / "shm").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[-1:] = b"b"
        volume.copy_live()
        memory[-1:] = b"c"
        volume.copy_frozen()
    assert (volume.copy / "shm").read_bytes().endswith(b"ac")


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(10))
def test_random_changes_during_the_live_pass_are_corrected(volume, tmp_path, seed):
    generator, outside = random.Random(seed), tmp_path / "outside"
    outside.mkdir()
    (outside / "private").write_text("private")

    def choose_path():
        directories = sorted(parent for parent, _, _ in os.walk(volume.source))
        return volume.source / generator.choice(directories) / generator.choice("abcde")

    def change():
        path, other = choose_path(), choose_path()
        content = generator.choice([b"\0", b"x", b"y"]) * generator.choice([0, 9, CHUNK_BYTES, CHUNK_BYTES + 9])
        changes = [
            *[lambda: path.is_fifo() or path.write_bytes(content)] * 3,
            *[lambda: os.link(path, other), lambda: path.rename(other), path.unlink] * 2,
            path.mkdir,
            lambda: path.is_dir() and shutil.rmtree(path),
            lambda: path.symlink_to(outside),
            lambda: os.mkfifo(path),
        ]
        with suppress(OSError):
            generator.choice(changes)()

    volume.on_step = change
    for _ in range(3):
        for _ in range(40):
            change()
        volume.copy_live()
    volume.on_step = lambda: None
    for _ in range(seed % 4):  # most entries stay unchanged
        volume.copy_live()
        for _ in range(8):
            change()
    volume.copy_frozen()
    assert find_difference(volume.source, volume.copy) == ""
    assert list_files(volume.copy) == list_files(volume.source)
    assert list_files(volume.copy, stat.S_ISDIR) == list_files(volume.source, stat.S_ISDIR)
    assert volume.sync.file_count == len(list_files(volume.source))
    assert os.listdir(outside) == ["private"]


def test_a_sparse_file_stays_sparse_and_a_new_hole_is_copied(volume):
    with (volume.source / "disk").open("wb", buffering=0) as file:
        os.pwrite(file.fileno(), b"old", 1 << 30)
        volume.copy_live()
        file.truncate(0)
        os.pwrite(file.fileno(), b"new", 1 << 40)
    volume.copy_frozen()
    with (volume.copy / "disk").open("rb") as file:
        assert [os.pread(file.fileno(), 3, 1 << shift) for shift in (30, 40)] == [bytes(3), b"new"]
    assert (volume.copy / "disk").stat().st_blocks * 512 < 16 << 20


def test_metadata_is_preserved_and_sockets_are_omitted(volume):
    name = os.fsdecode(b"line\nbreak\xff")
    path = volume.source / name
    path.write_text("old")
    os.mknod(volume.source / "socket", stat.S_IFSOCK | 0o600)
    os.setxattr(path, "user.old", b"1")
    volume.source.chmod(0o555)
    volume.copy_live()
    path.write_text("new")
    os.removexattr(path, "user.old")
    os.setxattr(path, "user.new", b"2")
    if os.geteuid() == 0:
        os.chown(path, 70, 71)
    path.chmod(0o4555)
    volume.copy_frozen()
    assert find_difference(volume.source, volume.copy) == ""
    assert os.listxattr(volume.copy / name) == os.listxattr(path)
    assert os.listdir(volume.copy) == [name]
    remove_tree(volume.copy)
    assert not volume.copy.exists()


def test_excessive_nesting_cannot_be_copied_but_can_be_removed(volume):
    subprocess.run(["mkdir", "-p", "d/" * 6 * DEPTH_MAX], cwd=volume.source, check=True)
    with pytest.raises(BackupError, match="levels deep"):
        volume.copy_live()
    remove_tree(volume.source)
    assert not volume.source.exists()


@pytest.mark.parametrize("volume", ["full"], indirect=True)
def test_memory_does_not_grow_with_the_number_or_the_size_of_files(volume):
    (volume.source / "large").write_bytes(b"x" * 16 * CHUNK_BYTES)
    for number in range(1000):
        (volume.source / f"{number:0200}").touch()
    tracemalloc.start()
    try:
        volume.copy_frozen()
        remove_tree(volume.copy)
        assert tracemalloc.get_traced_memory()[1] < 200_000
    finally:
        tracemalloc.stop()
