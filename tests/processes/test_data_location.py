"""Tests of moving the agent's data directory between real file systems, including interruptions at every step."""

import os
import subprocess
from pathlib import Path

import pytest

from cloudless.adapters.data_location import move, preflight, record
from cloudless.adapters.data_location.attachment import read_mounts
from cloudless.adapters.data_location.move import DataMover
from cloudless.cli.machines.host_maintenance import host_cleanup
from cloudless.errors import Conflict, HostNotReady

pytestmark = pytest.mark.root
POOL_BYTES = 8 << 20


class PowerCut(BaseException):
    pass


class Host:
    def __init__(self, root):
        self.root = root
        self.data = root / "cloudless-agent"
        self.fstab = set()

    def open_mover(self, data_dir=None):
        return DataMover(data_dir or self.data, 1, self.root / "record.json", self.root / "in-use")

    def add_disk(self, name, megabytes=64):
        path = self.root / name
        path.mkdir()
        subprocess.run(["mkfs.ext4", "-q", f"{path}.img", f"{megabytes}M"], check=True, capture_output=True)
        self.mount(path)
        self.fstab.add(str(path))
        return path

    def mount(self, path):
        subprocess.run(["mount", "-o", "loop", f"{path}.img", path], check=True)

    def unmount(self, path):
        if str(path) in read_mounts():
            subprocess.run(["umount", path], check=True)

    def boot(self):
        self.unmount(self.data)
        (self.root / "in-use").unlink(missing_ok=True)
        mover = self.open_mover()
        mover.prepare_start(mount_wait_s=0)
        return mover.location

    def move_to(self, disk):
        self.open_mover().request(disk)
        return self.boot()


@pytest.fixture
def host(tmp_path, monkeypatch):
    host = Host(tmp_path)
    (host.data / "volumes").mkdir(parents=True)
    (host.data / "volumes/rows").write_text("1")
    with (host.data / "pool.img").open("wb") as pool:
        pool.truncate(POOL_BYTES)
    monkeypatch.setattr(preflight, "_is_mounted_at_boot", host.fstab.__contains__)
    yield host
    for path in reversed(read_mounts()):
        if Path(path).is_relative_to(tmp_path):
            host.unmount(path)


def test_a_move_preserves_the_files_and_allocates_the_pool(host):
    disk, rows = host.add_disk("disk"), host.data / "volumes/rows"
    os.chown(rows, 70, 71)
    os.link(rows, host.data / "volumes/link")
    os.setxattr(rows, "user.tag", b"x")

    host.move_to(disk)

    assert rows.stat().st_dev == disk.stat().st_dev
    assert (rows.read_text(), rows.stat().st_uid, rows.stat().st_gid, rows.stat().st_nlink) == ("1", 70, 71, 2)
    assert os.getxattr(rows, "user.tag") == b"x"
    assert (host.data / "pool.img").stat().st_blocks * 512 >= POOL_BYTES


def test_an_agent_restart_without_a_boot_does_not_move_the_data(host):
    host.open_mover().request(host.add_disk("disk"))
    host.open_mover().prepare_start()
    assert (host.open_mover().location.disk, host.open_mover().location.phase) == ("", record.REQUESTED)


@pytest.mark.parametrize("step", ["_create_store", "sync_filesystem", "find_difference", "name_old_copy"])
def test_an_interrupted_move_starts_on_the_old_disk_and_a_repetition_copies_newer_data(host, monkeypatch, step):
    def cut_power(*_):
        raise PowerCut

    disk = host.add_disk("disk")
    with monkeypatch.context() as patch:
        patch.setattr(move, step, cut_power)
        with pytest.raises(PowerCut):
            host.move_to(disk)

    location = host.boot()
    assert (location.disk, location.phase) == ("", "")
    assert "interrupted" in location.error
    assert not (disk / record.STORE).exists()
    (host.data / "volumes/rows").write_text("2")
    assert host.move_to(disk).disk == str(disk)
    assert (host.data / "volumes/rows").read_text() == "2"


@pytest.mark.parametrize("is_renamed", [False, True])
def test_a_move_that_is_interrupted_after_the_switch_completes_at_the_next_boot(host, monkeypatch, is_renamed):
    disk, old_copy = host.add_disk("disk"), Path(f"{host.data}.old")
    with monkeypatch.context() as patch:
        patch.setattr(move, "attach_data", lambda _: None)
        host.move_to(disk)
    if is_renamed:
        host.data.rename(old_copy)

    host.boot()

    assert (host.data / "volumes/rows").stat().st_dev == disk.stat().st_dev
    with pytest.raises(HostNotReady, match="does not contain the agent's current data"):
        host.open_mover(old_copy).prepare_start()


def test_without_the_disk_the_agent_waits_and_the_old_copy_cannot_be_deleted(host):
    disk = host.add_disk("disk")
    host.move_to(disk)
    host.unmount(disk)

    for action in (host.boot, host.open_mover().delete_old_copy):
        with pytest.raises(HostNotReady, match="that disk is not mounted"):
            action()

    assert (os.listdir(host.data), os.listdir(disk)) == ([record.MOVED_MARKER], [])
    host.mount(disk)
    host.open_mover().prepare_start()
    assert (host.data / "volumes/rows").read_text() == "1"


def test_a_second_move_requires_the_deletion_of_the_old_copy(host):
    first, second = host.add_disk("first"), host.add_disk("second")
    host.move_to(first)
    (host.data / "volumes/rows").write_text("2")
    with pytest.raises(Conflict, match="old copy"):
        host.move_to(second)

    host.open_mover().delete_old_copy()
    host.move_to(second)
    host.open_mover().delete_old_copy()

    assert not Path(f"{host.data}.old").exists()
    assert os.listdir(first) == ["lost+found"]
    assert (host.data / "volumes/rows").read_text() == "2"
    assert host.data.stat().st_dev == second.stat().st_dev


def test_unsuitable_targets_and_sources_are_rejected(host):
    disk, small, temporary = host.add_disk("disk"), host.add_disk("small", 8), host.add_disk("temporary")
    host.fstab.remove(str(temporary))
    (host.root / "unmounted").mkdir()
    (disk / "used" / record.STORE / "other").mkdir(parents=True)
    reasons = {
        host.root / "missing": "does not exist",
        host.root / "unmounted": "no other disk is mounted",
        host.data / "volumes": "inside the data directory",
        disk / "used": "is not empty",
        small: "the data and the disk reserve need",
        temporary: "would not be mounted after a reboot",
        Path("/dev/shm"): "is tmpfs",
    }
    for target, reason in reasons.items():
        with pytest.raises(Conflict, match=reason):
            host.open_mover().request(target)

    (host.data / "pool.img").rename(host.data / "pool.id")
    with pytest.raises(Conflict, match="Btrfs subvolumes"):
        host.open_mover().request(disk)
    assert not host.open_mover().location.phase


def test_retiring_the_host_deletes_the_moved_data_and_the_old_copy(host, monkeypatch):
    disk = host.add_disk("disk")
    location = host.move_to(disk)
    monkeypatch.setattr(host_cleanup, "RECORD_FILE", host.root / "record.json")
    script = host_cleanup._DELETE_DIRECTORIES + host_cleanup._build_moved_data_deletion(location)

    subprocess.run(["sh", "-ec", script, "sh", host.data], check=True)

    assert os.listdir(disk) == ["lost+found"]
    assert sorted(os.listdir(host.root)) == ["disk", "disk.img", "in-use"]
