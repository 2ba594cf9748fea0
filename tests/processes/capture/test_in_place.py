"""Back up a volume in place with real restic, while it changes between the draft and the freeze."""

import mmap
from contextlib import closing

import pytest

from cloudless.adapters.volume_backups.change_marks import ChangeMarks
from cloudless.adapters.volume_backups.clock_steps import ClockSteps
from cloudless.agent.backups.in_place_upload import InPlaceUpload
from cloudless.core.backups.volumes.live_copies import is_unconfirmed
from cloudless.core.backups.volumes.snapshot_list import list_incomplete, merge_listing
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
        await save_draft(*arguments)
        mapping[:3] = b"new"
        (data / "deleted").unlink(missing_ok=True)
        (data / "added").write_text("new\n")

    monkeypatch.setattr(InPlaceUpload, "save_draft", change_after_draft)
    with (data / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        mapping[:3] = b"mid"
        snapshot_id = await client.back_up(method="in-place", freeze_timeout_s=DEADLINE_S)
    restored = {path.name: path.read_text() for path in (await client.restore(snapshot_id)).iterdir()}
    assert restored == {"idle": "old\n", "mapped": "new\n", "added": "new\n", "ready": ""}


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


async def test_a_failure_during_the_freeze_counts_as_a_timeout_and_leaves_only_drafts(client, monkeypatch):
    save_frozen = InPlaceUpload.save_frozen

    async def fail_after_saving(*arguments):
        await save_frozen(*arguments)
        raise OSError("the next volume is unreadable")

    monkeypatch.setattr(InPlaceUpload, "save_frozen", fail_after_saving)
    with pytest.raises(FreezeTimeout, match="unreadable"):
        await client.back_up(method="in-place", freeze_timeout_s=DEADLINE_S)
    assert {snapshot.time_ms for snapshot in await client.repository.list_snapshots()} == {1000}


async def test_a_freeze_that_cannot_finish_does_not_begin(client):
    with pytest.raises(FreezeTimeout, match="were not paused"):
        await client.back_up(method="in-place", freeze_timeout_s=1e-6)


async def test_snapshots_that_a_crash_leaves_do_not_count_as_good_backups(client):
    await client.back_up(method="in-place", freeze_timeout_s=DEADLINE_S)
    draft, backup = listed = await client.repository.list_snapshots()
    assert list_incomplete(listed) == [draft.id]
    (adopted,) = merge_listing([], listed, backup.time_ms)
    assert (adopted.id, is_unconfirmed(adopted)) == (backup.id, True)
