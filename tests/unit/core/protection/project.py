"""A project on three hosts, with the records that `cloudless protect` creates."""

from types import SimpleNamespace

from cloudless.core import keys, model
from cloudless.core.backups.volumes.catalog import repository_key
from cloudless.core.protection.host_loss import assess_hosts
from cloudless.core.protection.standby_plan import INHERITED_SETTINGS
from cloudless.core.protection.summary import summarize_protection
from tests.unit.core.monitoring.what_if.scenario import DATA, HOSTS, NOW_MS, Scenario

SAVED_MS = NOW_MS - 500_000


def build_members(hosts=HOSTS):
    return [SimpleNamespace(name=host, label=host, healthy=True, learner=False, peer_urls=()) for host in hosts]


class Project(Scenario):
    def __init__(self):
        super().__init__()
        self.put(keys.CLUSTER, model.ClusterRecord(id="c1", feature_level="0.15"))
        for host in HOSTS:
            self.put(keys.coordinator(host), model.CoordinatorRecord(id=host))

    def add_database(self, on=("h1",), **spec):
        self.deploy("db", on=on, **{"volumes": (DATA,), **spec})
        return self

    def inherit(self, **fields):
        fields = {"protected_at_ms": 1, "volume_protection": INHERITED_SETTINGS} | fields
        self.put(keys.namespace("default"), model.NamespaceRecord(name="default", **fields))
        return self

    def back_up(self, url="s3://bucket/shop", verified_at_ms=SAVED_MS, **status):
        self.put(keys.backup_target("shop"), model.BackupTargetRecord(name="shop", url=url))
        snapshots = (model.VolumeSnapshot(id="s1", captured_at_ms=SAVED_MS, verified_at_ms=verified_at_ms),)
        repository = model.BackupRepository(
            namespace="default", id="r1", target="shop", volume="data", volume_id=self.volume.id, snapshots=snapshots
        )
        self.put(repository_key(repository), repository)
        status = {"saved_at_ms": SAVED_MS, "attempted_at_ms": SAVED_MS} | status
        self.status = model.StateBackupStatus(target="shop", url=url, **status)
        self.put(keys.state_backup("shop"), self.status)
        return self

    def summarize(self, voters=HOSTS):
        hosts = assess_hosts(self.machine, "default", build_members(voters), NOW_MS, shows_reasons=True)
        return summarize_protection(self.machine, "default", hosts, len(voters), NOW_MS)

    def survives(self, failure, voters=HOSTS):
        """Return the result and its main reason for a host or a kind of failure."""
        outcome = next(other for other in self.summarize(voters).failures if failure in (other.kind, *other.hosts))
        return f"{outcome.survives}: {outcome.details[0]}"
