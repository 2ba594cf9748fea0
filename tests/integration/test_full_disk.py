"""The advised command frees a completely full disk that the coordinator, etcd, the agent and Docker share."""

import json
import secrets
import shutil
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from tests.docker_engine import IMAGE, DockerDaemon, find_lack
from tests.faults.rig.disk import Disk
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import ClusterSpec, declare_cluster, move_agents_to, start_cluster
from tests.integration.compose_shell import QUICK

pytestmark = [pytest.mark.integration, pytest.mark.docker]

DISK_MB = 1400
WRITER = "while :; do [ -e /tmp/fill ] && cat /dev/zero >> /tmp/app.log 2> /dev/null; sleep 0.1; done"


@pytest.fixture
def disk():
    if lack := find_lack():
        pytest.skip(lack)
    # The paths of Docker's sockets would be too long in pytest's directory.
    with tempfile.TemporaryDirectory(prefix="clfull-") as parent, closing(Disk(Path(parent, "d"), DISK_MB)) as disk:
        yield disk.path


@pytest.fixture
def docker_daemon(disk):
    (disk / "docker").mkdir()
    daemon = DockerDaemon(disk / "docker")
    try:
        daemon.start()
        daemon.load_image()
        yield daemon
    finally:
        daemon.discard()


@pytest.fixture
def cluster(tmp_path, disk, docker_daemon):
    spec = ClusterSpec(coordinators=1, agents=("agent-1",), docker=True)
    with declare_cluster(spec, tmp_path, docker_daemon) as cluster:
        move_agents_to(disk, cluster)
        (coordinator,) = cluster.coordinators
        coordinator.data_dir = disk / coordinator.name
        coordinator.settings["DATA_DIR"] = str(coordinator.data_dir)
        start_cluster(cluster)
        yield cluster


def test_shop_is_restarted_although_its_log_file_keeps_the_disk_full(shell, cluster, disk):
    def list_problems():
        return shell.cloudless("status").stdout

    shell.write("compose.yaml", f"services: {{web: {{image: '{IMAGE}', command: [sh, -c, '{WRITER}'], {QUICK}}}}}")
    shell.compose("up", "-d")
    (old_id,) = shell.tasks()
    shell.compose("exec", "web", "touch", "/tmp/fill")
    cluster.until(lambda: shutil.disk_usage(disk).free < 1 << 20, "the disk is full", 120)
    cluster.until(lambda: "the container of shop/web" in list_problems(), "the status names the cause", 60)

    for number in range(10):  # etcd's database must grow
        cluster.apply(manifest_of(f"filler-{number}", replicas=0, env={"FILLING": secrets.token_hex(15_000)}))
    (coordinator,) = cluster.coordinators
    cluster.stop(coordinator.name)
    cluster.start(coordinator.name)
    cluster.wait_ready()

    def find_remedy():
        items = json.loads(shell.cloudless("node", "top", "--disk", "-o", "json").stdout or "[]")
        return next((item["remedy"] for item in items if item["name"] == "shop/web"), "")

    cluster.until(find_remedy, "the node is measured", 60)
    assert find_remedy() == "cloudless workload restart shop/web"
    shell.paste(find_remedy())
    cluster.until(lambda: shell.tasks() and old_id not in shell.tasks(), "the service is replaced", 60)
    cluster.until(lambda: shell.cloudless("exec", "web", "true").returncode == 0, "the new container runs", 60)
    assert shutil.disk_usage(disk).free > 800 << 20
    cluster.until(lambda: "disk" not in list_problems(), "the problem has ended", 60)
