"""The agent's backup service with real restic."""

import asyncio
import os
import socket
import stat
from contextlib import aclosing
from dataclasses import replace

import grpc.aio
import pytest

from cloudless import errors
from cloudless.adapters.restic.repository import Repository
from cloudless.agent.state.volumes import volume_path
from cloudless.core.backups.volumes.snapshot_tags import SnapshotTags, format_tags, require_complete
from cloudless.core.model import Volume
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_backup_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.agent_backup_pb2_grpc import AgentBackupServiceStub
from tests.bench.sections.reactions import running_agent
from tests.live_files import glob_live
from tests.processes.agent_process import primary_of
from tests.processes.restic.agent_service_fixtures import describe, finish, to_message
from tests.processes.restic.agent_service_fixtures import node as node
from tests.processes.scripted_coordinator import build_task
from tests.restic_binary import needs_restic
from tests.restic_repository import create_repository
from tests.waiting import until

pytestmark = needs_restic


async def save(access, source, **changes):
    tags = {"volume_name": "web.data.0", "method": "freeze", "file_count": 1, "size_bytes": 2 << 20} | changes
    return (
        await Repository(access).back_up(source, format_tags(SnapshotTags(run_id="r", captured_at_ms=1, **tags)))
    ).id


async def test_a_restore_preserves_all_file_metadata_and_is_idempotent(node, access):
    root = await node.create_volume("v1", "web.data.0")
    (root / "rows").write_text("1 2 3")
    (root / os.fsdecode(b"-odd\xff\nname")).touch()
    (root / "hard").hardlink_to(root / "rows")
    (root / "soft").symlink_to("missing")
    (root / "empty").mkdir(mode=0o500)
    (root / "sparse").write_text("start")
    os.truncate(root / "sparse", 32 << 20)
    os.mkfifo(root / "pipe")
    os.mknod(root / "socket", stat.S_IFSOCK | 0o600)
    for path in (root / "rows", root):
        os.setxattr(path, "user.color", b"green")
        if os.geteuid() == 0:
            os.chown(path, 999, 998)
        path.chmod(0o2550)
    (snapshot_id,) = await node.back_up(v1=access)
    assert (await finish(node.restore(access, snapshot_id))).file_count == 4
    restored = root.with_name("new")
    assert describe(restored) == {path: entry for path, entry in describe(root).items() if path.name != "socket"}
    assert (restored / "sparse").stat().st_blocks * 512 < 1 << 20
    (restored / "sparse").write_text("written after the restore")
    await finish(node.restore(access, snapshot_id))
    assert (restored / "sparse").read_text() == "written after the restore"
    assert node.volumes.has("new")
    assert node.list_directories() == ["new", "v1"]


async def test_a_group_shares_its_run_and_can_be_restored_as_other_kinds_of_volume(node, access, tmp_path):
    empty, claim = await node.create_volume("v1", "web.data.0"), await node.create_volume("v2", "uploads")
    (claim / "data").mkdir()
    (claim / "data/photo").write_text("pixels")
    other = create_repository(tmp_path / "other")
    empty_id, claim_id = await node.back_up(v1=access, v2=other)
    tags = [require_complete((await Repository(each).list_snapshots())[0]) for each in (access, other)]
    assert {(tag.run_id, tag.captured_at_ms) for tag in tags} == {("r1", tags[0].captured_at_ms)}
    await finish(node.restore(access, empty_id, "as-claim", "copy"))
    await finish(node.restore(other, claim_id, "as-plain", "web.copy.0"))
    assert describe(empty.with_name("as-claim") / "data") == describe(empty)
    assert describe(empty.with_name("as-plain")) == describe(claim / "data")


@pytest.mark.parametrize(
    ("tags", "error", "text"),
    [
        ({"file_count": 2}, errors.BackupVerificationFailed, "1 of 2 files"),
        ({"disk_bytes": 1 << 60}, errors.InsufficientDiskSpace, "the copy needs"),
        ({"method": "dump"}, errors.BackupError, "no restore command"),
        ({"volume_name": "claim"}, errors.BackupVerificationFailed, "no directory named data"),
    ],
)
async def test_an_unusable_snapshot_leaves_no_volume(node, access, source, tags, error, text):
    (source / "data").symlink_to(source)
    with pytest.raises(error, match=text):
        await finish(node.restore(access, await save(access, source, **tags)))
    assert (node.volumes.volumes, node.list_directories()) == ((), [])


async def test_a_closed_or_repeated_restore_is_canceled_and_cleaned_up(node, access, source):
    snapshot_id = await save(access, source)
    with socket.create_server(("127.0.0.1", 0)) as server:
        silent = replace(access, location=f"rest:http://127.0.0.1:{server.getsockname()[1]}/")
        async with aclosing(node.restore(silent, snapshot_id)) as stream:
            await anext(stream)
            await until(lambda: glob_live(node.path, "volumes/*/*"))
        assert node.list_directories() == []
        abandoned = asyncio.create_task(finish(node.restore(silent, snapshot_id)))
        await until(lambda: glob_live(node.path, "volumes/*/*"))
        await finish(node.restore(access, snapshot_id))
    with pytest.raises(errors.Unavailable, match="newer request"):
        await abandoned
    assert node.list_directories() == ["new"]


async def test_invalid_requests_are_rejected(node, access):
    with pytest.raises(errors.InvalidSpec):
        await node.back_up()
    with pytest.raises(errors.InvalidSpec):
        node.restore(access, "0" * 64, "../outside")
    with pytest.raises(errors.NotFound):
        await finish(node.restore(access, "latest"))


@pytest.mark.root
async def test_a_real_agent_dumps_checks_and_loads_a_volume(access):
    async with running_agent() as (agent, pair):
        session = primary_of(pair).stream
        mounts = {"volumes": (Volume(name="data", mount_path="/mnt", persistent=True),), "volume_ids": {"data": "v1"}}
        task = build_task("t1", "sleep", "600", agent_id=session.hello.info.agent_id, **mounts)
        session.assign(task, revision=20)
        await until(lambda: primary_of(pair).state("t1") == "RUNNING")
        async with grpc.aio.insecure_channel(session.hello.info.address) as channel:
            stub = AgentBackupServiceStub(channel)
            volume = {"volume_name": "web.data.0", "repository": to_message(access)}
            backup = pb.BackUpVolumesRequest(
                volumes=[{"volume_id": "v1", **volume}], run_id="r1", dump_command=["echo", "rows"]
            )
            (saved,) = (await finish(stub.BackUpVolumes(backup))).snapshots
            spec = codec.to_message(task.spec, objects_pb2.TaskSpec)
            dump = {**volume, "snapshot_id": saved.snapshot_id, "namespace": "default", "spec": spec}
            loaded = {**dump, "restore_command": ["sh", "-c", "cat >/mnt/table"]}

            def verify(source, *command):
                return finish(stub.VerifySnapshot(pb.VerifySnapshotRequest(source=source, check_command=command)))

            await verify(dump, "grep", "rows")
            with pytest.raises(errors.BackupVerificationFailed, match="code 7: rows"):
                await verify(loaded, "sh", "-c", "cat /mnt/table; exit 7")
            with pytest.raises(errors.BackupVerificationFailed, match="wrote nothing"):
                await verify({**dump, "restore_command": ["true"]})
            for name, source in (("table", loaded), ("dump", dump)):
                new = {"id": name, "namespace": "default", "name": name}
                await finish(
                    stub.RestoreSnapshot(pb.RestoreSnapshotRequest(source=source, volume=new, allow_dump_file=True))
                )
                assert (volume_path(agent.data_dir, name) / "data" / name).read_text() == "rows\n"
        assert sorted(os.listdir(agent.data_dir / "volumes")) == ["dump", "table", "v1"]
        assert not agent.logged(access.password)
