"""The setup that `test_volume_restores` shares with other test modules."""

import json
import shlex
import tarfile
from contextlib import closing

import pytest

from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.trusted import Trusted

SERVER = 'echo "$VERSION" >> /mnt/rows; cp /mnt/rows "$SEEN.new"; mv "$SEEN.new" "$SEEN"; exec sleep 1000000'


class Database:
    """A task that appends its version to a file in the claim `data` whenever it starts."""

    def __init__(self, cluster):
        self.cluster, self.seen = cluster, cluster.root / "seen"

    def run(self, line):
        text = must(run_cli(self.cluster, *shlex.split(line)))
        print(f"$ cloudless {line}\n{text}")
        return text

    def deploy(self, version, claim="data"):
        manifest = manifest_of(
            "db",
            command=["sh", "-c", SERVER],
            env={"SEEN": str(self.seen), "VERSION": version},
            volumes=[{"name": "data", "mountPath": "/mnt", "persistent": True, "claim": claim}],
            securityContext={"runAsNonRoot": False},
        )
        self.cluster.apply(manifest)

    def expect(self, rows):
        self.cluster.until(lambda: self.seen.exists() and self.seen.read_text().split() == list(rows), f"rows {rows}")

    def get_volume(self):
        return json.loads(must(run_cli(self.cluster, "volume", "get", "data", "-o", "json")))["volume"]

    def export(self, arguments, member="rows"):
        self.run(f"volume export {arguments} -y -f {self.cluster.root}/data.tar.gz")
        with tarfile.open(self.cluster.root / "data.tar.gz") as archive:
            return archive.extractfile(f"./{member}").read().decode().replace("\n", "")

    def download(self, arguments):
        self.run(f"backup download {arguments} -y -f {self.cluster.root}/download")
        return (self.cluster.root / "download").read_text()

    def add_target(self):
        (self.cluster.root / "target").mkdir()
        assert "Recovery key: " in self.run(f"backup target add disk {self.cluster.root}/target")


@pytest.fixture
def database(tmp_path, binary, timers, request):
    disk = request.getfixturevalue("btrfs_disk") if "btrfs_disk" in request.fixturenames else None
    with closing(LocalCluster(tmp_path, binary.path, trust=Trusted(tmp_path), timers=timers)) as cluster:
        cluster.add_coordinators(["coordinator-1"])
        cluster.found_together()
        for name in ("agent-1", "agent-2"):
            cluster.add_agent(name)
            if disk is not None:
                cluster.processes[name].data_dir = disk / name
                cluster.processes[name].settings["DATA_DIR"] = str(disk / name)
        cluster.start("coordinator-1")
        cluster.trust.begin(cluster.coordinators)
        cluster.start("agent-1", "agent-2")
        cluster.wait_ready()
        database = Database(cluster)
        database.deploy("1")
        database.expect("1")
        yield database
