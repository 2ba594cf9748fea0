"""Finding restic and building its environment."""

import bz2
import hashlib
import platform
import sys
from dataclasses import replace

import pytest

from cloudless.adapters.host.programs.download import Release
from cloudless.adapters.restic.binary_lookup import TESTED_VERSION, find_restic
from cloudless.adapters.restic.environment import build_environment
from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.errors import TargetFailed, ToolMissing


def test_an_outdated_restic_is_replaced_by_a_download_with_the_right_checksum(tmp_path, monkeypatch):
    (tmp_path / "restic").write_text("#!/bin/sh\necho restic 0.14.0 compiled with go1.19\n")
    (tmp_path / "restic").chmod(0o755)
    archive = tmp_path / "restic.bz2"
    archive.write_bytes(bz2.compress(f"#!/bin/sh\necho restic {TESTED_VERSION}\n".encode()))
    checksum = f"sha256:{hashlib.sha256(archive.read_bytes()).hexdigest()}"
    release = Release(TESTED_VERSION, (platform.machine(),), archive.as_uri(), checksum)
    environ = {"PATH": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path)}
    with pytest.raises(ToolMissing, match=r"has version 0\.14\.0.*checksum.*CLOUDLESS_RESTIC_BIN"):
        find_restic(environ, releases=[replace(release, checksum="sha256:00")])
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "bz2", None)
        with pytest.raises(ToolMissing, match="lacks the bz2 module"):
            find_restic(environ, releases=[release])
    downloaded = find_restic(environ, releases=[release])
    assert downloaded == find_restic(environ, releases=[]) == tmp_path / f"cloudless/restic/{TESTED_VERSION}/restic"


def test_the_credentials_of_the_host_are_not_inherited(monkeypatch):
    for name in ("AWS_SESSION_TOKEN", "RESTIC_PASSWORD_COMMAND", "SSH_AUTH_SOCK"):
        monkeypatch.setenv(name, "from the host")
    assert "from the host" not in build_environment(RepositoryAccess(location="/backups", password="p")).values()


@pytest.mark.parametrize("location", ["s3:https://s3.example/b", "sftp://u@sftp.example/b", "rclone:b", "relative"])
def test_unsupported_locations_and_missing_credentials_are_rejected(location):
    with pytest.raises(TargetFailed, match="cannot use"):
        build_environment(RepositoryAccess(location=location, password="p"))
