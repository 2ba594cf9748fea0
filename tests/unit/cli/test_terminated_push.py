"""A push that is terminated by a signal removes its temporary directory, and keeps the signal as its exit status."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.unit.client.operations.uploads_fixtures import client, install_docker  # noqa: F401
from tests.waiting import DEADLINE_S


@pytest.mark.extended
@pytest.mark.parametrize("command", ["image push web", "compose -p shop build --push"])
def test_sigterm_removes_the_exported_files(client, install_docker, tmp_path, command):  # noqa: F811
    install_docker("sleep 0.1; ls $TMPDIR > $TMPDIR/listing; kill $PPID; exec sleep 30")
    (tmp_path / "compose.yaml").write_text("services: {web: {build: .}}")
    (tmp_path / "Dockerfile").write_text("FROM scratch")
    arguments = [Path(sys.executable).with_name("cloudless"), "--coordinator", client.addresses[0], *command.split()]
    done = subprocess.run(
        arguments, cwd=tmp_path, env={**os.environ, "TMPDIR": str(tmp_path)}, timeout=DEADLINE_S, check=False
    )
    assert done.returncode == -signal.SIGTERM
    assert "cloudless-push-" in (tmp_path / "listing").read_text()
    assert not list(tmp_path.glob("cloudless-push-*"))
