"""GetRollout waits for a change to the watched workloads, and ignores the rest of the cluster."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from cloudless.core import keys
from cloudless.core.model import TaskState
from cloudless.errors import InvalidSpec, NotFound
from cloudless.observability.request_metrics import RequestMetrics
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.api.rollout_outcome_fixtures import deploy, run_leader
from tests.unit.coordinator.api.rollouts_fixtures import Serving
from tests.unit.coordinator.leading import CLOCK, leading, report


def wait(api, context=None, **fields):
    defaults = {"name": "web", "wait_s": 3, "wait_revision": api.cluster.replica.machine.revision}
    return api.rollouts.GetRollout(pb.GetRolloutRequest(**defaults | fields), context)


async def fail_task(api):
    (task,) = api.cluster.replica.machine.tasks.values()
    await api.cluster.put(keys.task_observed(task.id), report(task.id, 99, TaskState.FAILED, task.desired.node_id))


@pytest.mark.parametrize("change", [fail_task, lambda api: api.apply("v2")])
@virtually
async def test_only_a_change_to_a_watched_workload_ends_the_wait(change):
    async with leading() as cluster:
        api = await deploy(cluster)
        db = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "db"}, "spec": {"command": ["x"]}}
        await api.workloads.ApplyWorkload(pb.ApplyWorkloadRequest(manifest=json.dumps(db)), None)
        waits = asyncio.gather(wait(api), wait(api, name="db", wait_names=["web"]), wait(api, name="db"))
        late_waits = wait(api), wait(api, name="db")
        await CLOCK.sleep(1)
        await change(api)
        responses = [*await waits, *await asyncio.gather(*late_waits)]
        assert [round(response.waited_s) for response in responses] == [1, 1, 3, 0, 3]


@virtually
async def test_the_wait_is_limited_and_can_be_canceled():
    async with leading() as cluster:
        api = await deploy(cluster)
        listeners = cluster.replica.listener_count
        assert (await wait(api, wait_s=float("inf"))).waited_s == pytest.approx(5)
        assert (await wait(api, SimpleNamespace(time_remaining=lambda: 2))).waited_s == pytest.approx(0.9, abs=0.01)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(wait(api), 1)
        assert cluster.replica.listener_count == listeners
        assert not (await api.look()).HasField("waited_s")
        with pytest.raises(NotFound):
            await wait(api, name="missing")
        for fields in ({"wait_s": -1}, {"wait_s": float("nan")}, {"wait_names": ["web"] * 101}):
            with pytest.raises(InvalidSpec):
                await wait(api, **fields)


@virtually
async def test_the_response_predicts_the_end_of_min_ready():
    async with leading() as cluster:
        await cluster.add_node("n1")
        api = Serving(cluster)
        await api.apply("v1", rollout={"minReady": "4s"})
        async with running(run_leader(cluster), api.obey()):
            await CLOCK.sleep(1)
        pending = await wait(api, wait_s=0)
        assert (pending.outcome.state, round(pending.available_in_s)) == ("pending", 3)
        assert (await wait(api, wait_s=pending.available_in_s + 0.001)).outcome.state == "succeeded"


def test_long_polls_are_not_counted_as_slow_requests():
    counts, durations_s = [], []
    metrics = RequestMetrics(SimpleNamespace(counter=lambda *_: counts.append, observer=lambda *_: durations_s.append))
    metrics.observe("cloudless.rpc.v1.WorkloadService/GetRollout", "ok", 1.0)
    metrics.observe("cloudless.rpc.v1.WorkloadService/GetWorkload", "ok", 0.002)
    assert (counts, durations_s) == ([1, 1], [0.002])
