"""What a directory is after it went through an archive: the same."""

import asyncio
import os
import subprocess
from contextlib import suppress

import pytest

from cloudless.adapters.host.tar_stream import check_copy_support, pack, unpack
from cloudless.errors import TemporaryError
from tests.waiting import DEADLINE_S, until

pytestmark = [pytest.mark.root, pytest.mark.skipif(bool(check_copy_support()), reason=check_copy_support())]


def fill(directory):
    (directory / "deep" / "er").mkdir(parents=True, mode=0o751)
    rows = directory / "deep" / "rows"
    rows.write_bytes(os.urandom(300_000))
    rows.chmod(0o4640)
    os.chown(rows, 4711, 815)
    os.utime(rows, ns=(1, 1_234_567_890_123_456_789))
    os.link(rows, directory / "same")
    (directory / "link").symlink_to("/nowhere/at all")
    (directory / "-odd\nname").write_text("")
    with (directory / "hole").open("wb") as file:
        file.truncate(50 << 20)
    os.mkfifo(directory / "pipe")
    with suppress(OSError):  # not every file system has them
        os.setxattr(rows, "user.note", b"\0x")
    os.chown(directory, 12, 13)


def describe(directory):
    found = {}
    for path in (directory, *directory.rglob("*")):
        stat = path.lstat()
        attributes = {
            name: os.getxattr(path, name, follow_symlinks=False) for name in os.listxattr(path, follow_symlinks=False)
        }
        content = (
            path.read_bytes() if path.is_file() and not path.is_symlink() else path.is_symlink() and path.readlink()
        )
        of_file = (stat.st_mtime_ns, stat.st_nlink) if not path.is_dir() else ()
        found[str(path.relative_to(directory))] = (stat.st_mode, stat.st_uid, stat.st_gid, attributes, content, of_file)
    return found


async def test_everything_comes_out_as_it_went_in(tmp_path, monkeypatch):
    monkeypatch.setenv("TAR_OPTIONS", "--exclude=rows")
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    target.mkdir()
    fill(source)
    await unpack(target, pack(source))
    assert describe(target) == describe(source)
    assert (target / "hole").stat().st_blocks < 100
    assert (target / "same").samefile(target / "deep" / "rows")


async def test_what_was_just_written_is_on_disk_before_tar_looks_for_holes(tmp_path, monkeypatch):
    done = []
    monkeypatch.setattr("cloudless.adapters.host.tar_stream.sync_filesystem", done.append)
    async for _ in pack(tmp_path):
        assert done == [tmp_path]
    assert done


async def test_what_is_cut_off_or_missing_is_no_copy(tmp_path):
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    target.mkdir()
    fill(source)

    async def cut():
        async for chunk in pack(source):
            yield chunk[: len(chunk) // 2]
            return

    with pytest.raises(TemporaryError, match="tar exited"):
        await unpack(target, cut())
    with pytest.raises(TemporaryError, match="No such file"):
        async for _ in pack(tmp_path / "none"):
            pass
    assert not subprocess.run(["pgrep", "-P", str(os.getpid()), "-x", "tar"], capture_output=True, check=False).stdout


async def test_an_archive_can_be_abandoned_while_its_read_buffer_is_full(tmp_path, monkeypatch):
    async def read_when_full(stream):
        await until(lambda: stream._paused)
        return b"chunk"

    monkeypatch.setattr("cloudless.adapters.host.tar_stream.sync_filesystem", lambda path: None)
    monkeypatch.setattr("cloudless.adapters.host.tar_stream._read_chunk", read_when_full)
    (tmp_path / "large").write_bytes(b"x" * (8 << 20))
    archive = pack(tmp_path)
    await anext(archive)
    closing = asyncio.ensure_future(archive.aclose())
    assert await asyncio.wait([closing], timeout=DEADLINE_S) == ({closing}, set())
    closing.result()
