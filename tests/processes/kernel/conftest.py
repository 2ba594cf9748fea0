"""A network of its own for each test, where the machine allows that."""

from __future__ import annotations

import shutil
from contextlib import ExitStack

import pytest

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
