"""Volumes in a real Btrfs pool: creation, conversion, clones, the trash, backups and a missing pool."""

import asyncio
import errno
import io
import mmap
import os
import subprocess
import tarfile
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.adapters.btrfs.subvolumes import create_snapshot, create_subvolume, delete_subvolume
from cloudless.adapters.btrfs.support import check_pool_support
from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.host import tar_stream, tree_copy
from cloudless.agent.api.volume_backups import AgentBackups
from cloudless.agent.api.volumes import AgentVolumes
from cloudless.agent.backups.export import stream_archive
from cloudless.agent.host_cleanup import CleanupResult, clean_up_host
from cloudless.agent.standbys.pool import conversion
from cloudless.agent.standbys.pool.loader import PoolLoader
from cloudless.agent.standbys.pool.volume_pool import VolumePool
from cloudless.agent.state.volume_trash import POOL_PURGE_PERIOD_S, VolumeTrash
from cloudless.agent.state.volumes import VolumeStore, data_path, volume_path
from cloudless.agent.tasks.image_volumes.local_volume_store import ImageVolumeStore
from cloudless.cli.dev.down import purge
from cloudless.core.model import HeldVolume
from cloudless.errors import Conflict, ExecutorUnavailable, InsufficientDiskSpace, TemporaryError
from cloudless.rpc.v1 import agent_backup_pb2, agent_pb2
from cloudless.settings import AgentSettings
from tests.processes.capture.node import DATA, mounted_filesystem, running_node
from tests.processes.restic.agent_service_fixtures import finish, to_message
from tests.restic_binary import needs_restic
from tests.restic_repository import create_repository
from tests.unit.agent.folder_sync_fixtures import V1, V2, bring, read
from tests.waiting import until

pytestmark = pytest.mark.root
VOLUME = HeldVolume(id="data", namespace="default", name="web.data")
COPY = replace(VOLUME, id="copy")
both_filesystems = pytest.mark.parametrize("filesystem", ["ext4", "btrfs"])
both_executors = pytest.mark.parametrize("executor", ["process", pytest.param("docker", marks=pytest.mark.docker)])


@pytest.fixture
def filesystem():
    return "ext4"


@pytest.fixture
def executor():
    return "process"


@pytest.fixture
async def node(request, tmp_path, filesystem, executor):
    if reason := check_pool_support(tmp_path):
        pytest.skip(reason)
    daemon = request.getfixturevalue("docker_daemon") if executor == "docker" else None
    with mounted_filesystem(tmp_path, filesystem, 2048) as disk:
        async with running_node(disk / "agent", daemon) as node:
            node.pooled = (await open_pool(node, node.volumes)).load()
            node.pool = node.pooled.pool
            yield node


async def open_pool(node, volumes):
    volumes.pool = PoolLoader(node.data_dir, 0, volumes, node.runner, None, SystemClock(), lambda: None)
    await volumes.pool.open()
    return volumes.pool


async def restart(node):
    volumes = VolumeStore(node.data_dir, lambda: None)
    await open_pool(node, volumes)
    await volumes.load("a1")
    return volumes


async def create(node, volume=VOLUME, protected=True):
    await node.volumes.open_volume(volume, protected=protected)
    write_rows(volume_path(node.data_dir, volume.id))
    await node.volumes.record_created()


def write_rows(directory):
    directory.resolve().mkdir()
    (directory / "rows").write_text("1")


async def take_snapshot(node, name="s1"):
    create_snapshot(await node.pooled.get_subvolume("data"), node.pool.snapshots_dir / name, read_only=True)
    return node.pool.snapshots_dir / name


def run(*command, check=True):
    subprocess.run(command, check=check, capture_output=True)


@both_executors
async def test_new_and_unused_volumes_enter_the_pool_before_the_task_starts(node):
    await create(node, protected=False)
    new = replace(DATA, name="new", mount_path="/srv")
    claim = replace(DATA, name="claim", claim="files", mount_path="/opt")
    script = "cp /mnt/rows /srv; cp /mnt/rows /opt; touch /mnt/done; sleep 3600"
    await node.start(script, volumes=(DATA, new, claim), protected_volume_ids=("data", "new", "claim"))
    await until((node.pool.subvolumes_dir / "data/volume/done").exists)
    assert (node.pool.subvolumes_dir / "new/volume/rows").read_text() == "1"
    assert (node.pool.subvolumes_dir / "claim/volume/data/rows").read_text() == "1"
    assert all(volume.pooled for volume in node.volumes.volumes)


async def test_a_new_image_volume_of_a_protected_task_is_created_in_the_pool(node):
    store = ImageVolumeStore(node.data_dir, node.volumes)
    volume_id = await store.open(node.build(protected_volume_ids=("data",)))
    write_rows(store.staging_of(volume_id))
    tree_copy.install(store.staging_of(volume_id), store.path_of(volume_id), ".")
    assert (node.pool.subvolumes_dir / volume_id / "volume/rows").exists()


@both_filesystems
async def test_a_conversion_requires_stopped_tasks_and_keeps_their_last_writes(node, filesystem):
    await create(node, protected=False)
    await node.start()
    await node.pooled.convert("data", final=False)
    await node.start(task_id="t2", protected_volume_ids=("data",))
    with pytest.raises(TemporaryError, match="has not stopped"):
        await node.pooled.convert("data", final=True)
    (node.data / "rows").write_text("2" * 100_000)
    node.runner.unassign_others(set())
    await until(lambda: not node.runner.tasks)
    for _ in range(2):
        await node.pooled.convert("data", final=True)
    assert (node.data / "rows").read_text() == "2" * 100_000
    assert await tar_stream.measure(node.data) >= 100_000
    await until(lambda: not node.list_staging())
    assert (await restart(node)).get("data").pooled
    assert node.pool.is_native == (filesystem == "btrfs")


async def test_the_final_pass_reads_only_the_files_that_may_have_changed(node):
    await create(node, protected=False)
    for name in ("unchanged", "rewritten", "mapped", "deleted"):
        (node.data / name).write_text("old")
    with (node.data / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        mapping[:1] = b"O"
        await node.pooled.convert("data", final=False)
        mapping[:] = b"new"  # The page is already writable, so the timestamps stay the same.
    (node.pool.staging_dir / "convert-data/volume/unchanged").write_text("not read again")
    status = (node.data / "rewritten").stat()
    (node.data / "rewritten").write_text("new")
    os.utime(node.data / "rewritten", ns=(status.st_atime_ns, status.st_mtime_ns))
    (node.data / "deleted").unlink()
    (node.data / "added").write_text("new")
    await node.pooled.convert("data", final=True)
    contents = {path.name: path.read_text() for path in node.data.iterdir()}
    assert contents == {"rows": "1", "unchanged": "not read again", "rewritten": "new", "mapped": "new", "added": "new"}


@pytest.mark.parametrize("loss", ["worker", "copy"])
async def test_the_final_pass_is_complete_after_the_loss_of_the_live_pass(node, loss):
    await create(node, protected=False)
    await node.pooled.convert("data", final=False)
    if loss == "worker":
        (node.pool.staging_dir / "convert-data/volume/rows").write_text("0")
        await node.pooled.converter._workers["data"][0]._worker.kill()
    else:
        delete_subvolume(node.pool.staging_dir / "convert-data")
    await node.pooled.convert("data", final=True)
    assert node.volumes.get("data").pooled
    assert (node.data / "rows").read_text() == "1"


async def test_a_task_that_starts_during_the_final_pass_waits_for_it(node, monkeypatch):
    await create(node, protected=False)
    commit, admissions = node.pooled.converter._commit, []

    async def admit_then_commit(volume):
        admissions.append(asyncio.create_task(node.volumes.pool.admit(node.build(), print)))
        await commit(volume)
        assert not admissions[0].done()

    monkeypatch.setattr(node.pooled.converter, "_commit", admit_then_commit)
    await node.pooled.convert("data", final=True)
    await admissions[0]


async def test_a_failed_conversion_keeps_the_directory_and_releases_its_copy(node, monkeypatch):
    def fail(*_):
        raise OSError(errno.EIO, "Input/output error")

    await create(node, protected=False)
    with monkeypatch.context() as patch:
        patch.setattr(conversion, "exchange_durably", fail)
        patch.setattr(conversion, "STAGING_RETENTION_S", 0)
        with pytest.raises(TemporaryError, match="Input/output"):
            await node.pooled.convert("data", final=True)
        await node.pooled.converter.discard_abandoned()
    assert not node.volumes.get("data").pooled
    assert os.listdir(node.pool.staging_dir) == os.listdir(node.pool.subvolumes_dir) == []
    await node.pooled.convert("data", final=True)
    assert (node.data / "rows").read_text() == "1"


async def test_a_missing_damaged_or_foreign_pool_blocks_starts_and_is_never_replaced(node):
    async def require_blocked(reason):
        volumes = await restart(node)
        assert [condition.kind for condition in volumes.pool.list_conditions()] == ["pool-broken"]
        for operation in (volumes.pool.load().pool.ensure, lambda: volumes.open(node.build())):
            with pytest.raises(ExecutorUnavailable, match=reason):
                await operation()

    await create(node)
    run("umount", node.pool.path)
    image = node.data_dir / "pool.img"
    saved = image.rename(node.data_dir / "saved")
    await require_blocked("does not exist")
    with pytest.raises(OSError, match="not mounted"):
        await node.volumes.delete("data")
    image.write_bytes(bytes(1 << 20))
    await require_blocked("mount:")
    assert not any(image.read_bytes())
    saved.replace(image)
    run("mount", "-t", "tmpfs", "tmpfs", node.pool.path)
    await require_blocked("another file system")
    run("umount", node.pool.path)
    assert not (await restart(node)).pool.list_conditions()
    assert (node.data / "rows").read_text() == "1"


async def test_the_pool_file_grows_without_holes_until_the_disk_is_full(node):
    await create(node)
    image = node.data_dir / "pool.img"
    await node.pool.ensure_capacity(500 << 20)
    run("fstrim", node.pool.path, check=False)
    size_bytes = image.stat().st_size
    assert image.stat().st_blocks * 512 >= size_bytes > 500 << 20
    with pytest.raises(InsufficientDiskSpace):
        await node.pool.ensure_capacity(4 << 30)
    assert image.stat().st_size == size_bytes
    assert not await node.pool.is_low_on_space()
    space = await node.pool.grow()
    run("fallocate", "-l", str(space.disk_available_bytes), node.data_dir / "filler")
    run("fallocate", "-l", str(space.available_bytes + (16 << 20)), node.data / "filler")
    assert await node.pool.is_low_on_space()
    assert (await restart(node)).pool.is_full
    (node.data_dir / "filler").unlink()
    run("sync", "-f", node.data_dir)
    assert not await node.pool.is_low_on_space()


@both_filesystems
async def test_a_clone_is_independent_and_its_id_is_never_reused(node):
    await create(node)
    snapshot, rows = await take_snapshot(node), volume_path(node.data_dir, "copy") / "rows"
    await node.pooled.clone(snapshot, COPY)
    rows.write_text("2")
    await node.pooled.clone(snapshot, COPY)
    assert (rows.read_text(), (node.data / "rows").read_text()) == ("2", "1")
    assert (await restart(node)).get("copy").pooled
    with pytest.raises(Conflict, match="other data"):
        await node.pooled.clone(await take_snapshot(node, "s2"), COPY)
    await node.volumes.delete("copy")
    with pytest.raises(Conflict, match="already been used"):
        await node.pooled.clone(snapshot, COPY)
    assert os.listdir(node.pool.subvolumes_dir) == os.listdir(node.data.parent) == ["data"]


async def test_a_snapshot_whose_directory_is_a_symlink_is_not_cloned(node, tmp_path):
    await node.volumes.open_volume(VOLUME, protected=True)
    node.data.resolve().symlink_to(tmp_path)
    with pytest.raises(Conflict, match="damaged"):
        await node.pooled.clone(await take_snapshot(node), COPY)


async def test_a_pooled_volume_can_be_undeleted_under_any_name_and_purged(node):
    await create(node)
    trash, previous = VolumeTrash(node.data_dir, node.volumes, 0, SystemClock(), lambda: None), "data"
    for volume_id, name, rows in (("a", "web.data", "rows"), ("b", "claim", "data/rows"), ("c", "web.data", "rows")):
        await trash.add(previous)
        await trash.restore(previous, replace(VOLUME, id=volume_id, name=name))
        assert (volume_path(node.data_dir, volume_id) / rows).read_text() == "1"
        assert node.volumes.get(volume_id).pooled
        previous = volume_id
    await trash.add(previous)
    await trash.purge(previous)
    await trash.maintain()
    assert os.listdir(node.pool.subvolumes_dir) == os.listdir(node.data.parent) == []


async def test_a_full_pool_purges_one_deleted_volume_at_a_time(node, monkeypatch):
    clock, now_s = SimpleNamespace(wall_ms=lambda: 0, monotonic_s=lambda: now_s), 0.0
    trash = VolumeTrash(node.data_dir, node.volumes, 0, clock, lambda: None)
    for volume in (VOLUME, COPY):
        await create(node, volume)
        await trash.add(volume.id)
    monkeypatch.setattr(PoolLoader, "is_full", True)
    await trash.maintain()
    assert trash.has("data")
    now_s += POOL_PURGE_PERIOD_S
    await trash.maintain()
    await trash.maintain()
    assert os.listdir(node.pool.subvolumes_dir) == ["copy"]


async def test_the_feature_is_reported(node):
    assert node.volumes.pool.describe_features() == {"protect-volumes": ""}


async def test_a_backup_reads_a_snapshot_and_freezes_only_for_several_volumes(node):
    await create(node)
    await create(node, COPY)
    await create(node, replace(VOLUME, id="plain"), protected=False)
    await node.start()
    for ids, method in ((["data"], "snapshot"), (["data", "copy"], "snapshot"), (["data", "plain"], "freeze")):
        (node.data / "rows").write_text("1")
        async with node.capture.copy(ids) as capture:
            (node.data / "rows").write_text("2")
            copy = capture.volumes["data"]
            assert (capture.method, bool(capture.freeze_s)) == (method, len(ids) > 1)
            assert ((copy.path / "rows").read_text(), copy.file_count, copy.size_bytes) == ("1", 1, 1)
        assert not os.listdir(node.pool.staging_dir)


async def create_nested_subvolumes(node):
    await create(node)
    create_subvolume(node.data / "nested")
    (node.data / "nested/rows").write_text("2")
    create_snapshot(node.data / "nested", node.data / "nested/frozen", read_only=True)


@both_filesystems
async def test_nested_subvolumes_prevent_snapshots_and_are_included_in_backups(node):
    await create_nested_subvolumes(node)
    async with node.capture.copy(["data"]) as capture:
        assert (capture.volumes["data"].path / "nested/frozen/rows").read_text() == "2"
    with pytest.raises(Conflict, match="nested"):
        await take_snapshot(node)
    run("btrfs", "subvolume", "delete", node.data / "nested/frozen", node.data / "nested")
    await take_snapshot(node)


async def test_an_undelete_keeps_nested_subvolumes(node):
    await create_nested_subvolumes(node)
    trash = VolumeTrash(node.data_dir, node.volumes, 0, SystemClock(), lambda: None)
    await trash.add("data")
    await trash.restore("data", COPY)
    assert (volume_path(node.data_dir, "copy") / "nested/frozen/rows").read_text() == "2"
    assert os.listdir(node.pool.subvolumes_dir) == ["copy"]


@both_filesystems
async def test_writes_in_the_page_cache_count_as_used_space(node):
    await create(node)
    await node.pool.ensure_capacity(500 << 20)
    before = await node.pool.grow()
    (node.data / "rows").write_bytes(bytes(32 << 20))
    assert (await node.pool.grow()).available_bytes < before.available_bytes - (16 << 20)


async def test_interrupted_growth_is_completed_on_a_full_disk(node):
    await create(node)
    space = await node.pool.grow()
    size_bytes = space.file.total_bytes + space.growable_bytes
    run("fallocate", "-l", str(size_bytes), node.data_dir / "pool.img")
    assert (await node.pool.grow()).file.total_bytes == size_bytes


@needs_restic
async def test_a_pooled_volume_can_be_backed_up_and_restored(node, tmp_path):
    await create(node)
    service = AgentBackups(node.data_dir, 0, node.volumes, node.runner)
    repository = to_message(create_repository(tmp_path / "repository"))
    volumes = [{"volume_id": "data", "volume_name": VOLUME.name, "repository": repository}]
    result = await finish(
        service.BackUpVolumes(agent_backup_pb2.BackUpVolumesRequest(volumes=volumes, run_id="r"), None)
    )
    request = agent_backup_pb2.RestoreSnapshotRequest(
        source={"repository": repository, "snapshot_id": result.snapshots[0].snapshot_id},
        volume={"id": "copy", "namespace": "default", "name": VOLUME.name},
    )
    await finish(service.RestoreSnapshot(request, None))
    assert (result.method, (volume_path(node.data_dir, "copy") / "rows").read_text()) == ("snapshot", "1")


async def test_a_pooled_volume_can_be_exported_and_sent_to_another_node(node):
    await create(node)
    service = AgentVolumes(node.data_dir, 0, node.volumes, node.runner, None)
    for stream in (
        service.SendVolume(agent_pb2.SendVolumeRequest(volume_id="data"), None),
        stream_archive(node.capture, agent_backup_pb2.ArchiveVolumeRequest(volume_id="data", volume_name=VOLUME.name)),
    ):
        with tarfile.open(fileobj=io.BytesIO(b"".join([part.data async for part in stream]))) as archive:
            assert archive.extractfile("./rows").read() == b"1"


async def test_a_clone_keeps_the_sync_state_of_a_pushed_folder(node):
    claim = replace(DATA, claim="files")
    await node.volumes.open(node.build(volumes=(claim,), protected_volume_ids=("data",)))
    bring(data_path(node.data_dir, "data", claim), V1)
    await node.pooled.clone(await take_snapshot(node), replace(COPY, name="files"))
    directory = data_path(node.data_dir, "copy", claim)
    assert (bring(directory, V2), read(directory)) == ([], V2)


async def test_an_uninstall_unmounts_the_pool_and_keeps_its_data(node, tmp_path):
    await create(node)
    settings = AgentSettings(
        node_id="n1", advertise_address="127.0.0.1:1", data_dir=node.data_dir, docker_host=f"unix://{tmp_path}/none"
    )
    assert await clean_up_host(settings) == CleanupResult()
    assert not node.pool.path.is_mount()
    await restart(node)
    assert (node.data / "rows").read_text() == "1"


@both_filesystems
async def test_purging_a_dev_cluster_removes_its_pools(node):
    data_dir = node.data_dir / "dev/agent-1/data"
    data_dir.mkdir(parents=True)
    pool = VolumePool(data_dir, 0)
    await pool.ensure()
    create_subvolume(pool.subvolumes_dir / "v1")
    write_rows(pool.subvolumes_dir / "v1/volume")
    (pool.snapshots_dir / "v1@s1").mkdir()
    create_snapshot(pool.subvolumes_dir / "v1", pool.snapshots_dir / "v1@s1/data", read_only=True)
    purge(node.data_dir / "dev")
    assert not (node.data_dir / "dev").exists()
