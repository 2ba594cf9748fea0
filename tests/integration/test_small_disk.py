"""Daily releases on one server do not fill its disk with the images of earlier releases."""

import json
import os
import re
import shutil

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import ClusterSpec, declare_cluster, move_agents_to, start_cluster
from tests.integration.compose_shell import QUICK
from tests.processes.capture.node import mounted_filesystem

pytestmark = [pytest.mark.integration, pytest.mark.docker]

LAYER_BYTES = 12 << 20
RESERVE_BYTES = 64 << 20


@pytest.fixture
def cluster(tmp_path, docker_daemon):
    """One server that can store four layers. The fourth starts a disk warning. Docker uses another disk."""
    spec = ClusterSpec(coordinators=1, agents=("agent-1",), docker=True)
    with mounted_filesystem(tmp_path, "ext4", 256) as disk, declare_cluster(spec, tmp_path, docker_daemon) as cluster:
        with (disk / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk).free - RESERVE_BYTES - 5 * LAYER_BYTES)
        move_agents_to(disk, cluster)
        start_cluster(cluster)
        yield cluster


def test_releases_continue_after_one_advised_command(shell):
    def deploy(number, code=0):
        (shell.folder / "layer").write_bytes(os.urandom(LAYER_BYTES))
        shell.write("number", str(number))
        return shell.compose("up", "-d", "--build", code=code)

    def count_loaded():
        """The agents of other tests have left images in other repositories."""
        repository = shell.docker("ps", "--latest", "--format", "{{.Image}}").partition(":")[0]
        return len(shell.docker("images", "--quiet", repository).split())

    shell.write("Dockerfile", f"FROM {IMAGE}\nCOPY layer /layer\nCOPY number /number\n")
    shell.write("compose.yaml", f"services: {{web: {{build: ., command: sleep 999, {QUICK}}}}}")
    for number in (1, 2, 3, 4):
        deploy(number)
    shell.cluster.until(lambda: count_loaded() == 2, "Docker has only the running and the previous release", 60)

    (command,) = re.findall(r"run `(cloudless image prune[^`]*)` to free 2[56]\.\d MB", deploy(5, code=3).stderr)
    assert command == "cloudless image prune --keep-releases 2 -n releases"
    assert shell.compose("exec", "web", "cat", "/number").stdout == "4"
    shell.paste(f"{command} --yes")
    for number in (5, 6, 7, 8):
        deploy(number)

    shell.compose("rollback", "--yes")
    assert shell.compose("exec", "web", "cat", "/number").stdout == "7"
    assert len(json.loads(shell.compose("history", "-o", "json").stdout)) == 9
    assert "has been deleted" in shell.compose("rollback", "--yes", "--to", "2", code=5).stderr
    assert shutil.disk_usage(shell.cluster.agents[0].data_dir).free > RESERVE_BYTES
