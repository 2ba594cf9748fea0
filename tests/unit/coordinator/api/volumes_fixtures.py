"""The setup that `test_volumes` shares with other test modules."""

from cloudless.coordinator.api.volumes.volume_transfers import DiskUsage
from cloudless.coordinator.api.volumes.volumes import VolumeHandlers
from cloudless.core import keys
from cloudless.core.model import ClusterRecord
from tests.harness.virtual_time import eventually

DATA = {"name": "data", "mountPath": "/data", "persistent": True}
NAME = "web.data.0"


class Sizes:
    """Agents whose volumes are limited by the free space on their disks."""

    free_bytes = 1 << 30

    async def measure(self, node_id, volume_ids, timeout_s):
        return DiskUsage(dict.fromkeys(volume_ids, 1 << 30), self.free_bytes)


async def begin(made):
    """Return the service once a task has its volume."""
    await made.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))
    await made.apply("v1", volumes=[DATA])
    await eventually(lambda: len(made.cluster.wanted()) == 1)
    return VolumeHandlers(made.rollouts._access, Sizes())
