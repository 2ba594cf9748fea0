"""Dumps that are streamed to and from real restic, and verifications without room for a copy."""

import asyncio
import sys

import pytest

from cloudless.adapters.restic.repository import Repository
from cloudless.core.backups.volumes.snapshot_tags import SnapshotTags, format_tags
from cloudless.errors import BackupError, BackupVerificationFailed, CorruptBackup, InsufficientDiskSpace
from tests.processes.capture.backup_client import BackupClient
from tests.processes.capture.node import mounted_filesystem, running_node
from tests.restic_binary import needs_restic
from tests.restic_repository import create_repository
from tests.waiting import until

pytestmark = [pytest.mark.root, needs_restic]

LARGE_BYTES = 80 << 20
KILLED_AGENT = """
import asyncio, os, sys
from cloudless.adapters.restic.repository import Repository, RepositoryAccess
from cloudless.adapters.restic.streams import back_up_stream

async def produce(write):
    await write(bytes(8 << 20))
    os.kill(os.getpid(), 9)

repository = Repository(RepositoryAccess(location=sys.argv[1], password=sys.argv[2]))
asyncio.run(back_up_stream(repository, produce, "dump", (), 1))
"""


@pytest.fixture
async def client(tmp_path):
    with mounted_filesystem(tmp_path, "ext4", 64) as disk:
        async with running_node(disk / "agent") as node:
            yield BackupClient(node, (await node.start()).spec, tmp_path / "repository")
            assert node.list_staging() == []


def dump(client, script):
    return client.back_up(dump_command=("sh", "-c", script))


async def test_a_dump_that_is_larger_than_the_disk_is_saved_verified_and_loaded(client, tmp_path):
    snapshot_id = await dump(client, f"head -c {LARGE_BYTES - 99999} /dev/zero; head -c 99999 /dev/urandom")
    count = ("sh", "-c", "wc -c >/mnt/size")
    assert int((await client.restore(snapshot_id, restore_command=count) / "size").read_text()) == LARGE_BYTES
    with pytest.raises(BackupVerificationFailed, match="code 1"):
        await client.verify(snapshot_id, check_command=["false"])
    with pytest.raises(InsufficientDiskSpace):
        await client.verify(snapshot_id)
    assert (await client.verify(snapshot_id, read_only=True)).size_bytes == LARGE_BYTES

    pack = max(tmp_path.glob("repository/data/*/*"), key=lambda path: path.stat().st_size)
    with pack.open("r+b") as file:
        file.seek(50_000)
        file.write(bytes(100))
    for options in ({"read_only": True}, {"check_command": count}, {"check_command": ["true"]}):
        with pytest.raises(CorruptBackup):
            await client.verify(snapshot_id, **options)


async def test_a_small_dump_is_a_file_that_can_be_read_twice(client):
    snapshot_id = await dump(client, "echo rows")
    command = ("sh", "-c", "cat /dev/stdin /dev/stdin >/mnt/table")
    assert (await client.restore(snapshot_id, restore_command=command) / "table").read_text() == "rows\nrows\n"
    assert (await client.restore(snapshot_id, "file") / "dump").read_text() == "rows\n"


@pytest.mark.parametrize("size_bytes", [5, LARGE_BYTES], ids=["as a file", "as a stream"])
async def test_a_stored_dump_that_was_not_streamed_is_loaded(client, tmp_path, size_bytes):
    directory = tmp_path / "volume"
    directory.mkdir()
    (directory / "dump").write_bytes(b"x" * size_bytes)
    sizes = {"file_count": 1, "size_bytes": size_bytes, "disk_bytes": size_bytes}
    tags = SnapshotTags(volume_name="web.data", run_id="r1", method="dump", captured_at_ms=1, **sizes)
    snapshot = await client.repository.back_up(directory, format_tags(tags))
    restored = await client.restore(snapshot.id, restore_command=("sh", "-c", "wc -c >/mnt/size"))
    assert int((restored / "size").read_text()) == size_bytes


async def test_a_killed_or_empty_dump_leaves_no_snapshot_and_no_lock(client, tmp_path):
    for script, message in (("head -c 8000000 /dev/zero; kill -9 $$", "code 137"), ("true", "printed nothing")):
        with pytest.raises(BackupError, match=message):
            await dump(client, script)
    assert await client.repository.list_snapshots() == []
    assert not list(tmp_path.glob("repository/locks/*"))


async def test_a_killed_agent_leaves_no_snapshot(tmp_path):
    access = create_repository(tmp_path / "repository")
    agent = await asyncio.create_subprocess_exec(sys.executable, "-c", KILLED_AGENT, access.location, access.password)
    assert await agent.wait() == -9
    await until(lambda: not list(tmp_path.glob("repository/locks/*")))
    assert await Repository(access).list_snapshots() == []
