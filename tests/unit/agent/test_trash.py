"""The agent's trash: a deleted volume is restored completely, or it is purged."""

import asyncio
import errno
import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from cloudless.adapters.host.disk_stats import DiskSpace
from cloudless.agent.state import volume_trash as trash_module
from cloudless.agent.state.volume_trash import PURGE_REPORT_S, RETENTION_S, VolumeTrash
from cloudless.agent.state.volume_trash_storage import TrashFiles
from cloudless.agent.state.volumes import METADATA_DIR, VolumeStore, data_path, volume_path
from cloudless.agent.tasks.volumes.deletion import VolumeDeleter
from cloudless.agent.tasks.volumes.locks import VolumeLocks
from cloudless.core.model import HeldVolume, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import Conflict, NotFound, PermanentError, TemporaryError
from tests.unit.agent.volumes_fixtures import DATA, build

CLAIM = replace(DATA, claim="rows")
HOUR_S = 3600.0
GIB = 1 << 30


class ManualClock:
    def __init__(self):
        self.now_s, self.wall_offset_s = 0.0, 1e9

    def monotonic_s(self):
        return self.now_s

    def wall_ms(self):
        return int((self.now_s + self.wall_offset_s) * 1000)


class Agent:
    """The volume store and the trash of an agent process."""

    def __init__(self, path):
        self.path, self.clock = path, ManualClock()
        self.volumes = VolumeStore(path, lambda: None)
        self.trash = VolumeTrash(path, self.volumes, 64, self.clock, lambda: None)

    async def create(self, volume_id="v1", volume=DATA):
        await self.volumes.open(build(volume=volume, volume_id=volume_id))
        data = data_path(self.path, volume_id, volume)
        (data / "data").mkdir(parents=True)
        (data / "data" / "rows").write_text("1 2 3")
        await self.volumes.record_created()

    async def create_deleted(self, volume_id="v1", volume=DATA):
        await self.create(volume_id, volume)
        await self.trash.add(volume_id)

    async def restore(self, name="web.data.0"):
        await self.trash.restore("v1", HeldVolume(id="new", namespace="default", name=name, created_at_ms=9))

    async def advance(self, seconds):
        self.clock.now_s += seconds
        await self.trash.maintain()

    def read_rows(self, volume=DATA):
        return (data_path(self.path, "new", volume) / "data" / "rows").read_text()

    def directories(self):
        return sorted(os.listdir(self.path / "volumes"))


async def start(path):
    agent = Agent(path)
    await agent.volumes.load("a1")
    await agent.trash.load()
    return agent


@pytest.fixture(autouse=True)
def empty_disk(monkeypatch):
    monkeypatch.setattr(trash_module, "measure_space", lambda path: DiskSpace(90 * GIB, 100 * GIB, 10**6, 10**6))


async def test_a_stored_trash_entry_of_a_volume_that_is_in_use_is_discarded(tmp_path):
    agent = await start(tmp_path)
    await agent.create()
    metadata = {path: path.read_bytes() for path in (tmp_path / METADATA_DIR).glob("v1*")}
    await agent.trash.add("v1")
    for path, content in metadata.items():
        path.write_bytes(content)
    agent = await start(tmp_path)
    await agent.advance(2 * RETENTION_S)
    assert (agent.volumes.has("v1"), agent.trash.has("v1")) == (True, False)
    assert (data_path(tmp_path, "v1", DATA) / "data" / "rows").read_text() == "1 2 3"


async def test_a_deleted_volume_is_unavailable_to_tasks_but_keeps_its_data(tmp_path):
    first = await start(tmp_path)
    await first.create_deleted()
    for agent in (first, await start(tmp_path)):
        assert (agent.volumes.has("v1"), agent.volumes.volumes, agent.trash.has("v1")) == (False, (), True)
        with pytest.raises(PermanentError, match="was deleted from this node"):
            await agent.volumes.open(build())
    assert first.directories() == ["v1"]


@pytest.mark.parametrize("before", [DATA, CLAIM], ids=["slot", "claim"])
@pytest.mark.parametrize(("after", "name"), [(DATA, "db.data.1"), (CLAIM, "old")], ids=["slot", "claim"])
async def test_a_volume_is_restored_in_the_layout_of_its_new_name(tmp_path, before, after, name):
    first = await start(tmp_path)
    await first.create_deleted(volume=before)
    for _ in range(2):
        await first.restore(name)
    for agent in (first, await start(tmp_path)):
        await agent.advance(2 * RETENTION_S)
        assert [(held.id, held.name) for held in agent.volumes.volumes] == [("new", name)]
        assert (agent.read_rows(after), agent.directories(), agent.trash.describe()) == ("1 2 3", ["new"], ())


class Crash(BaseException):
    pass


@pytest.mark.parametrize("fault", [Crash(), OSError(errno.EIO, "I/O error")], ids=["crash", "error"])
@pytest.mark.parametrize("step", range(4))
@pytest.mark.parametrize(("before", "after", "name"), [(DATA, CLAIM, "old"), (CLAIM, DATA, "db.data.1")])
async def test_an_interrupted_restore_loses_nothing(tmp_path, monkeypatch, before, after, name, step, fault):
    agent = await start(tmp_path)
    await agent.create_deleted(volume=before)
    steps, rename = iter(range(100)), Path.rename

    def fail_once(path, target):
        if next(steps) == step:
            raise fault
        return rename(path, target)

    with monkeypatch.context() as patched:
        patched.setattr(Path, "rename", fail_once)
        with pytest.raises(type(fault)):
            await agent.restore(name)
    if isinstance(fault, Crash):
        agent = await start(tmp_path)
    assert agent.trash.has("v1") != agent.volumes.has("new")
    await agent.restore(name)
    await agent.advance(2 * RETENTION_S)
    assert (agent.read_rows(after), agent.directories()) == ("1 2 3", ["new"])


async def test_a_partly_purged_volume_is_never_restored(tmp_path, monkeypatch):
    first = await start(tmp_path)
    await first.create_deleted()
    with monkeypatch.context() as patched:
        patched.setattr(shutil, "rmtree", lambda path: os.rmdir(path))  # fails: the directory is not empty
        await first.advance(RETENTION_S)
    second = await start(tmp_path)
    for agent in (first, second):
        with pytest.raises(NotFound, match="already been purged"):
            await agent.restore()
    await second.advance(0)
    assert second.directories() == []


async def test_a_purge_that_starts_during_a_restore_removes_nothing(tmp_path):
    agent = await start(tmp_path)
    await agent.create_deleted()
    await asyncio.gather(agent.restore(), agent.advance(RETENTION_S))
    assert agent.read_rows() == "1 2 3"


async def test_a_missing_directory_is_not_restored_as_an_empty_volume(tmp_path):
    agent = await start(tmp_path)
    await agent.create_deleted()
    volume_path(tmp_path, "v1").rename(tmp_path / "unmounted")
    with pytest.raises(Conflict, match="is missing"):
        await agent.restore()
    assert agent.trash.has("v1")


async def test_a_volume_that_is_not_in_the_trash_yet_is_not_restored(tmp_path):
    agent = await start(tmp_path)
    await agent.create()
    with pytest.raises(TemporaryError, match="not finished deleting"):
        await agent.restore()


async def test_retention_lasts_24_hours_across_restarts_and_clock_jumps(tmp_path):
    agent = await start(tmp_path)
    await agent.create_deleted()
    agent.clock.wall_offset_s += 1000 * HOUR_S
    await agent.advance(20 * HOUR_S)
    assert agent.trash.describe()[0].expires_at_ms == agent.clock.wall_ms() + 4 * HOUR_S * 1000
    agent = await start(tmp_path)
    await agent.advance(4 * HOUR_S - 1)
    assert agent.directories() == ["v1"]
    await agent.advance(1)
    assert (agent.directories(), agent.trash.describe()) == ([], ())
    with pytest.raises(PermanentError):
        await (await start(tmp_path)).volumes.open(build())


async def test_a_lost_checkpoint_extends_the_retention(tmp_path):
    agent = await start(tmp_path)
    await agent.create_deleted()
    await agent.advance(20 * HOUR_S)
    (tmp_path / "volume-notes/retention").write_text("{")
    agent = await start(tmp_path)
    await agent.advance(RETENTION_S - 1)
    assert agent.trash.has("v1")


async def test_a_full_disk_purges_the_oldest_volumes_and_only_as_many_as_needed(tmp_path, monkeypatch):
    agent = await start(tmp_path)
    await agent.create("live")
    for volume_id in ("v3", "v1", "v2"):
        await agent.create_deleted(volume_id)
        await agent.advance(60)
    agent = await start(tmp_path)

    def measure(path):
        return DiskSpace((4 - len(agent.directories())) * GIB, 100 * GIB, 10**6, 10**6)

    monkeypatch.setattr(trash_module, "measure_space", measure)
    await agent.advance(1)
    assert agent.directories() == ["live", "v2"]
    for current in (agent, await start(tmp_path)):
        assert [(entry.volume.id, entry.purge_reason) for entry in current.trash.describe()] == [
            ("v3", "the node's disk had only 0 B of free space"),
            ("v1", "the node's disk had only 1.1 GB of free space"),
            ("v2", ""),
        ]
        with pytest.raises(
            NotFound,
            match=r"purged from the trash early because the node's disk had only 1\.1 GB",
        ):
            await current.restore()


async def test_deleting_and_purging_write_no_file(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "full")

    agent = await start(tmp_path)
    await agent.create()
    monkeypatch.setattr(VolumeStore, "_write", fail)
    monkeypatch.setattr(TrashFiles, "write_retention", fail)
    monkeypatch.setattr(trash_module, "measure_space", lambda path: DiskSpace(0, GIB, 10**6, 10**6))
    await agent.trash.add("v1")
    with pytest.raises(OSError, match="full"):
        await agent.advance(0)
    assert agent.directories() == []


async def test_deleted_volumes_have_a_limit_of_their_own(tmp_path, monkeypatch):
    monkeypatch.setattr("cloudless.agent.state.volumes.NODE_VOLUMES_MAX", 1)
    monkeypatch.setattr(trash_module, "NODE_TRASH_MAX", 3)
    monkeypatch.setattr(trash_module, "PURGE_REPORTS_MAX", 1)
    agent = await start(tmp_path)
    for volume_id in ("a", "b", "c", "v1"):
        await agent.create_deleted(volume_id)
    await agent.create("live")
    await agent.advance(0)
    assert (agent.directories(), len(agent.trash.describe())) == (["c", "live", "v1"], 3)
    with pytest.raises(Conflict, match="which is the limit"):
        await agent.restore()


async def test_orders_wait_for_running_tasks_and_outdated_orders_have_no_effect(tmp_path):
    agent = await start(tmp_path)
    await agent.create("v1")
    await agent.create("v2")
    tasks, started = {"t1": LocalTask(desired=build(), state=TaskState.RUNNING, attempt=1)}, []

    def spawn(work):
        started.append(asyncio.create_task(work))

    deleter = VolumeDeleter(agent.volumes, agent.trash, VolumeLocks(tasks), spawn, 0.001)
    deleter.request(["v1", "v2"], purge=False)
    await started[1]
    assert (agent.volumes.has("v1"), agent.trash.has("v2")) == (True, True)
    tasks.clear()
    await started[0]
    await agent.restore()
    deleter.request(["v1"], purge=False)
    deleter.request(["v1", "v2"], purge=True)
    await asyncio.gather(*started)
    await agent.advance(0)
    assert (agent.directories(), agent.read_rows()) == (["new"], "1 2 3")


def set_free_space(monkeypatch, free_bytes):
    monkeypatch.setattr(trash_module, "measure_space", lambda path: DiskSpace(free_bytes, 100 * GIB, 10**6, 10**6))


async def test_a_node_reports_while_it_cannot_retain_deleted_volumes(tmp_path, monkeypatch):
    agent = await start(tmp_path)
    await agent.advance(0)
    await agent.create()
    for free_bytes, fault in ((GIB, "the node is low on disk space"), (2 * GIB, "")):
        set_free_space(monkeypatch, free_bytes)
        await agent.advance(0)
        assert agent.trash.fault == fault


async def test_a_shortage_does_not_purge_volumes_whose_disk_is_not_mounted(tmp_path, monkeypatch):
    agent = await start(tmp_path)
    await agent.create_deleted()
    volume_path(tmp_path, "v1").rename(tmp_path / "unmounted")
    set_free_space(monkeypatch, 0)
    await agent.advance(1)
    (tmp_path / "unmounted").rename(volume_path(tmp_path, "v1"))
    await agent.restore()
    await agent.advance(1)
    assert agent.read_rows() == "1 2 3"


async def test_an_early_purge_is_still_reported_after_a_crash_and_a_long_partition(tmp_path, monkeypatch):
    def crash(*_):
        raise Crash

    agent = await start(tmp_path)
    await agent.create_deleted()
    await agent.advance(RETENTION_S - 10)
    set_free_space(monkeypatch, 0)
    with monkeypatch.context() as patched:
        patched.setattr(TrashFiles, "remove_data", crash)
        with pytest.raises(Crash):
            await agent.advance(1)
    agent = await start(tmp_path)
    await agent.advance(RETENTION_S)
    assert [entry.purge_reason for entry in agent.trash.describe()] == ["the node's disk had only 0 B of free space"]
    await agent.advance(PURGE_REPORT_S)
    assert (agent.trash.describe(), agent.directories()) == ((), [])


async def test_a_restore_on_a_full_disk_fails_and_can_be_repeated(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "full")

    agent = await start(tmp_path)
    await agent.create_deleted()
    with monkeypatch.context() as patched:
        patched.setattr("cloudless.agent.state.volume_trash_storage.write_durably", fail)
        with pytest.raises(OSError, match="full"):
            await agent.restore()
    await agent.restore()
    assert agent.read_rows() == "1 2 3"


@pytest.mark.parametrize("is_renamed", [False, True])
async def test_a_restore_that_a_lasting_disk_error_interrupts_is_resolved_later(tmp_path, monkeypatch, is_renamed):
    rename = Path.rename

    def fail(*_, **__):
        raise OSError(errno.EROFS, "read-only")

    def rename_until_error(path, target):
        return rename(path, target) if is_renamed and path.name == "v1" else fail()

    agent = await start(tmp_path)
    await agent.create_deleted()
    with monkeypatch.context() as patched:
        patched.setattr(Path, "rename", rename_until_error)
        patched.setattr(Path, "unlink", lambda path, **_: fail() if path.suffix == ".restoring" else None)
        patched.setattr(TrashFiles, "write_retention", lambda *_: None)
        with pytest.raises(OSError, match="read-only"):
            await agent.restore()
        set_free_space(patched, 0)
        await agent.advance(1)
        with pytest.raises(TemporaryError, match="a disk error interrupted"):
            await agent.restore()
    await agent.advance(1)
    assert (agent.trash.has("v1"), agent.volumes.has("new")) == (not is_renamed, is_renamed)
    await agent.restore()
    assert agent.read_rows() == "1 2 3"
