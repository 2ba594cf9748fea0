"""The agent copies volumes for restore points, with real files, worker processes and writing tasks."""

import asyncio
import os
import shutil
import sqlite3
import subprocess
from contextlib import asynccontextmanager, closing, contextmanager
from types import SimpleNamespace

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.host.tree_copy import find_difference
from cloudless.adapters.volume_backups.kept_copies import database_search
from cloudless.agent.api.snapshots import AgentSnapshots
from cloudless.agent.backups.writers import VolumeWriters
from cloudless.agent.standbys.copies import capture, markers
from cloudless.agent.standbys.copies.store import CopyStore
from cloudless.agent.standbys.pool.loader import PoolLoader
from cloudless.agent.standbys.snapshots.store import SnapshotStore
from cloudless.agent.state.folder_sync import SyncState, read_sync_state, sync_folder
from cloudless.agent.state.volumes import RESTORE_POINTS, VolumeStore, volume_path
from cloudless.core.model import HeldVolume, RestartCondition, RestartPolicy, Volume
from cloudless.errors import BackupError, Conflict, InsufficientDiskSpace, NotFound, TemporaryError
from cloudless.rpc.v1 import agent_snapshot_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from tests.processes.capture.node import mounted_filesystem, running_node
from tests.unit.adapters.volume_backups.tree_sync_fixtures import wait_for_clock_tick
from tests.unit.agent.folder_sync_fixtures import CONTENTS, index_of, read
from tests.waiting import DEADLINE_S, until

CLAIM = "uploads"


class Agent:
    """The snapshot service of a node."""

    def __init__(self, node, volumes=None):
        self.node, self.volumes = node, volumes or node.volumes
        self.copies = CopyStore(node.data_dir, self.volumes, 0)
        self.volumes.on_removed = self.copies.discard_all
        self._pool_loader = PoolLoader(node.data_dir, 0, self.volumes, node.runner, None, SystemClock(), lambda: None)
        pooled = self._pool_loader.load()
        stores = SnapshotStore(pooled.pool), self.copies, pooled, self.volumes
        dialer = SimpleNamespace(credentials=None)
        self.service = AgentSnapshots("n1", lambda: "a1", *stores, node.runner, dialer, "127.0.0.1")

    async def restart(self):
        restarted = Agent(self.node, VolumeStore(self.node.data_dir, lambda: None))
        await restarted.volumes.load("a1")
        await restarted.copies.load()
        return restarted

    async def create(self, volume_id, name="db.data.0"):
        await self.volumes.open_volume(HeldVolume(id=volume_id, namespace="default", name=name))
        path = volume_path(self.node.data_dir, volume_id)
        path.mkdir()
        (path / "file").write_text("old")
        return path

    @asynccontextmanager
    async def open_claim(self, volume_id, is_pooled):
        """Yield the directory that tasks mount."""
        self.volumes.pool = self._pool_loader
        await self.volumes.open_volume(HeldVolume(id=volume_id, namespace="default", name=CLAIM), protected=is_pooled)
        try:
            data = volume_path(self.node.data_dir, volume_id).resolve() / "data"
            data.mkdir(parents=True)
            yield data
        finally:
            if is_pooled:
                await asyncio.to_thread(subprocess.check_call, ["umount", "--lazy", self.node.data_dir / "pool"])
                (self.node.data_dir / "pool.img").unlink()

    async def capture(self, snapshot_id, volume_id):
        snapshot = pb.PoolSnapshot(volume_id=volume_id, id=snapshot_id, undo=True)
        await finish(
            self.service.CaptureSnapshots(pb.CaptureSnapshotsRequest(agent_id="a1", snapshots=[snapshot]), None)
        )

    async def copy(self, snapshot_id, *volume_ids, dry_run=False, **fields):
        wait_for_clock_tick()
        snapshots = [pb.PoolSnapshot(volume_id=volume_id, id=snapshot_id, label="up") for volume_id in volume_ids]
        orders = [pb.CopyOrder(snapshot=snapshot, **fields) for snapshot in snapshots]
        request = pb.CopyVolumesRequest(agent_id="a1", orders=orders, dry_run=dry_run)
        return list((await finish(self.service.CopyVolumes(request, None))).snapshots)

    async def list(self, *compared_ids):
        request = pb.ListPoolSnapshotsRequest(agent_id="a1", compared_volume_ids=compared_ids)
        return list((await self.service.ListPoolSnapshots(request, None)).snapshots)

    async def list_names(self):
        return [f"{snapshot.volume_id}@{snapshot.id}" for snapshot in await self.list()]

    async def delete(self, volume_id, snapshot_id):
        snapshot = pb.PoolSnapshot(volume_id=volume_id, id=snapshot_id)
        request = pb.DeletePoolSnapshotsRequest(agent_id="a1", snapshots=[snapshot])
        await finish(self.service.DeletePoolSnapshots(request, None))

    async def clone(self, volume_id, snapshot_id, directory_id, name="db.data.0"):
        directory = objects_pb2.HeldVolume(id=directory_id, namespace="default", name=name)
        request = pb.CloneSnapshotRequest(
            agent_id="a1", volume_id=volume_id, snapshot_id=snapshot_id, directory=directory
        )
        await finish(self.service.CloneSnapshot(request, None))
        return volume_path(self.node.data_dir, directory_id)

    def get_content(self, name):
        return self.copies.root / name / "volume"

    def list_directories(self):
        return sorted(os.listdir(self.copies.root))


async def finish(responses):
    return [response async for response in responses][-1]


@pytest.fixture
async def agent(tmp_path):
    async with running_node(tmp_path / "agent") as node:
        yield Agent(node)


@contextmanager
def mount_image(image, mount_point):
    subprocess.run(["mount", "--mkdir", "-o", "loop", image, mount_point], check=True)
    try:
        yield mount_point
    finally:
        subprocess.run(["umount", "--lazy", mount_point], check=True)
        image.unlink()


def sync_release(data, files, since_ms):
    """Do what the start of a task does."""
    target = SyncState(repr(files), since_ms, index_of(files))
    if read_sync_state(data).needs_sync(target.digest, since_ms):
        sync_folder(data, target, lambda entry: [CONTENTS[entry.sha256]])


async def create_uploads(agent):
    """Create a claim that is too large to copy. Its file has no data, and is therefore quick to allocate."""
    data = await agent.create("v1", CLAIM) / "data"
    (data / "2027/01").mkdir(parents=True)
    with (data / "2027/01/film.mp4").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, 501_000_000)
    return data


async def test_a_copy_is_updated_survives_a_restart_and_becomes_a_volume(agent):
    source = await agent.create("v1")
    (source / "link").hardlink_to(source / "file")
    (source / "removed").mkdir()
    [first] = await agent.copy("s1", "v1")
    assert (first.undo, first.label, first.is_omitted, first.size_bytes > 0) == (True, "up", False, True)
    (source / "file").write_text("new")
    (source / "removed").rmdir()
    assert await agent.copy("s1", "v1") == [first]
    assert (agent.get_content("v1@s1") / "file").read_text() == "old"

    await agent.copy("s2", "v1", base_id="s1")
    agent = await agent.restart()
    assert await agent.list_names() == agent.list_directories() == ["v1@s2"]
    assert [volume.id for volume in agent.volumes.volumes] == ["v1"]

    inode = (agent.get_content("v1@s2") / "file").stat().st_ino
    restored = await agent.clone("v1", "s2", "v2")
    assert not find_difference(source, restored)
    assert ((restored / "file").stat().st_ino, (restored / "file").stat().st_nlink) == (inode, 2)
    assert agent.list_directories() == []
    agent = await agent.restart()
    await agent.clone("v1", "s2", "v2")
    assert [volume.id for volume in agent.volumes.volumes] == ["v1", "v2"]
    with pytest.raises(NotFound):
        await agent.clone("v1", "s2", "v3")


@pytest.mark.parametrize("is_pooled", [False, pytest.param(True, marks=pytest.mark.root)])
async def test_the_state_of_a_folder_sync_follows_the_data(agent, is_pooled):
    """A pooled volume is restored from a Btrfs snapshot, and the other one from a copy."""
    old, new = {"app.php": "1"}, {"app.php": "2", "added.php": "2"}
    async with agent.open_claim("v1", is_pooled) as data:
        sync_release(data, old, since_ms=10)
        (data / "order").write_text("before")
        await (agent.capture("s1", "v1") if is_pooled else agent.copy("s1", "v1"))
        sync_release(data, new, since_ms=20)
        (data / "order").write_text("migrated")

        restored = await agent.clone("v1", "s1", "v2", CLAIM) / "data"
        assert agent.volumes.is_pooled("v2") == is_pooled
        sync_release(restored, old, since_ms=30)
        assert read(restored) == old | {"order": "before"}
        sync_release(restored, new, since_ms=40)
        assert read(restored) == new | {"order": "before"}

        sync_release(data, new, since_ms=50)  # The rollback is undone.
        assert read(data) == new | {"order": "migrated"}


@pytest.mark.root
async def test_a_pooled_volume_can_be_copied(agent):
    async with agent.open_claim("v1", is_pooled=True) as data:
        (data / "order").write_text("before")
        await agent.copy("s1", "v1")
        assert read(await agent.clone("v1", "s1", "v2", CLAIM) / "data") == {"order": "before"}


@pytest.mark.root
async def test_volumes_are_copied_at_one_instant_while_a_task_writes(node):
    agent = Agent(node)
    volumes = [Volume(name=name, mount_path=path, persistent=True) for name, path in (("a", "/mnt"), ("b", "/srv"))]
    await node.start("while :; do echo >> /mnt/log; echo >> /srv/log; done", volumes=tuple(volumes))
    await until((volume_path(node.data_dir, "b") / "log").exists)
    for number in range(1, 4):
        await agent.copy(f"s{number}", "a", "b", base_id=f"s{number - 1}")
        first, second = ((agent.get_content(f"{name}@s{number}") / "log").stat().st_size for name in "ab")
        assert first - second in (0, 1)


async def test_a_writer_that_cannot_be_frozen_is_copied_when_it_pauses(agent, monkeypatch):
    source, run_live_passes = await agent.create("v1"), capture.KeptCopy.run_live_passes

    async def report_a_write(worker, *, is_repeated=False):
        return await run_live_passes(worker, is_repeated=is_repeated) and is_repeated

    async def reject_freeze(*_):
        (source / "file").write_text("new")
        raise BackupError("the agent cannot use cgroups")

    monkeypatch.setattr(capture.KeptCopy, "run_live_passes", report_a_write)
    monkeypatch.setattr(VolumeWriters, "run_frozen", reject_freeze)
    monkeypatch.setattr(capture, "RETRY_WINDOW_S", -1)
    with pytest.raises(TemporaryError, match="keep changing: the agent cannot use cgroups"):
        await agent.copy("s1", "v1")

    async def reject_without_a_write(*_):
        raise BackupError("the agent cannot use cgroups")

    monkeypatch.setattr(VolumeWriters, "run_frozen", reject_without_a_write)
    monkeypatch.setattr(capture, "RETRY_WINDOW_S", DEADLINE_S)
    await agent.copy("s1", "v1")
    assert (agent.get_content("v1@s1") / "file").read_text() == "new"


@pytest.mark.root
async def test_a_published_copy_is_on_the_disk(tmp_path):
    """A copy of the disk's image is what a power cut would leave."""
    with mounted_filesystem(tmp_path, "ext4", 64) as disk:
        async with running_node(disk / "agent") as node:
            agent = Agent(node)
            source = await agent.create("v1")
            (source / "directory").mkdir()
            (source / "directory/link").symlink_to("../file")
            await agent.copy("s1", "v1")
            (source / "file").write_text("new")
            (source / "directory/added").write_bytes(os.urandom(1 << 20))
            await agent.copy("s2", "v1", base_id="s1")
            image = shutil.copy(tmp_path / "disk.img", tmp_path / "after-power-cut.img")
            with mount_image(image, tmp_path / "rebooted") as rebooted:
                assert os.listdir(rebooted / "agent" / RESTORE_POINTS) == ["v1@s2"]
                assert not find_difference(source, rebooted / "agent" / RESTORE_POINTS / "v1@s2/volume")


async def test_an_interrupted_update_has_no_name_and_is_continued(agent, monkeypatch):
    await agent.create("v1")
    await agent.copy("s1", "v1")
    inode = (agent.get_content("v1@s1") / "file").stat().st_ino

    async def interrupt(*_):
        raise TemporaryError("interrupted")

    monkeypatch.setattr(capture.KeptCopy, "commit", interrupt)
    with pytest.raises(TemporaryError):
        await agent.copy("s2", "v1", base_id="s1")
    monkeypatch.undo()
    agent = await agent.restart()
    assert (await agent.list(), agent.list_directories()) == ([], ["v1.partial"])
    await agent.copy("s3", "v1")
    assert (agent.get_content("v1@s3") / "file").stat().st_ino == inode

    agent.copies.get_partial_path("v1").mkdir()
    agent.copies.expire_partial("v1", 0)
    await until(lambda: agent.list_directories() == ["v1@s3"])


async def test_an_incomplete_group_is_copied_again(agent):
    source = await agent.create("v1")
    await agent.create("v2")
    await agent.copy("s1", "v1", "v2")
    await agent.delete("v2", "s1")
    (source / "file").write_text("new")
    await agent.copy("s1", "v1", "v2")
    assert (agent.get_content("v1@s1") / "file").read_text() == "new"
    assert await agent.list_names() == ["v1@s1", "v2@s1"]


@pytest.mark.parametrize("dry_run", [True, False])
async def test_a_lack_of_space_keeps_the_base(agent, dry_run):
    await agent.create("v1")
    await agent.copy("s1", "v1")
    agent.copies.reserve_mb = 1 << 30
    with pytest.raises(InsufficientDiskSpace, match="not enough space for a restore point"):
        await agent.copy("s2", "v1", base_id="s1", dry_run=dry_run)
    assert await agent.list_names() == ["v1@s1"]


async def test_a_marker_is_current_until_the_omitted_volume_changes(agent, monkeypatch):
    data = await create_uploads(agent)
    sync_release(data, {"logo": "1"}, since_ms=10)
    assert (await agent.copy("s1", "v1", may_omit=True, dry_run=True))[0].is_omitted
    assert not agent.copies.root.exists()
    assert (await agent.copy("s1", "v1", may_omit=True))[0].is_omitted
    data.with_name("lock.0").touch()
    sync_folder(data, SyncState("a version with the same files", 20, index_of({"logo": "1"})), lambda entry: [])
    assert [marker.is_current for marker in await agent.list("v1")] == [True]

    (data / "2027/01/film.mp4").unlink()
    assert [marker.is_current for marker in await agent.list("v1")] == [False]
    await agent.copy("s2", "v1", base_id="s1", may_omit=True)
    assert [(marker.id, marker.is_current) for marker in await agent.list("v1")] == [("s2", True)]
    with pytest.raises(Conflict, match="too large"):
        await agent.clone("v1", "s2", "v2")

    monkeypatch.setattr(markers, "read_clock_epoch", lambda: "another boot")
    assert [marker.is_current for marker in await agent.list("v1")] == [False]


@pytest.mark.root
async def test_the_start_of_a_task_does_not_change_an_omitted_volume(node):
    agent, volume = Agent(node), Volume(name="v1", mount_path="/mnt", persistent=True, shared=True, claim=CLAIM)
    await create_uploads(agent)
    await node.start(volumes=(volume,))
    await agent.copy("s1", "v1", may_omit=True)
    await node.start(task_id="t2", volumes=(volume,))
    assert [marker.is_current for marker in await agent.list("v1")] == [True]


@pytest.mark.root
async def test_a_database_that_a_task_has_open_is_found(node, monkeypatch):
    monkeypatch.setattr(database_search, "SEARCH_S", 0)
    await node.start("printf 'SQLite format 3\\0' >/mnt/state; exec 3<>/mnt/state; touch /mnt/ready; exec sleep 3600")
    await until((node.data / "ready").exists)
    assert database_search.may_contain_database(node.data)


@pytest.mark.root
async def test_a_crash_looping_writer_does_not_prevent_a_copy(node):
    agent, restart = Agent(node), RestartPolicy(condition=RestartCondition.ALWAYS, backoff_s=0.01)
    node.runner.assign(node.build("for n in $(seq 3000); do echo >>/mnt/log; done; exit 1", restart_policy=restart))
    await until((node.data / "log").exists)
    for number in range(1, 6):
        await agent.copy(f"s{number}", "data", base_id=f"s{number - 1}")
    assert await agent.list_names() == ["data@s5"]


async def test_a_large_volume_with_a_database_is_not_omitted(agent):
    data = await create_uploads(agent)
    with closing(sqlite3.connect(data / "2027/state")) as database:
        database.execute("create table posts (title)")
    [copy] = await agent.copy("s1", "v1", may_omit=True, dry_run=True)
    assert not copy.is_omitted
    assert copy.size_bytes > 500_000_000


async def test_a_volume_without_a_directory_is_restored_as_new(agent):
    await agent.volumes.open_volume(HeldVolume(id="v1", namespace="default", name="db.data.0"))
    await agent.copy("s1", "v1")
    assert not (await agent.clone("v1", "s1", "v2")).exists()
    assert agent.volumes.has("v2")


async def test_the_copies_of_a_removed_volume_are_deleted(agent):
    for volume_id in ("deleted", "trashed", "missed", "kept"):
        await agent.create(volume_id)
        await agent.copy("s1", volume_id)
    await agent.volumes.delete("deleted")
    await agent.volumes.detach("trashed", ".deleted")
    await until(lambda: agent.list_directories() == ["kept@s1", "missed@s1"])

    agent.volumes.on_removed = lambda volume_id: None
    await agent.volumes.delete("missed")
    agent = await agent.restart()
    await until(lambda: agent.list_directories() == ["kept@s1"])


async def test_copies_are_made_and_deleted_while_the_pool_is_broken(agent):
    await agent.create("v1")
    await agent.copy("s1", "v1")
    (agent.node.data_dir / "pool.id").write_text("missing")
    agent = await agent.restart()
    await agent.copy("s2", "v1", base_id="s1")
    for snapshot_id in ("s1", "s2"):
        await agent.delete("v1", snapshot_id)
    assert agent.list_directories() == []
