"""A cluster with TLS, and a workload that continuously writes to a volume whose backups a test controls."""

from contextlib import closing, contextmanager

from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import volume_backup_pb2 as pb
from cloudless.rpc.v1.volume_pb2 import GetVolumeRequest
from tests.integration.cluster import COORDINATORS, LocalCluster, manifest_of
from tests.integration.trusted import Trusted
from tests.live_files import glob_live

VOLUME = "ledger.data.0"
AGENTS = ("agent-1", "agent-2")
KEEP_ONE = {"keep_last": 1, "keep_daily": 0, "keep_weekly": 0, "keep_monthly": 0}


@contextmanager
def run_ledger(root, etcd_binary, coordinators=COORDINATORS):
    with closing(LocalCluster(root, etcd_binary, trust=Trusted(root))) as cluster:
        cluster.add_coordinators(coordinators)
        cluster.found_together()
        for name in AGENTS:
            cluster.add_agent(name)
        cluster.start(*coordinators)
        cluster.trust.begin(cluster.coordinators)
        cluster.start(*AGENTS)
        cluster.wait_ready()
        yield Ledger(cluster)


class Ledger:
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
