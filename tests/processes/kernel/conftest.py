"""A network of its own for each test, where the machine allows that."""

from __future__ import annotations

import shutil
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.docker_engine import DockerDaemon, find_lack
from tests.faults.rig import sandbox
from tests.processes.kernel.lan import Lan


@pytest.fixture(scope="session")
def _namespaces():
    if not (shutil.which("nft") and shutil.which("iptables")):
        pytest.skip("needs nft and iptables (Debian: apt-get install nftables iptables)")
    if lack := sandbox.lack():
        pytest.skip(f"needs network namespaces: {lack}")


@pytest.fixture
def lan(_namespaces, tmp_path):
    with ExitStack() as stack:
        yield Lan(tmp_path, stack)


@pytest.fixture
def engine(lan):
    if lack := find_lack():
        pytest.skip(lack)
    daemon = DockerDaemon(Path(tempfile.mkdtemp(prefix="cldocker-")))
    daemon.network_flags = ()
    lan.stack.callback(lan.a.do, daemon.discard)
    lan.a.do(daemon.start)
    daemon.load_image()
    lan.a.docker_host = daemon.host
    lan.a.start_agent(check_s=0.3)
    return daemon
