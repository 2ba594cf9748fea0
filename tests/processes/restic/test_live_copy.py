"""A live copy uploads a volume directly, while its files change."""

import json
import os
import shutil
import subprocess
import threading
from contextlib import contextmanager

import pytest

from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.restic.source_races import SourceRaces
from cloudless.agent.backups.capture import VolumeCapture
from cloudless.errors import BackupError, NotFound
from cloudless.rpc.v1 import agent_backup_pb2 as pb
from tests.processes.capture.node import mounted_filesystem
from tests.processes.restic.agent_service_fixtures import describe, finish, node, to_message
from tests.restic_binary import needs_restic

__all__ = ["node"]
pytestmark = [pytest.mark.root, needs_restic]


@pytest.fixture
async def root(node):
    root = await node.create_volume("v1", "web.data.0")
    (root / "kept").mkdir()
    (root / "kept/photo").write_text("pixels")
    (root / "kept/link").symlink_to("photo")
    return root


async def back_up(node, access):
    source = {"volume_id": "v1", "volume_name": "web.data.0", "repository": to_message(access)}
    request = pb.BackUpVolumesRequest(volumes=[source], run_id="r1", method="live")
    return await finish(node.service.BackUpVolumes(request, None))


@contextmanager
def changing_files(root):
    def change():
        while not done.is_set():
            for number in range(200):
                (root / f"new/{number}").mkdir(parents=True)
                (root / f"new/{number}/file").write_text("temporary")
            for _ in range(2000):
                os.rename(root / "new", root / "old")
                os.rename(root / "old", root / "new")
            shutil.rmtree(root / "new")

    done, thread = threading.Event(), threading.Thread(target=change)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


async def test_a_changing_volume_is_backed_up_verified_and_restored(node, root, access):
    with changing_files(root):
        result = await back_up(node, access)
    assert (result.method, result.freeze_s, node.list_directories()) == ("live", 0, ["v1"])
    source = {"repository": to_message(access), "snapshot_id": result.snapshots[0].snapshot_id}
    verified = await finish(node.service.VerifySnapshot(pb.VerifySnapshotRequest(source=source), None))
    assert verified.file_count == result.snapshots[0].file_count
    await finish(node.restore(access, source["snapshot_id"]))
    assert describe(root.with_name("new") / "kept") == describe(root / "kept")


async def test_an_unreadable_file_fails_the_backup(root, access):
    with mounted_filesystem(root, "ext4", 8) as disk:
        (disk / "damaged").write_text("data")
        script = "umount disk && debugfs -w -R 'clri damaged' disk.img && mount -o loop disk.img disk"
        subprocess.run(script, shell=True, cwd=root, check=True)
        with pytest.raises(BackupError, match="disk/damaged"):
            await Repository(access).back_up_live(root, (), 0, lambda _: None)
    assert await Repository(access).list_snapshots() == []


async def test_no_snapshot_remains_if_the_volume_is_deleted_during_the_upload(node, root, access, monkeypatch):
    async def delete_and_back_up(*arguments, **options):
        await node.volumes.delete("v1")
        return await original(*arguments, **options)

    original = Repository.back_up_live
    monkeypatch.setattr(Repository, "back_up_live", delete_and_back_up)
    with pytest.raises((NotFound, BackupError)):
        await back_up(node, access)
    assert await Repository(access).list_snapshots() == []


async def test_the_view_is_read_only_and_follows_no_symlink(node, root, tmp_path):
    (tmp_path / "photo").write_text("outside of the volume")
    with mounted_filesystem(root, "ext4", 8):
        async with VolumeCapture(node.path, 0, node.volumes, node.runner).open_live(["v1"]) as capture:
            view = capture.volumes["v1"].path
            assert (view / "kept/photo").read_text() == "pixels"
            shutil.rmtree(root / "kept")
            for name in ("kept", "disk/nested"):
                (root / name).symlink_to(tmp_path)
                with pytest.raises(OSError, match="symbolic links"):
                    (view / name / "photo").read_text()
                with pytest.raises(OSError, match="Read-only"):
                    (view / name).unlink()
    assert not view.exists()


@pytest.mark.parametrize(
    ("message", "is_race"),
    [
        ('file "volume/a" changed type, refusing to archive', True),
        ("lstat volume/a/b: too many levels of symbolic links", True),
        ("open volume/a: no such file or directory: permission denied", False),
        ("failed to save volume/a: read volume/a: input/output error", False),
        ("incomplete metadata for volume/a: readlink volume/a: no such file or directory", False),
    ],
)
def test_one_failure_among_vanished_files_is_not_ignored(message, is_race):
    races = SourceRaces()
    assert not races.explains(3)
    for text in (message, "open volume/b: no such file or directory"):
        races.consume(json.dumps({"message_type": "error", "error": {"message": text}}))
    assert (races.explains(3), races.explains(1)) == (is_race, False)
