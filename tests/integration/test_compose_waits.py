"""`up` starts a deleted volume empty, and stops a wait that only the user can end."""

import re

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import ClusterSpec, with_cluster
from tests.integration.compose_shell import QUICK

ONE_SERVER = ClusterSpec(coordinators=1, agents=("agent-1",), tls=True, docker=True)
pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(ONE_SERVER)]
SERVICE = f"{{image: '{IMAGE}', command: sleep 999, volumes: ['files:/files', './data:/data'], {QUICK}}}"


def test_a_reset_starts_empty_next_to_an_earlier_copy_and_a_cordon_stops_only_the_command(shell, cluster):
    def list_files():
        return shell.compose("exec", "web", "find", "/files", "/data", "-type", "f").stdout.split()

    shell.write("data/seed", "")
    shell.write("compose.yaml", f"name: shop\nservices: {{web: {SERVICE}}}\nvolumes: {{files: }}")
    shell.compose("up", "-d")
    shell.compose("exec", "web", "sh", "-c", "touch /files/first; mv /data/seed /data/upload")
    shell.compose("down")
    shell.cloudless("volume", "release", "shop/files", "-y")  # Like a restore, this leaves a copy.
    shell.compose("up", "-d")
    shell.compose("exec", "web", "touch", "/files/second")

    output = shell.compose("down", "-v", "--purge", "--yes").stderr
    shell.compose("up", "-d")
    assert list_files() == ["/data/upload"]

    shell.compose("down")
    shell.paste(re.search(r"`(cloudless volume adopt .*?)`", output)[1] + " -y")
    shell.cloudless("node", "cordon", "agent-1")
    output = shell.compose("up", "-d", code=3).stderr
    assert "service shop/web cannot continue" in output
    shell.paste(re.search(r"`(cloudless node uncordon .*?)`", output)[1])
    cluster.until(lambda: "RUNNING" in shell.compose("ps").stdout, "the pending deployment")
    assert list_files() == ["/files/first", "/data/upload"]
