"""A directory and a bucket keep backups alike; only what bears a backup's name is listed, read or deleted."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from cloudless.adapters.state_backups.file_format import write_backup
from cloudless.adapters.state_backups.storage_targets import (
    BackupTarget,
    BucketTarget,
    DirectoryTarget,
    open_target,
    read_back,
)
from cloudless.core.backups.state import build_name
from cloudless.errors import CorruptBackup, NotFound, TargetFailed
from tests.bucket import serve_bucket
from tests.unit.adapters.state_backups.file_format_fixtures import CONTENTS, SECRET, manifest_of, pieces_of

NAMES = [build_name("c1", 1_700_000_000_000 + hour * 3_600_000, hour) for hour in range(3)]


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[dict[str, bytes]]:
    """Serve a bucket and lead boto3 there."""
    pytest.importorskip("boto3", reason="needs the extra `s3`")
    with serve_bucket(tmp_path / "server") as served:
        for name, value in served.environ.items():
            monkeypatch.setenv(name, value)
        yield served.objects


@pytest.fixture(params=["directory", "bucket"])
def target(request: pytest.FixtureRequest, tmp_path: Path) -> BackupTarget:
    if request.param == "directory":
        return open_target(str(tmp_path / "there"), tmp_path)
    request.getfixturevalue("bucket")
    return open_target("s3://bucket/some/prefix", tmp_path)


def file_of(tmp_path: Path, name: str, content: bytes = b"content") -> Path:
    path = tmp_path / name
    path.write_bytes(content)
    path.chmod(0o600)
    return path


@pytest.mark.extended
def test_backups_are_put_listed_read_and_deleted(target: BackupTarget, tmp_path: Path) -> None:
    assert target.list() == []
    for name in reversed(NAMES):
        target.put(file_of(tmp_path, name, name.encode() * 1000))
    assert [kept.named.name for kept in target.list()] == NAMES
    assert {kept.size_bytes for kept in target.list()} == {1000 * len(NAMES[0])}
    assert b"".join(target.read(NAMES[1])) == NAMES[1].encode() * 1000
    target.delete(NAMES[1])
    assert [kept.named.name for kept in target.list()] == [NAMES[0], NAMES[2]]


@pytest.mark.extended
def test_a_backup_comes_back_byte_for_byte_and_is_verified(target: BackupTarget, tmp_path: Path) -> None:
    path = tmp_path / NAMES[0]
    write_backup(path, manifest_of(CONTENTS), pieces_of(CONTENTS), SECRET)
    content = path.read_bytes()
    target.put(path)
    assert b"".join(target.read(NAMES[0])) == content
    assert [kept.verified for kept in target.list()] == [False]
    read_back(target, NAMES[0], SECRET)
    assert [(kept.named.name, kept.verified) for kept in target.list()] == [(NAMES[0], True)]
    target.put(file_of(tmp_path, NAMES[0], content[:-1]))
    with pytest.raises(CorruptBackup):
        read_back(target, NAMES[0], SECRET)
    target.mark(NAMES[0], verified=False)
    assert [kept.verified for kept in target.list()] == [False]


@pytest.mark.extended
def test_a_download_that_ends_early_is_not_damage(target, tmp_path, monkeypatch):
    write_backup(tmp_path / NAMES[0], manifest_of(CONTENTS), pieces_of(CONTENTS), SECRET)
    target.put(tmp_path / NAMES[0])
    monkeypatch.setattr(target, "read", lambda name, read=target.read: (piece[:-1] for piece in read(name)))
    with pytest.raises(TargetFailed, match="incomplete"):
        read_back(target, NAMES[0], SECRET)


def test_nothing_is_left_of_a_deleted_backup(tmp_path: Path, bucket: dict[str, bytes]) -> None:
    for target in (open_target("s3://bucket", tmp_path), open_target(str(tmp_path / "there"), tmp_path)):
        target.put(file_of(tmp_path, NAMES[0]))
        target.mark(NAMES[0], verified=True)
        target.delete(NAMES[0])
    assert bucket == {}
    assert list((tmp_path / "there").iterdir()) == []


@pytest.mark.extended
@pytest.mark.parametrize("name", ["../secret", "/etc/passwd", NAMES[0]])
def test_what_is_not_there_or_no_backup_is_not_found(target: BackupTarget, name: str) -> None:
    with pytest.raises(NotFound):
        list(target.read(name))


def test_strange_objects_are_left_alone(bucket: dict[str, bytes], tmp_path: Path) -> None:
    bucket.update({"some/prefix/notes.txt": b"x", f"other/{NAMES[0]}": b"x"})
    assert open_target("s3://bucket/some/prefix", tmp_path).list() == []


def test_strange_files_are_left_alone(tmp_path: Path) -> None:
    for name in ("notes.txt", f".{NAMES[0]}.1.tmp", f"{NAMES[0]}.part"):
        file_of(tmp_path, name)
    (tmp_path / NAMES[1]).mkdir()
    assert DirectoryTarget(tmp_path, shared=True).list() == []


def test_a_file_from_another_file_system_arrives_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(self: Path, target: Path) -> Path:
        if self.suffix == ".tmp":
            return replace(self, target)
        raise OSError(18, "Invalid cross-device link")

    replace = Path.replace
    monkeypatch.setattr(Path, "replace", refuse)
    target = DirectoryTarget(tmp_path / "there", shared=True)
    target.put(file_of(tmp_path, NAMES[0]))
    assert b"".join(target.read(NAMES[0])) == b"content"
    assert (tmp_path / "there" / NAMES[0]).stat().st_mode & 0o777 == 0o600


def test_an_unusable_directory_is_reported_with_a_hint(tmp_path: Path) -> None:
    file = file_of(tmp_path, NAMES[0])
    with pytest.raises(TargetFailed, match="cannot be used") as failed:
        DirectoryTarget(file / "below", shared=True).put(file)
    assert failed.value.hint


def test_a_bucket_that_rejects_requests_is_reported_with_a_hint(tmp_path: Path) -> None:
    class Refusing:
        def upload_file(self, *_: object) -> None:
            raise RuntimeError("access denied")

    with pytest.raises(TargetFailed, match=r"s3://b/p cannot be used: access denied") as failed:
        BucketTarget("b", "p", Refusing()).put(file_of(tmp_path, NAMES[0]))
    assert "AWS_ENDPOINT_URL_S3" in failed.value.hint


def test_nothing_set_is_a_directory_of_each_coordinator(tmp_path: Path) -> None:
    target = open_target("", tmp_path)
    assert (target.location, target.shared) == (str(tmp_path / "backups"), False)


@pytest.mark.parametrize(("pip", "command"), [(object(), "-m pip install boto3"), (None, "uv pip install --python")])
def test_a_missing_library_is_named_with_what_installs_it_here(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pip: object, command: str
) -> None:
    monkeypatch.setitem(sys.modules, "boto3", None)
    monkeypatch.setattr("cloudless.adapters.state_backups.storage_targets.find_spec", lambda _: pip)
    with pytest.raises(TargetFailed, match="requires the boto3 library") as refused:
        open_target("s3://bucket", tmp_path).list()
    assert command in refused.value.hint
