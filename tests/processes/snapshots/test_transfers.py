"""Capture and transfer snapshots between real Btrfs pools, over gRPC with mutual TLS."""

import asyncio
import fcntl
import hashlib
import mmap
import os
import shutil
import subprocess
from contextlib import aclosing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless import errors
from cloudless.adapters.btrfs import streams, subvolumes
from cloudless.adapters.pki import bulk_socket
from cloudless.agent.standbys.pool import pool_space
from cloudless.agent.standbys.snapshots.receiver import download_chunks
from cloudless.agent.standbys.snapshots.space_guard import SpaceGuard
from cloudless.coordinator.api.standbys.standby_storage import AgentStandbyStorage
from cloudless.coordinator.standbys.storage_interface import Disk, PoolSnapshot
from cloudless.core.model import HeldVolume
from cloudless.rpc.v1 import agent_snapshot_pb2 as pb
from tests.snapshot_node import SnapshotLeader, SnapshotNode
from tests.waiting import until

pytestmark = [
    pytest.mark.root,
    pytest.mark.system,
    pytest.mark.skipif(not shutil.which("btrfs"), reason="needs btrfs-progs"),
]

TABLE = bytes(range(256)) * 12_000


class Pair:
    def __init__(self, root):
        self.leader = SnapshotLeader()
        self.storage = self.leader.storage
        self.source, self.target = (SnapshotNode(root / name, *self.leader.issue_identity(name)) for name in ("a", "b"))

    async def replicate(self, snapshot_id):
        """Run one cycle, and return the size of the stream."""
        snapshot, sizes = PoolSnapshot(volume_id="v1", id=snapshot_id), [0]
        await self.storage.capture(self.source.disk, [snapshot])
        await self.storage.transfer(self.source.disk, self.target.disk, snapshot, sizes.append)
        return sizes[-1]

    def read_standby(self, snapshot_id, name="table"):
        return (self.target.store.pool.snapshots_dir / f"v1@{snapshot_id}/data/volume" / name).read_bytes()


def list_entries(node):
    return sorted(os.listdir(node.store.pool.snapshots_dir))


@pytest.fixture
async def pair(tmp_path, monkeypatch):
    monkeypatch.setattr(pool_space, "HEADROOM_MAX_BYTES", 32 << 20)
    pair = Pair(tmp_path)
    async with pair.source.serve(), pair.target.serve():
        for node in (pair.source, pair.target):
            pair.leader.add_node(node.disk.node_id, node.address)
        pair.volume = await pair.source.create_volume("v1")
        (pair.volume / "table").write_bytes(TABLE)
        yield pair


@pytest.fixture(params=["direct", "relayed"])
def route(request, pair, monkeypatch):
    """For a relay, make the target dial its own address, where the certificate of the source is not presented."""

    def download_from_wrong_address(dialer, start):
        start.source_address = pair.target.address
        return download_chunks(dialer, start)

    monkeypatch.setattr(pair.source.service.sender._sockets, "_credentials", None)  # send all data through gRPC
    if request.param == "relayed":
        monkeypatch.setattr("cloudless.agent.api.snapshots.download_chunks", download_from_wrong_address)
    return request.param


async def test_a_full_copy_is_followed_by_increments_and_can_be_cloned(pair, route):
    assert await pair.storage.list_snapshots(pair.target.disk) == []
    assert await pair.replicate("s1") > len(TABLE)
    (pair.volume / "log").write_bytes(b"commit" * 5000)
    for name in ("table", "log"):  # the stream refers to extents of both the parent and the new snapshot
        with (pair.volume / name).open("rb") as source, (pair.volume / f"{name}-reflink").open("wb") as target:
            fcntl.ioctl(target, fcntl.FICLONE, source.fileno())
    assert 0 < await pair.replicate("s2") < len(TABLE) / 10
    assert await pair.replicate("s2") == 0
    assert pair.read_standby("s2", "table-reflink") == TABLE
    directory = HeldVolume(id="v2", namespace="default", name="db.v1.0")
    for _ in range(2):
        await pair.storage.clone(pair.target.disk, "v1", "s2", directory)
        await pair.storage.delete_snapshots(pair.target.disk, {"v1": ["s1", "s2"]})
    assert (pair.target.data_dir / "volumes/v2/log-reflink").read_bytes() == b"commit" * 5000
    assert list_entries(pair.target) == []


async def test_a_full_copy_uses_a_socket_and_an_increment_does_not(pair, monkeypatch):
    monkeypatch.setattr(bulk_socket, "CONNECT_TIMEOUT_S", 30)
    monkeypatch.setattr(bulk_socket, "BATCH_BYTES", len(TABLE) // 4)
    for snapshot_id, unused in (("s1", "send"), ("s2", "send_to")):
        with monkeypatch.context() as patch:
            patch.delattr(streams, unused)
            await pair.replicate(snapshot_id)
        assert pair.read_standby(snapshot_id) == TABLE


@pytest.mark.parametrize("fault", ["firewall", "token", "certificate"])
async def test_a_failed_socket_connection_falls_back_to_grpc_and_is_not_repeated(pair, monkeypatch, fault):
    connect, attempts = bulk_socket.BulkSocket.connect, []

    async def connect_with_fault(connection, *arguments):
        attempts.append(arguments)
        if fault == "firewall":
            raise TimeoutError
        if fault == "token":
            connection._token = b"x" * len(connection._token)
        else:
            connection._credentials, _ = pair.leader.issue_identity("c")
        await connect(connection, *arguments)

    monkeypatch.setattr(bulk_socket, "CONNECT_TIMEOUT_S", 0 if fault == "firewall" else 30)
    monkeypatch.setattr(bulk_socket.BulkSocket, "connect", connect_with_fault)
    monkeypatch.delattr(streams, "send_to")
    for _ in range(2):
        await pair.replicate("s1")
        assert pair.read_standby("s1") == TABLE
        await pair.storage.delete_snapshots(pair.target.disk, {"v1": ["s1"]})
    assert len(attempts) == 1


@pytest.mark.parametrize("is_canceled", [False, True])
async def test_an_interrupted_socket_transfer_cleans_up(pair, monkeypatch, is_canceled):
    send_to, reset = streams.send_to, asyncio.Event()

    async def send_first_batch(*arguments):
        async with aclosing(send_to(*arguments)) as sizes:
            yield await anext(sizes)
            await reset.wait()
            raise ConnectionResetError

    monkeypatch.setattr(bulk_socket, "CONNECT_TIMEOUT_S", 30)
    monkeypatch.setattr(bulk_socket, "BATCH_BYTES", len(TABLE) // 4)
    monkeypatch.setattr(bulk_socket, "BATCH_S", 30)
    monkeypatch.setattr(streams, "send_to", send_first_batch)
    transfer = asyncio.create_task(pair.replicate("s1"))
    await until(lambda: any(pair.target.store.pool.snapshots_dir.glob(".staging-*/data")))
    if is_canceled:
        transfer.cancel()
        await pair.target.service._operations.close()
    else:
        reset.set()
    with pytest.raises(asyncio.CancelledError if is_canceled else errors.TemporaryError):
        await transfer
    await until(lambda: not list_entries(pair.target) and not pair.source.service.sender.has_offer("b"))


async def test_a_native_pool_receives_increments_without_changing_the_mounts_of_the_host(pair):
    await pair.target.store.pool.ensure()
    disk = pair.target.store.pool.path
    await asyncio.to_thread(subprocess.check_call, ["mount", "-o", "remount,bind,dev", disk])
    pair.target = SnapshotNode(disk / "c", *pair.leader.issue_identity("c"))
    async with pair.target.serve():
        pair.leader.add_node("c", pair.target.address)
        assert await pair.replicate("s1") > len(TABLE) > await pair.replicate("s2")
        assert pair.target.store.pool.is_native
        assert pair.read_standby("s2") == TABLE
    assert not os.statvfs(disk).f_flag & os.ST_NODEV


async def test_an_unusable_parent_causes_a_full_copy(pair, route):
    await pair.replicate("s1")
    await pair.storage.delete_snapshots(pair.source.disk, {"v1": ["s1"]})
    await pair.storage.capture(pair.source.disk, [PoolSnapshot(volume_id="v1", id="s1")])
    assert await pair.replicate("s2") > len(TABLE)
    assert pair.read_standby("s2") == TABLE


def read_tree(root):
    return {
        path.relative_to(root): (path.stat().st_mode, path.is_file() and hashlib.sha256(path.read_bytes()).digest())
        for path in root.rglob("*")
    }


def change_files(volume, name):
    """Overwrite, reflink, create and rename files."""
    with (volume / "table").open("r+b") as table, (volume / f"{name}-reflink").open("wb") as reflink:
        fcntl.ioctl(reflink, fcntl.FICLONE, table.fileno())
        os.pwrite(table.fileno(), os.urandom(8192), 40_960)
    (volume / name).mkdir()
    (volume / f"{name}-reflink").rename(volume / name / "reflink")


async def clone_volume(pair, node, volume_id, snapshot_id, new_id):
    directory = HeldVolume(id=new_id, namespace="default", name="db.v1.0")
    await pair.storage.clone(node.disk, volume_id, snapshot_id, directory)
    change_files(node.data_dir / "volumes" / new_id, new_id)


async def rebuild_standby(pair, source, target, snapshot, base_volume_id):
    """Run one cycle, compare the standby with the volume, and return the size of the stream."""
    sizes = []
    await pair.storage.capture(source.disk, [snapshot])
    await pair.storage.transfer(source.disk, target.disk, snapshot, sizes.append, base_volume_id)
    standby = target.store.get_path(f"{snapshot.volume_id}@{snapshot.id}") / "volume"
    assert read_tree(standby) == read_tree((source.data_dir / "volumes" / snapshot.volume_id).resolve()) != {}
    return sizes[-1]


async def test_repeated_failovers_send_increments_and_leave_the_old_primary_unchanged(pair):
    await pair.replicate("s1")
    change_files(pair.volume, "lost")
    displaced, old, new = read_tree(pair.volume), pair.source, pair.target
    for number in (1, 2, 3):
        volume_id, snapshot = f"v{number}", PoolSnapshot(volume_id=f"v{number + 1}", id=f"s{number + 1}")
        await clone_volume(pair, new, volume_id, f"s{number}", snapshot.volume_id)
        assert await rebuild_standby(pair, new, old, snapshot, volume_id) < len(TABLE) / 100
        for node in (old, new):
            await pair.storage.delete_snapshots(node.disk, {volume_id: [f"s{number}"]})
        old, new = new, old
    assert read_tree(pair.volume) == displaced
    assert list_entries(old) == list_entries(new) == ["v4@s4"]


async def test_an_increment_after_a_revert_undoes_the_later_writes(pair):
    os.truncate(pair.volume / "table", len(TABLE) + 32_768)
    (pair.volume / "dropped").write_bytes(b"rows")
    await pair.storage.capture(pair.source.disk, [PoolSnapshot(volume_id="v1", id="s1", undo=True)])
    change_files(pair.volume, "migrated")
    (pair.volume / "dropped").unlink()
    with (pair.volume / "table").open("r+b") as table:
        for offset in (0, len(TABLE) + 8192, len(TABLE) + 32_768):  # existing data, a hole and the end
            os.pwrite(table.fileno(), b"migrated", offset)
    await pair.replicate("s2")
    await clone_volume(pair, pair.source, "v1", "s1", "v2")
    snapshot = PoolSnapshot(volume_id="v2", id="s3")
    assert await rebuild_standby(pair, pair.source, pair.target, snapshot, "v1") < len(TABLE) / 10


@pytest.mark.parametrize("fault", ["missing", "different"])
async def test_an_unusable_base_causes_a_full_copy(pair, fault):
    await pair.replicate("s1")
    await clone_volume(pair, pair.target, "v1", "s1", "v2")
    await pair.storage.delete_snapshots(pair.source.disk, {"v1": ["s1"]})
    if fault == "different":
        (pair.volume / "table").write_bytes(TABLE[::-1])
        await pair.storage.capture(pair.source.disk, [PoolSnapshot(volume_id="v1", id="s1")])
    assert await rebuild_standby(pair, pair.target, pair.source, PoolSnapshot(volume_id="v2", id="s2"), "v1") > len(
        TABLE
    )


async def test_a_damaged_stream_leaves_the_last_copy_intact(pair, route, monkeypatch):
    await pair.replicate("s1")
    (pair.volume / "table").write_bytes(b"new" * 10_000)
    send = streams.send

    def fail(_):
        raise streams.StreamError("Input/output error")

    without_end_command = lambda data: data[:-10]  # noqa: E731
    for damage in (without_end_command, lambda data: data.replace(b"newnew", b"oldold", 1), lambda _: b"", fail):

        async def send_damaged(*arguments, damage=damage):
            yield damage(b"".join([chunk async for chunk in send(*arguments)]))

        monkeypatch.setattr(streams, "send", send_damaged)
        with pytest.raises(errors.CloudlessError, match="the snapshot transfer failed"):
            await pair.replicate("s2")
        await until(lambda: list_entries(pair.target) == ["v1@s1"])
    assert pair.read_standby("s1") == TABLE


@pytest.fixture
def paused_sends(monkeypatch):
    """Pause each stream after its first data. Return the events that resume the streams."""
    send, events = streams.send, []

    async def send_with_pause(*arguments):
        events.append(resumed := asyncio.Event())
        async with aclosing(send(*arguments)) as chunks:
            async for chunk in chunks:
                yield chunk
                if chunk:
                    await resumed.wait()

    monkeypatch.setattr(streams, "send", send_with_pause)
    return events


async def test_later_leaders_follow_a_running_transfer(pair, route, paused_sends):
    transfer = asyncio.create_task(pair.replicate("s1"))
    await until(lambda: any(pair.target.store.pool.snapshots_dir.glob(".staging-*/data")))
    for _ in range(2):
        transfer.cancel()
        await asyncio.wait([transfer])
        storage, sizes = AgentStandbyStorage(pair.storage._view, pair.storage._dialer), []
        (snapshot,) = await storage.list_snapshots(pair.source.disk)
        assert snapshot.age_ms > 0
        transfer = asyncio.create_task(storage.transfer(pair.source.disk, pair.target.disk, snapshot, sizes.append))
        await until(sizes.__len__)
    paused_sends[0].set()
    await transfer
    assert (len(paused_sends), pair.read_standby("s1")) == (1, TABLE)
    assert [found.age_ms for found in await storage.list_snapshots(pair.target.disk)] == [None]


async def test_deleting_a_snapshot_ends_its_transfer(pair, route, paused_sends, monkeypatch):
    monkeypatch.setattr("cloudless.agent.standbys.snapshots.sender.SPACE_CHECK_INTERVAL_S", 0)
    transfer = asyncio.create_task(pair.replicate("s1"))
    await until(lambda: any(pair.target.store.pool.snapshots_dir.glob(".staging-*/data")))
    await pair.storage.delete_snapshots(pair.source.disk, {"v1": ["s1"]})
    await pair.target.store.clean_up()
    for node in (pair.source, pair.target):
        assert len(list_entries(node)) == 1
        assert await pair.storage.list_snapshots(node.disk) == []
    paused_sends[0].set()
    with pytest.raises(errors.NotFound):
        await transfer
    await until(lambda: not list_entries(pair.source) and not list_entries(pair.target))


async def test_an_interrupted_group_capture_is_repeated_for_all_volumes(pair):
    await pair.source.create_volume("v2")
    group = [PoolSnapshot(volume_id=id, id="s1", captured_at_ms=5, undo=True, label="release 2") for id in ("v1", "v2")]
    root = pair.source.store.pool.snapshots_dir
    await pair.storage.capture(pair.source.disk, group[:1])
    (root / ".staging-crashed").mkdir()
    subvolumes.create_subvolume(root / ".staging-crashed/data")
    (root / ".staging-crashed/link").symlink_to(pair.volume)
    for content in (b"second", b"third"):
        (pair.volume / "table").write_bytes(content)
        await pair.storage.capture(pair.source.disk, group)
    await pair.source.store.clean_up()
    assert await pair.storage.list_snapshots(pair.source.disk) == group
    assert list_entries(pair.source) == ["v1@s1", "v2@s1"]
    assert (root / "v1@s1/data/volume/table").read_bytes() == b"second"
    assert (pair.volume / "table").read_bytes() == b"third"


@pytest.fixture
def check_with_free_space(monkeypatch):
    async def check(node, headroom_fraction):
        space = await node.store.pool.grow()

        async def grow(needed_bytes=0):
            return replace(space, file=replace(space.disk, free_bytes=int(space.headroom_bytes * headroom_fraction)))

        monkeypatch.setattr(node.store.pool, "grow", grow)
        await SpaceGuard(node.store, node.volumes, node.runner).check()
        return list_entries(node)

    return check


async def test_low_space_drops_a_promoted_standby_once_a_task_uses_the_new_volume(pair, check_with_free_space):
    await pair.replicate("s1")
    await clone_volume(pair, pair.target, "v1", "s1", "v2")
    assert await check_with_free_space(pair.target, 0.1) == ["v1@s1"]
    pair.target.runner.tasks["db"] = SimpleNamespace(desired=SimpleNamespace(volume_ids={"data": "v2"}))
    assert await check_with_free_space(pair.target, 0.9) == ["v1@s1"]
    assert await check_with_free_space(pair.target, 0.1) == []


async def test_low_space_keeps_a_standby_from_which_another_volume_was_cloned(pair, check_with_free_space):
    await pair.replicate("s1")
    directory = HeldVolume(id="v2", namespace="default--pr-1", name="db.v1.0")
    for _ in range(2):
        await pair.storage.clone(pair.target.disk, "v1", "s1", directory, is_other_volume=True)
    pair.target.runner.tasks["db"] = SimpleNamespace(desired=SimpleNamespace(volume_ids={"data": "v2"}))
    assert await check_with_free_space(pair.target, 0.1) == ["v1@s1"]


async def test_low_space_drops_snapshots_and_pauses_replication_but_allows_a_move(pair, check_with_free_space):
    await pair.replicate("s1")
    for snapshot_id in ("s2", "s3"):
        await pair.storage.capture(pair.source.disk, [PoolSnapshot(volume_id="v1", id=snapshot_id, undo=True)])

    assert await check_with_free_space(pair.source, 1) == ["v1@s1", "v1@s2", "v1@s3"]
    assert await check_with_free_space(pair.source, 0.9) == ["v1@s1", "v1@s3"]
    with pytest.raises(errors.InsufficientDiskSpace, match="paused"):
        await pair.replicate("s4")
    for snapshot_id in ("s4", "s5"):
        await pair.storage.capture(pair.source.disk, [PoolSnapshot(volume_id="v1", id=snapshot_id)], final=True)
    assert await check_with_free_space(pair.source, 0.1) == ["v1@s4", "v1@s5"]
    await pair.replicate("s4")
    await check_with_free_space(pair.target, 0.1)
    with pytest.raises(errors.InsufficientDiskSpace):
        await pair.replicate("s5")
    assert list_entries(pair.target) == ["v1@s1", "v1@s4"]


async def test_invalid_requests_are_rejected(pair):
    with pytest.raises(errors.Conflict, match="data directory"):
        await pair.storage.list_snapshots(Disk("a", "replaced"))
    with pytest.raises(errors.InvalidSpec):
        await pair.storage.delete_snapshots(pair.source.disk, {"../volumes": ["v1"]})
    with pytest.raises(errors.NotFound):
        await pair.storage.transfer(pair.source.disk, pair.target.disk, PoolSnapshot(volume_id="v1", id="s9"), print)


async def test_an_agent_needs_its_own_unused_token(pair):
    async def download(offer):
        start = pb.ReceiveSnapshotRequest.Start(offer=offer, source_node_id="a", source_address=pair.source.address)
        async with aclosing(download_chunks(pair.target.dialer, start)) as chunks:
            await anext(chunks)

    await pair.storage.capture(pair.source.disk, [PoolSnapshot(volume_id="v1", id="s1")])
    sender, rejections = pair.source.service.sender, (errors.Denied, errors.Unauthenticated)
    with pytest.raises(rejections):
        await download(await sender.create_offer("v1@s1", (), "other-node"))
    offer = await sender.create_offer("v1@s1", (), "b")
    with pytest.raises(rejections):
        await download(pb.SnapshotOffer(token="wrong"))
    await download(offer)
    with pytest.raises(rejections):
        await download(offer)
    await until(lambda: not sender.has_offer("b"))


@pytest.mark.parametrize("attribute", ["-C", "+C"], ids=["copy on write", "in place"])
async def test_every_kind_of_unflushed_change_outdates_a_snapshot(pair, attribute):
    async def list_current():
        snapshots = await pair.storage.list_snapshots(pair.source.disk, ["v1"])
        return [snapshot.id for snapshot in snapshots if snapshot.is_current]

    path = pair.volume / "pages"
    path.touch()
    await asyncio.to_thread(subprocess.check_call, ["chattr", attribute, path])
    path.write_bytes(bytes(8192))
    neighbor = await pair.source.create_volume("v2")
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        changes = (
            lambda: mapping.write(b"a"),
            lambda: mapping.write(b"b"),  # The page was already writable before the snapshot.
            lambda: os.pwrite(file.fileno(), b"c", 2),
            lambda: path.chmod(0o600),
            lambda: os.setxattr(path, "user.test", b"d"),
            (pair.volume / "table").unlink,
        )
        for number, change in enumerate(changes):
            await pair.replicate(f"s{number}")
            (neighbor / "copy").write_bytes(path.read_bytes())
            assert await list_current() == [f"s{number}"]
            change()
            assert await list_current() == []
    assert pair.read_standby("s5", "pages").startswith(b"abc")
