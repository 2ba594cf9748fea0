"""`node add` downloads restic with progress and a deadline, and continues without restic if the download fails."""

import bz2
import hashlib
import platform
from contextlib import closing
from functools import partial

import pytest

from cloudless.adapters.host.programs.download import Release
from cloudless.adapters.restic import binary_lookup
from cloudless.adapters.restic.binary_lookup import TESTED_VERSION, find_restic
from cloudless.cli.machines import remote_install
from tests.unit.etcd.release_server import ReleaseServer

PROGRAM = f"#!/bin/sh\necho restic {TESTED_VERSION}\n".encode()
ARCHIVE = bz2.compress(PROGRAM)


@pytest.fixture
def server(tmp_path, monkeypatch):
    with closing(ReleaseServer()) as server:
        server.files["/restic.bz2"] = ARCHIVE
        checksum = f"sha256:{hashlib.sha256(ARCHIVE).hexdigest()}"
        release = Release(TESTED_VERSION, (platform.machine(),), f"{server.url}/restic.bz2", checksum)
        environ = {"PATH": str(tmp_path), "XDG_CACHE_HOME": str(tmp_path)}
        monkeypatch.setattr(remote_install, "find_restic", partial(find_restic, environ, releases=[release]))
        monkeypatch.setattr(remote_install, "make_bundle", lambda environ, etcd, restic: restic and restic.read_bytes())
        yield server


def read_bundled_restic():
    return remote_install.build_bundle(with_etcd=False)


def test_the_download_is_shown_and_unpacked(server, capsys):
    assert read_bundled_restic() == PROGRAM
    assert f"downloading restic {TESTED_VERSION}\n" in capsys.readouterr().err


def test_a_wrong_checksum_is_reported(server, capsys):
    server.files["/restic.bz2"] = bz2.compress(PROGRAM + b"\n")
    assert read_bundled_restic() is None
    assert "does not match the published checksum; each host will download restic" in capsys.readouterr().err


def test_the_download_stops_at_the_deadline_and_resumes_in_the_next_run(server, capsys, monkeypatch):
    server.breaks = [1]
    with monkeypatch.context() as patch:
        patch.setattr(binary_lookup, "DOWNLOAD_TIMEOUT_S", 0)
        assert read_bundled_restic() is None
    assert "the download took longer than 0 s" in capsys.readouterr().err
    assert read_bundled_restic() == PROGRAM
    assert [headers.get("range") for _, headers in server.asked] == [None, "bytes=1-"]
