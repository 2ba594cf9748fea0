"""The setup that `test_protection_api` shares with other test modules."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

from cloudless.coordinator.api.standbys.volume_protection import ProtectionHandlers
from cloudless.coordinator.api.volumes.volumes import VolumeHandlers
from cloudless.coordinator.controllers.volume_protection import ProtectionController
from cloudless.coordinator.metrics_collector import collect_standby_metrics
from cloudless.coordinator.monitoring.problems.monitor import ProblemMonitor
from cloudless.rpc.v1 import volume_protection_pb2 as pb
from cloudless.rpc.v1.volume_pb2 import GetVolumeRequest
from tests.harness.virtual_time import eventually, running
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import DATA, NAME, protected_cluster


class Api:
    def __init__(self, cluster):
        self.cluster, self.access, self.events = cluster, cluster.rollouts._access, []

    async def call(self, method, name=NAME, **fields):
        handlers = ProtectionHandlers(SimpleNamespace(access=self.access))
        return await getattr(handlers, method)(getattr(pb, f"{method}Request")(name=name, **fields), None)

    async def get_standby(self):
        return (await VolumeHandlers(self.access, None).GetVolume(GetVolumeRequest(name=NAME), None)).volume.standby

    def list_problems(self, prefix="volume-"):
        problems = ProblemMonitor(self.cluster.cluster.replica, CLOCK).list_all()
        return {problem.kind: problem for problem in problems if problem.kind.startswith(prefix)}

    def read_metric(self, name):
        return collect_standby_metrics(self.cluster.view, CLOCK.wall_ms())[name]

    async def wait_for_event(self, kind):
        await eventually(lambda: self.events and self.events[-1][0] == kind, within_s=120)


@asynccontextmanager
async def serving(protection=None, volumes=(DATA,)):
    async with protected_cluster(protection, volumes) as cluster:
        api = Api(cluster)
        controller = ProtectionController(cluster.cluster.replica, CLOCK, api.events.append)
        async with running(controller.run(1, cluster.cluster.committer)):
            yield cluster, api
