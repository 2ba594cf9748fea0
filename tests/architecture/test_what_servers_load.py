"""What coordinators and agents import before they serve: each of these modules costs every host its memory."""

import subprocess
import sys

import pytest

ON_DEMAND = "acme apprise boto3 dns docker josepy opentelemetry rich".split()
"""Libraries of features that a host may never use."""
OF_THE_COMMAND_LINE = "cloudless.client.transport cloudless.core.compose cloudless.core.diagnosis".split()
UNWANTED = {
    "coordinator": ["cloudless.agent", "cloudless.adapters.docker", "cloudless.adapters.process"],
    "agent": [
        *"difflib tarfile".split(),
        *"aiohttp etcd etcd3gw requests yaml cloudless.coordinator cloudless.offline cloudless.adapters.etcd".split(),
        *(f"cloudless.core.{name}" for name in "backup manifest membership orchestration scheduling state".split()),
    ],
}


@pytest.mark.parametrize("role", UNWANTED)
def test_a_server_starts_without_what_it_may_never_need(role):
    modules = f"cloudless.cli.root_command, cloudless.cli.commands.run, cloudless.{role}.main, cloudless.{role}.runtime"
    program = f"import sys, {modules}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert f"cloudless.{role}.components" in loaded
    assert not {*ON_DEMAND, *OF_THE_COMMAND_LINE, *UNWANTED[role]}.intersection(loaded)
