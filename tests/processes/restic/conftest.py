"""A repository, a volume and a small disk for the tests that run restic."""

import os
import subprocess

import pytest

from tests.restic_repository import create_repository


@pytest.fixture
def access(tmp_path):
    return create_repository(tmp_path / "repository")


@pytest.fixture
def source(tmp_path):
    path = tmp_path / "volume"
    path.mkdir()
    (path / "rows").write_bytes(os.urandom(2 << 20))
    return path


@pytest.fixture
def small_disk(tmp_path):
    path = tmp_path / "disk"
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=3m", "tmpfs", path], check=True)
    yield path
    subprocess.run(["umount", "--lazy", path], check=True)
