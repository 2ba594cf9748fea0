"""Back up a volume in place with real restic, while it changes between the draft and the freeze."""

import asyncio
import mmap
from contextlib import closing

import pytest

from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.volume_backups.change_marks import ChangeMarks
from cloudless.adapters.volume_backups.clock_steps import ClockSteps
from cloudless.agent.volume_backups.in_place_upload import InPlaceUpload
from cloudless.core.volume_backups.live_copies import is_unconfirmed
from cloudless.core.volume_backups.snapshot_list import list_incomplete, merge_listing
from cloudless.errors import FreezeTimeout
from tests.processes.capture.backup_client import BackupClient
from tests.processes.capture.node import mounted_filesystem, running_node
from tests.restic_binary import needs_restic
from tests.waiting import DEADLINE_S, until

pytestmark = [pytest.mark.root, needs_restic]


@pytest.fixture
async def client(tmp_path):
    with mounted_filesystem(tmp_path, "ext4", 64) as disk:
        async with running_node(disk / "agent", None) as node:
            task = await node.start("cd /mnt; echo old | tee idle mapped deleted; touch ready; exec sleep 3600")
            await until((node.data / "ready").exists)
            yield BackupClient(node, task.spec, tmp_path / "repository")


async def test_the_backup_includes_a_write_that_leaves_the_timestamps_unchanged(client, monkeypatch):
    data, save_draft = client.node.data, InPlaceUpload.save_draft

    async def change_after_draft(*arguments):
        marks = await save_draft(*arguments)
        mapping[:3] = b"new"
        (data / "deleted").unlink()
        (data / "added").write_text("new\n")
        return marks

    monkeypatch.setattr(InPlaceUpload, "save_draft", change_after_draft)
    with (data / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        mapping[:3] = b"mid"
        snapshot_id = await client.back_up(method="in-place", freeze_timeout_s=DEADLINE_S)
    restored = {path.name: path.read_text() for path in (await client.restore(snapshot_id)).iterdir()}
    assert restored == {"idle": "old\n", "mapped": "new\n", "added": "new\n", "ready": ""}
    assert [snapshot.id for snapshot in await client.repository.list_snapshots()] == [snapshot_id]


async def test_only_uncertain_files_are_marked(client):
    def read_times(name):
        status = (client.node.data / name).stat()
        return status.st_mtime_ns, status.st_ctime_ns

    idle, mapped = read_times("idle"), read_times("mapped")
    await until(lambda: (client.node.data / "ready").touch() or read_times("ready")[1] > idle[1] + 20_000_000)
    with closing(ClockSteps()) as clock_steps:
        marks = ChangeMarks(client.node.data, clock_steps)
        with (client.node.data / "mapped").open("r+b"):
            marks.scan()
        assert marks.mark()
    assert read_times("idle") == idle
    assert [now == before for now, before in zip(read_times("mapped"), mapped, strict=True)] == [True, False]


async def test_a_freeze_timeout_leaves_no_snapshot(client, monkeypatch):
    monkeypatch.setattr(InPlaceUpload, "save_frozen", lambda *_: asyncio.Event().wait())
    with pytest.raises(FreezeTimeout):
        await client.back_up(method="in-place", freeze_timeout_s=1)
    assert await client.repository.list_snapshots() == []


async def test_snapshots_that_a_crash_leaves_do_not_count_as_good_backups(client, monkeypatch):
    monkeypatch.setattr(Repository, "forget", lambda *_: asyncio.sleep(0))
    await client.back_up(method="in-place", freeze_timeout_s=DEADLINE_S)
    draft, backup = listed = await client.repository.list_snapshots()
    assert list_incomplete(listed) == [draft.id]
    (adopted,) = merge_listing([], listed, backup.time_ms)
    assert (adopted.id, is_unconfirmed(adopted)) == (backup.id, True)
