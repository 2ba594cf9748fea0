"""The coordinator decides whether a rollout has succeeded, also while the leader or the agents have not acted."""

import pytest

from cloudless.core import keys
from cloudless.core.model import TaskState
from cloudless.errors import InvalidSpec
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.api.rollout_outcome_fixtures import deploy, get_outcome, run_leader, wait_until_succeeded
from tests.unit.coordinator.api.rollouts_fixtures import serving
from tests.unit.coordinator.leading import leading, report


@pytest.mark.parametrize(("replicas", "node_fails"), [(0, False), (1, False), (0, True)])
@virtually
async def test_a_scale_down_is_pending_until_the_surplus_tasks_have_stopped_or_are_unreachable(replicas, node_fails):
    async with leading() as cluster:
        api = await deploy(cluster, replicas=2)
        await api.workloads.ScaleWorkload(pb.ScaleWorkloadRequest(name="web", replicas=replicas), None)
        assert await get_outcome(api) == ("pending", "stopping"), "the leader has not acted yet"
        assert (await api.look()).surplus == 2 - replicas
        async with running(run_leader(cluster)):
            await eventually(lambda: len(cluster.wanted()) == replicas)
        assert await get_outcome(api) == ("pending", "stopping"), "the agents have not acted yet"
        for task in [task for task in cluster.replica.machine.tasks.values() if not task.wanted]:
            node_id = task.desired.node_id
            if node_fails:
                await cluster.set_reachable(node_id, False)
            else:
                await cluster.put(keys.task_observed(task.id), report(task.id, 1000, TaskState.STOPPED, node_id))
        assert await get_outcome(api) == ("succeeded", "completed")


@virtually
async def test_an_update_is_pending_while_a_replaced_task_is_still_stopping():
    async with leading() as cluster:
        api = await deploy(cluster, replicas=1)
        (old,) = cluster.replica.machine.tasks
        await api.apply("v2", replicas=1)
        assert await get_outcome(api) == ("pending", "not-started")
        async with running(run_leader(cluster)):
            await eventually(lambda: len(cluster.replica.machine.tasks) == 2)
            (new,) = (task for task in cluster.replica.machine.tasks.values() if task.id != old)
            await cluster.put(keys.task_observed(new.id), report(new.id, 1, node_id=new.desired.node_id))
            await api.phase("COMPLETED")
            assert (await api.look()).outcome.message == "1 task has not stopped yet"
            async with running(api.obey()):
                await wait_until_succeeded(api)


@virtually
async def test_the_outcome_refers_to_the_generation_that_the_caller_waits_for():
    async with serving() as api:
        await api.apply("v1")
        await wait_until_succeeded(api)
        second = (await api.apply("v2")).generation
        await api.workloads.ScaleWorkload(pb.ScaleWorkloadRequest(name="web", replicas=2), None)
        await wait_until_succeeded(api)
        assert await get_outcome(api, second) == ("succeeded", "completed"), "scaling does not supersede a rollout"
        assert await get_outcome(api, 1) == ("failed", "superseded")
        await api.order("UNDO")
        await wait_until_succeeded(api)
        assert await get_outcome(api, second) == ("failed", "rolled-back")
        assert await get_outcome(api, 99) == ("failed", "superseded"), "the workload was deleted and created again"
        with pytest.raises(InvalidSpec):
            await get_outcome(api, -1)
