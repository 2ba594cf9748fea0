"""What coordinators and agents import before they serve: each of these modules costs every host its memory."""

import subprocess
import sys

import pytest

HEAVY_LIBRARIES = "acme apprise boto3 botocore dns docker josepy libcloud opentelemetry rich".split()
"""Libraries of features that a host may never use."""
UNWANTED = {
    "coordinator": ["cloudless.agent"],
    "agent": [
        "cloudless.coordinator",
        "cloudless.core.backups.volumes.catalog",
        "cloudless.core.manifest",
        "cloudless.core.orchestration",
        "cloudless.core.scheduling",
        "cloudless.core.state",
        "aiohttp",
        "etcd3gw",
        "requests",
    ],
}


@pytest.mark.extended
@pytest.mark.parametrize("role", UNWANTED)
def test_a_server_starts_without_heavy_libraries_or_the_other_server(role):
    modules = f"cloudless.cli.root_command, cloudless.cli.commands.run, cloudless.{role}.main, cloudless.{role}.runtime"
    program = f"import sys, {modules}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert f"cloudless.{role}.components" in loaded
    assert not {*HEAVY_LIBRARIES, *UNWANTED[role]}.intersection(loaded)
