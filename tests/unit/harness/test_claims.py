"""Tests that run beside each other, in whatever runs of pytest, never take the same port or network."""

from __future__ import annotations

import os
import subprocess
import sys

from tests.architecture.tree import ROOT
from tests.claims import claim

NUMBER = 100_000 + os.getpid()
"""Neither a port nor the number of a concurrent run of this test."""


def test_what_is_claimed_is_nobody_elses_until_its_process_ends() -> None:
    take = [sys.executable, "-c", f"import sys; from tests.claims import claim; sys.exit(not claim({NUMBER}))"]
    assert subprocess.run(take, cwd=ROOT, check=False).returncode == 0
    assert claim(NUMBER), "the process before has ended"
    assert not claim(NUMBER), "it is taken"
    assert subprocess.run(take, cwd=ROOT, check=False).returncode == 1
