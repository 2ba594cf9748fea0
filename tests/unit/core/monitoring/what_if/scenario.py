"""A cluster of three hosts for the tests of what-if predictions and standby downloads."""

from dataclasses import replace

from cloudless import __version__
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, FailoverMode, TaskState, Volume, VolumeProtection, VolumeStandby
from cloudless.core.monitoring.what_if.loss import Loss
from cloudless.core.monitoring.what_if.prediction import predict_loss
from cloudless.core.orchestration import plan_workloads
from cloudless.core.tasks.node_features import FEATURE_DESCRIPTIONS
from cloudless.core.versions import level_of
from cloudless.core.volumes.task_fences import build_fence
from cloudless.core.volumes.volume_lookup import find_volume
from tests.harness.builders import TestCluster, build_workload

HOSTS = ("h1", "h2", "h3")
FEATURES = tuple(FEATURE_DESCRIPTIONS)
NOW_MS = 10_000_000
DATA = Volume(name="data", mount_path="/data", persistent=True, claim="data")


class Scenario(TestCluster):
    def __init__(self):
        super().__init__()
        self.put(keys.CLUSTER, ClusterRecord(id="c1", feature_level=level_of(__version__)))
        for host, zone in zip(HOSTS, "aab", strict=True):
            self.add_node(
                host, agent_id=f"disk-{host}", zone=zone, address=f"10.0.0.{host[1]}:1", capabilities=FEATURES
            )

    def deploy(self, name, on=HOSTS, **spec):
        for host in HOSTS:
            self.set_node_spec(host, cordoned=host not in on)
        self.add_workload(build_workload(name, uid=name, **spec))
        self.settle()
        for host in HOSTS:
            self.set_node_spec(host)

    def settle(self):
        for _ in range(4):
            self.commit(plan_workloads(self.machine, self.machine.workloads, NOW_MS, 1, {}).plan.changes)
            for task in list(self.machine.tasks.values()):
                self.report(task.id, TaskState.RUNNING)

    @property
    def volume(self):
        return find_volume(self.machine, "default", "data").record

    def protect(self, failover=FailoverMode.AUTO, lag_s=4, snapshot_id="s1", *, fenced=True):
        """Give the volume a standby on h2."""
        self.put(keys.volume("default", "data"), replace(self.volume, protection=VolumeProtection(failover=failover)))
        standby = VolumeStandby(
            namespace="default",
            name="data",
            source_id=self.volume.id,
            node_id="h2",
            agent_id="disk-h2",
            snapshot_id=snapshot_id,
            captured_at_ms=NOW_MS - 1000 * lag_s,
        )
        self.put(keys.volume_standby("default", "data"), standby)
        if fenced:
            for task in [task.desired for task in self.machine.tasks.values() if task.desired.volume_ids]:
                self.put(keys.task_desired(task.id), replace(task, fence=build_fence([self.volume])))

    def lose(self, *hosts, down=()):
        voters = {host: host not in down for host in HOSTS}
        return predict_loss(self.machine, Loss(frozenset(hosts), frozenset(hosts)), voters, NOW_MS)


def with_database(**spec):
    scenario = Scenario()
    scenario.deploy("db", on=["h1"], **{"volumes": (DATA,), **spec})
    return scenario
