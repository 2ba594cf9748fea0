"""A container's files are read from the host only if its upper directory has all of them."""

import io
import os
import tarfile

import pytest

from cloudless.adapters.docker.storage.overlay_layer import OverlayLayer, list_changed_files, parse_layer, read_archive
from cloudless.adapters.docker.storage.writable_layer import ADDED, drop_init

ROOT = "9 1 0:50 / / rw - overlay overlay rw,lowerdir=/s/2/fs:/s/1/fs,upperdir=/s/3/fs,workdir=/s/3/work"
MOUNTS = """
10 9 8:1 /containers/c/hostname /etc/hostname rw - ext4 /dev/sda1 rw
11 9 8:1 /volumes/v /run/my\\040data rw - ext4 /dev/sda1 rw
12 9 0:50 /cache /cache rw - overlay overlay rw
"""


def test_the_mount_table_has_the_directories_and_the_mounts_of_other_file_systems():
    expected = OverlayLayer("/s/3/fs", ["/s/2/fs", "/s/1/fs"], {"/etc/hostname", "/run/my data"})
    assert parse_layer(ROOT + MOUNTS) == expected


@pytest.mark.parametrize(
    "table",
    [
        ROOT,
        f"{ROOT},metacopy=on{MOUNTS}",
        f"{ROOT},redirect_dir=on{MOUNTS}",
        ROOT.replace("upperdir=/", "upperdir=") + MOUNTS,
        ROOT.replace("- overlay", "- btrfs") + MOUNTS,
        ROOT.replace(" / / ", " /jail / ") + MOUNTS,
    ],
)
def test_any_other_root_is_left_to_docker(table):
    assert parse_layer(table) is None


def test_an_unreadable_layer_is_left_to_docker(tmp_path):
    assert list_changed_files(OverlayLayer(f"{tmp_path}/missing", ()), ()) is None


def test_mount_points_are_skipped_and_symlinks_are_not_followed(tmp_path):
    for directory in ("usr/sbin", "data", "new"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "usr/sbin/docker-init").touch()
    (tmp_path / "host").symlink_to("/etc")
    (tmp_path / "new/a").write_bytes(b"x" * 700)
    os.link(tmp_path / "new/a", tmp_path / "new/b")
    files = list_changed_files(OverlayLayer(str(tmp_path), (), {"/usr/sbin/docker-init"}), ["/data"])
    assert files.size_bytes == 700
    with tarfile.open(fileobj=io.BytesIO(b"".join(read_archive(files)))) as archive:
        links = {member.name: member.linkname for member in archive}
        assert links == {"host": "/etc", "new": "", "new/a": "", "new/b": "new/a", "usr": "", "usr/sbin": ""}
        assert archive.extractfile("new/a").read() == b"x" * 700


def test_docker_does_not_read_the_parents_of_its_init_program():
    init = {"/usr": 0, "/usr/sbin": 0, "/usr/sbin/docker-init": ADDED}
    assert drop_init(init) == {}
    assert drop_init(init | {"/usr/own": ADDED}) == {"/usr": 0, "/usr/own": ADDED}
