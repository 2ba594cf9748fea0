"""Workloads that write to a volume, for the tests of backups and restores."""

import json
import shlex
import tarfile

from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import volume_backup_pb2 as pb
from cloudless.rpc.v1.volume_pb2 import GetVolumeRequest
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import ClusterSpec
from tests.live_files import glob_live

VOLUME = "ledger.data.0"
AGENTS = ("agent-1", "agent-2")
BACKUP_CLUSTER = ClusterSpec(coordinators=1, agents=AGENTS, tls=True)
SERVER = 'echo "$VERSION" >> /mnt/rows; cp /mnt/rows "$SEEN.new"; mv "$SEEN.new" "$SEEN"; exec sleep 1000000'
KEEP_ONE = {"keep_last": 1, "keep_daily": 0, "keep_weekly": 0, "keep_monthly": 0}


class Ledger:
    """A task that continuously appends rows to a volume whose backups the test controls."""

    def __init__(self, cluster):
        self.cluster, self.target = cluster, cluster.root / "target"
        self.target.mkdir()
        command = ["sh", "-c", "while echo row >> /mnt/rows; do sleep 0.1; done"]
        volumes = [{"name": "data", "mountPath": "/mnt", "persistent": True}]
        cluster.apply(manifest_of("ledger", command=command, volumes=volumes))
        self.rows = cluster.until(lambda: glob_live(cluster.root, "agent-*/**/volumes/*/rows"), "the first row")[0]

    @property
    def volume(self):
        return self.cluster.call(rpc_catalog.GET_VOLUME, GetVolumeRequest(name=VOLUME)).volume

    @property
    def repository(self):
        listed = self.cluster.call(rpc_catalog.LIST_VOLUME_BACKUPS, pb.ListVolumeBackupsRequest()).repositories
        return next((info for info in listed if info.state == "ACTIVE"), pb.BackupRepositoryInfo()).repository

    @property
    def repository_path(self):
        return self.target / "volumes" / "default" / self.repository.id

    def add_target(self, name="shared", **fields):
        request = pb.SetBackupTargetRequest(name=name, **{"url": str(self.target), **fields})
        assert not self.cluster.call(rpc_catalog.SET_BACKUP_TARGET, request, timeout_s=180).warnings

    def enable(self, **fields):
        request = pb.EnableVolumeBackupsRequest(namespace="default", volume=VOLUME, schedule="@yearly", **fields)
        self.cluster.call(rpc_catalog.ENABLE_VOLUME_BACKUPS, request)

    def request(self, verify=False):
        request = pb.RunVolumeBackupRequest(volume=VOLUME, verify=verify)
        return self.cluster.call(rpc_catalog.RUN_VOLUME_BACKUP, request).request_number

    def run(self, operation="backup"):
        """Request an operation, wait for it, and return its error."""
        number = self.request(verify=operation == "verification")
        self.cluster.until(lambda: getattr(self.repository, operation).completed >= number, f"the {operation} ends")
        return getattr(self.repository, operation).error

    def wait_until_verified(self):
        def find_verified():
            newest = self.repository.snapshots[-1:]
            return next((snapshot for snapshot in newest if snapshot.verified_at_ms and not snapshot.damage), None)

        return self._wait(find_verified, "the newest backup is verified")

    def wait_until_pruned(self):
        self._wait(lambda: len(self.repository.snapshots) == 1, "the older backups are removed")

    def wait_for_write(self):
        size = self.rows.stat().st_size
        self.cluster.until(lambda: self.rows.stat().st_size > size, "the task writes again")

    def _wait(self, condition, description):
        try:
            return self.cluster.until(condition, description)
        except Exception as error:
            error.add_note(str(self.repository))
            raise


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
        self.run(f"backup target add disk {self.cluster.root}/target --save-key {self.cluster.root}/recovery.key")
        assert (self.cluster.root / "recovery.key").read_text()


def start_database(cluster):
    database = Database(cluster)
    database.deploy("1")
    database.expect("1")
    return database
