"""Containers observe the same on a three-node cluster as under Docker Compose.

This runs the main cases of the differential test, without control projects. `scripts/differential` runs all cases.
"""

import subprocess
import sys

import pytest

from tests.architecture.tree import ROOT
from tests.differential.run import find_lack
from tests.waiting import DEADLINE_S

CASES = (
    "process/defaults",
    "process/command-and-environment",
    "process/user",
    "limits/service-keys",
    "names/container-names",
    "names/dns",
    "reachability/service-names",
    "reachability/ports",
    "secrets",
    "volumes/tmpfs",
    "lifecycle/signals",
    "restarts",
)
TIMEOUT_S = 900

pytestmark = [pytest.mark.integration, pytest.mark.docker]


@pytest.mark.timeout(TIMEOUT_S + DEADLINE_S)
def test_containers_observe_the_same_as_under_docker_compose():
    if lack := find_lack():
        pytest.skip(lack)
    command = [sys.executable, "-m", "tests.differential.run", "--no-control", f"--patience={DEADLINE_S}", *CASES]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr
