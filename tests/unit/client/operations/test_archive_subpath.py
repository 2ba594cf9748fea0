"""`volume import --subpath` reduces an archive to one directory."""

import os
import subprocess
from io import BytesIO

import pytest

from cloudless.adapters.host.untrusted_archive import extract
from cloudless.client.operations.volumes.archive_subpath import select_subpath
from cloudless.errors import InvalidSpec

LONG_NAME = "é" * 90


@pytest.fixture(params=["gnu", "pax"])
def archive(tmp_path, request):
    uploads = tmp_path / "source/site/uploads"
    uploads.mkdir(parents=True, mode=0o750)
    (uploads / LONG_NAME).write_text("photo")
    (uploads / "again").hardlink_to(uploads / LONG_NAME)
    (uploads / "link").symlink_to("../uploads-old")
    (uploads.parent / "uploads-old").write_text("other")
    with (uploads / "sparse").open("wb") as file:
        file.seek(3 << 20)
        file.write(b"end")
    command = ["tar", "-c", "--sparse", f"--format={request.param}", "-C", tmp_path / "source", "."]
    return subprocess.run(command, check=True, capture_output=True).stdout


@pytest.mark.parametrize("subpath", ["site/uploads", "./site/uploads/", "/site/uploads"])
def test_the_directory_becomes_the_root(archive, tmp_path, subpath):
    volume = tmp_path / "volume"
    extract(BytesIO(b"".join(select_subpath([archive], subpath))), volume)
    assert sorted(os.listdir(volume)) == ["again", "link", "sparse", LONG_NAME]
    assert volume.stat().st_mode & 0o777 == 0o750
    assert (volume / "again").samefile(volume / LONG_NAME)
    assert (volume / "again").read_text() == "photo"
    assert os.readlink(volume / "link") == "../uploads-old"
    assert (volume / "sparse").read_bytes() == bytes(3 << 20) + b"end"


@pytest.mark.parametrize(
    ("subpath", "message"), [("site/upload", "has no directory"), ("site/uploads-old", "is not a directory")]
)
def test_a_wrong_path_is_an_error(archive, subpath, message):
    with pytest.raises(InvalidSpec, match=message):
        list(select_subpath([archive], subpath))


def test_a_truncated_source_is_an_error(archive):
    end = len(archive.rstrip(b"\0"))
    for size in (0, 1024, end - 1, end + -end % 512):
        with pytest.raises(InvalidSpec, match="not a complete tar archive"):
            list(select_subpath([archive[:size]], "site"))


@pytest.mark.parametrize("chunk_bytes", [512, 1 << 20])
@pytest.mark.parametrize("is_padded", [False, True])
def test_concatenated_archives_are_not_imported_in_part(archive, chunk_bytes, is_padded):
    end = len(archive.rstrip(b"\0"))
    both = (archive if is_padded else archive[: end + -end % 512] + bytes(1024)) + archive
    with pytest.raises(InvalidSpec, match="concatenated"):
        list(select_subpath((both[start : start + chunk_bytes] for start in range(0, len(both), chunk_bytes)), "site"))
