"""Tests of moving the agent's data directory between real file systems, including interruptions at every step."""

import os
import shutil
import subprocess
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from cloudless.adapters.data_location import attachment, move, preflight, record
from cloudless.adapters.data_location.attachment import attach_data, find_start_obstacle, read_mounts
from cloudless.adapters.data_location.move import DataMover
from cloudless.cli.install import installer
from cloudless.cli.install.systemd import ServiceState
from cloudless.cli.machines.host_maintenance import host_cleanup
from cloudless.errors import Conflict, HostNotReady
from cloudless.settings import read_agent_settings
from tests.harness.failing_writes import FailingWrites, Fault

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
        return DataMover(data_dir or self.data, 1, self.root / "record.json", self.root / "run/in-use")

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
        for path in (self.root / "run").iterdir():
            path.unlink()
        return self.restart_agent()

    def restart_agent(self):
        mover = self.open_mover()
        mover.prepare_start(mount_wait_s=0)
        return mover.location

    def move_to(self, disk):
        self.open_mover().request(disk)
        (self.root / record.DUE_FILE.name).touch()
        return self.boot()

    def bind(self, source, path):
        subprocess.run(["mount", "--bind", source, path], check=True)

    def move_twice(self):
        """Return both disks. The first still has the old copy."""
        first, second = self.add_disk("first"), self.add_disk("second")
        self.move_to(first)
        self.open_mover().delete_old_copy()
        self.move_to(second)
        return first, second


@pytest.fixture
def host(tmp_path, monkeypatch):
    host = Host(tmp_path)
    (host.data / "volumes").mkdir(parents=True)
    (tmp_path / "run").mkdir()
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


def test_a_request_without_its_reboot_is_discarded_at_a_later_boot(host):
    disk = host.add_disk("disk")
    (host.root / record.DUE_FILE.name).touch()
    host.open_mover().request(disk)

    location = host.boot()

    assert (location.disk, location.phase, os.listdir(disk)) == ("", "", ["lost+found"])
    assert "interrupted before it rebooted" in location.error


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


def repeat(host, disk):
    """The user repeats `node move-data`."""
    if host.open_mover().location.disk != str(disk):
        host.move_to(disk)


def stay(host, disk):
    """The user gives up the move, and the host reboots later."""
    host.boot()


def restart(host, disk):
    """Only the agent restarts. It must then have stored the result, which is all that is left after a reboot."""
    location = host.restart_agent()
    assert record.parse_record((host.root / "record.json").read_text()) == location


def reset(host, disk):
    """Return to the time before the first move, which is faster than creating another disk."""
    host.unmount(host.data)
    for path in (host.data, Path(f"{host.data}.old"), disk / record.STORE):
        shutil.rmtree(path, ignore_errors=True)
    (host.root / "record.json").unlink(missing_ok=True)
    (host.data / "volumes").mkdir(parents=True)
    (host.data / "volumes/rows").write_text("1")


@pytest.fixture
def writes(host, monkeypatch):
    writes = FailingWrites(monkeypatch, is_volatile=lambda path: Path(path).is_relative_to(host.root / "run"))
    writes.watch(move, "sync_filesystem")
    for module in (move, attachment):
        writes.watch(module, "run_program")
    return writes


@pytest.mark.parametrize("follow_up", [repeat, stay, restart])
@pytest.mark.parametrize("fault", Fault)
def test_any_failed_write_of_a_move_ends_it_with_a_true_record_and_current_data(host, writes, fault, follow_up):
    disk, rows = host.add_disk("disk"), host.data / "volumes/rows"

    def request():
        reset(host, disk)
        host.open_mover().request(disk)
        (host.root / record.DUE_FILE.name).touch()

    request()
    count = writes.count_writes(host.boot)
    assert count > 20
    for number in range(1, count + 1):
        request()
        has_started = False
        with writes.fail(number, fault), suppress(HostNotReady):
            has_started = bool(host.boot())
        if not has_started:  # systemd restarts the agent.
            host.restart_agent()

        location = host.open_mover().location
        is_moved = rows.stat().st_dev == disk.stat().st_dev
        assert (location.phase, bool(location.disk), bool(location.error)) == ("", is_moved, not is_moved), number
        assert rows.read_text() == "1"
        rows.write_text("2")

        # A disk that has accepted no write at all still has the request, which the next boot then carries out.
        is_due = (host.root / record.DUE_FILE.name).exists() and fault is Fault.FULL_DISK
        will_move = is_moved or follow_up is repeat or (follow_up is stay and is_due)
        follow_up(host, disk)

        location = host.open_mover().location
        assert (location.phase, rows.read_text()) == ("", "2"), number
        assert bool(location.disk) == (rows.stat().st_dev == disk.stat().st_dev) == will_move


@pytest.mark.parametrize("fault", Fault)
def test_a_request_and_a_deletion_can_be_repeated_after_any_failed_write(host, writes, fault):
    disk, rows = host.add_disk("disk"), host.data / "volumes/rows"
    request = (lambda: None, lambda: host.open_mover().request(disk))
    deletion = (lambda: host.move_to(disk), lambda: host.open_mover().delete_old_copy())
    for prepare, step in (request, deletion):
        reset(host, disk)
        prepare()
        for number in range(1, writes.count_writes(step) + 1):
            reset(host, disk)
            prepare()
            rows.write_text("2")
            with writes.fail(number, fault), suppress(OSError):
                step()
            host.restart_agent()
            repeat(host, disk)
            host.open_mover().delete_old_copy()
            assert (rows.read_text(), rows.stat().st_dev) == ("2", disk.stat().st_dev)
            assert not Path(f"{host.data}.old").exists()


def test_the_current_data_is_not_deleted_if_the_system_disk_loses_the_switch(host):
    disk = host.add_disk("disk")
    moved = host.move_to(disk)
    (host.data / "volumes/rows").write_text("2")
    before = record.DataLocation(
        data_dir=moved.data_dir, target=moved.disk, target_id=moved.store_id, phase=record.VERIFYING
    )
    record.save_record(before, host.root / "record.json")

    with pytest.raises(HostNotReady, match="does not contain the agent's current data"):
        host.boot()

    assert (moved.content_dir / "volumes/rows").read_text() == "2"


def test_without_the_disk_the_agent_waits_and_the_old_copy_cannot_be_deleted(host):
    disk = host.add_disk("disk")
    host.move_to(disk)
    host.unmount(disk)

    for action in (host.boot, host.open_mover().delete_old_copy):
        with pytest.raises(HostNotReady, match="that disk is not mounted"):
            action()

    assert (os.listdir(host.data), os.listdir(disk)) == ([record.MOVED_MARKER], [])
    assert "that disk is not mounted" in find_start_obstacle(host.root / "record.json").message
    host.mount(disk)
    assert find_start_obstacle(host.root / "record.json") is None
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


@pytest.mark.parametrize("has_old_id", [True, False])
def test_the_current_disk_at_the_old_path_is_neither_marked_nor_deleted(host, has_old_id):
    first, second = host.move_twice()
    if not has_old_id:
        record.save_record(replace(host.open_mover().location, old_store_id=""), host.root / "record.json")
    host.unmount(first)
    host.bind(second, first)

    host.boot()
    host.open_mover().delete_old_copy()

    assert not host.boot().old_copy
    assert (host.data / "volumes/rows").read_text() == "1"


def test_the_data_of_another_host_at_the_old_path_is_not_deleted(host):
    first, _ = host.move_twice()
    (first / record.STORE / record.STORE_ID).write_text("other")
    host.open_mover().delete_old_copy()
    assert (first / record.STORE / "data/volumes/rows").exists()


def test_a_mount_of_the_source_during_the_copy_does_not_survive_the_switch(host, monkeypatch):
    monkeypatch.setattr(move, "find_difference", lambda *_: attach_data(host.open_mover().location))
    _, second = host.move_twice()
    assert host.data.stat().st_dev == second.stat().st_dev


def test_no_agent_starts_on_another_mount_at_the_data_directory(host):
    first, _ = host.move_twice()
    host.unmount(host.data)
    host.bind(first, host.data)
    with pytest.raises(HostNotReady, match="another directory is mounted"):
        host.open_mover().prepare_start()


def test_the_installer_does_not_disturb_a_running_copy(host, monkeypatch):
    location = record.DataLocation(data_dir=str(host.data), target="/mnt/data", phase=record.COPYING)
    monkeypatch.setattr(installer, "load_record", lambda _: location)
    settings = read_agent_settings({"CLOUDLESS_NODE_ID": "h1", "CLOUDLESS_COORDINATOR_ADDR": "h1:1"})
    systemd = SimpleNamespace(is_available=True, read_state=lambda _: ServiceState(active="active"))
    with pytest.raises(Conflict, match="while it is copying its data to /mnt/data"):
        installer._attach_agent_data(settings, systemd)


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


def delete_data(host, monkeypatch):
    monkeypatch.setattr(host_cleanup, "RECORD_FILE", host.root / "record.json")
    monkeypatch.setattr(host_cleanup, "DUE_FILE", host.root / record.DUE_FILE.name)
    script = host_cleanup.build_deletion([str(host.data)], host.open_mover().location)
    return subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=False)


@pytest.mark.parametrize("has_rebooted", [False, True])
def test_retiring_the_host_deletes_the_moved_data_and_the_old_copy(host, monkeypatch, has_rebooted):
    disk = host.add_disk("disk")
    host.move_to(disk)
    if has_rebooted:
        host.unmount(host.data)

    assert delete_data(host, monkeypatch).returncode == 0

    assert os.listdir(disk) == ["lost+found"]
    assert sorted(os.listdir(host.root)) == ["disk", "disk.img", "run"]


def test_retiring_the_host_fails_until_its_disk_is_mounted(host, monkeypatch):
    first, second = host.move_twice()
    host.unmount(host.data)
    host.unmount(second)
    result = delete_data(host, monkeypatch)
    assert result.returncode == 1
    assert "is not mounted" in result.stderr

    host.mount(second)
    assert delete_data(host, monkeypatch).returncode == 0
    assert os.listdir(first) == os.listdir(second) == ["lost+found"]
