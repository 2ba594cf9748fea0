"""The setup that `test_rollout_outcome` shares with other test modules."""

from cloudless.coordinator.controllers.workload_scheduler import WorkloadScheduler
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.virtual_time import running
from tests.unit.coordinator.api.rollouts_fixtures import TERM, Serving
from tests.unit.coordinator.leading import CLOCK


async def get_outcome(api, generation=0):
    outcome = (await api.rollouts.GetRollout(pb.GetRolloutRequest(name="web", generation=generation), None)).outcome
    return outcome.state, outcome.reason


async def wait_until_succeeded(api):
    for _ in range(600):
        if await get_outcome(api) == ("succeeded", "completed"):
            return
        await CLOCK.sleep(0.1)
    raise AssertionError(await api.look())


def run_leader(cluster):
    return WorkloadScheduler(cluster.replica, CLOCK).run(TERM, cluster.committer)


async def deploy(cluster, **spec):
    """Deploy a workload on two nodes. The leader and the agents do nothing afterward."""
    for node_id in ("n1", "n2"):
        await cluster.add_node(node_id)
    api = Serving(cluster)
    await api.apply("v1", **spec)
    async with running(run_leader(cluster), api.obey()):
        await wait_until_succeeded(api)
    return api
