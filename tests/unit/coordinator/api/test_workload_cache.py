"""What is kept of a workload for the API is always what would be made of it now."""

import random
from dataclasses import replace

import pytest

from cloudless.coordinator.api.workload_cache import WorkloadMessageCache, to_workload
from cloudless.core import keys
from cloudless.core.model import NodeSpec, TaskState, WorkloadMode
from cloudless.ports import Delete, Put, Txn
from cloudless.rpc.preserialized_response import PackedResponse
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.builders import build_workload
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import Cluster, leading, report

NAMES = ("web", "api", "job")
NODES = ("n1", "n2")
TASKS = ("t1", "t2", "t3")


async def change_something(cluster: Cluster, rng: random.Random) -> None:
    """Write what a user, the leader, an agent or a vandal might."""
    node, task = rng.choice(NODES), rng.choice(TASKS)
    match rng.randrange(8):
        case 0:
            mode = rng.choice(tuple(WorkloadMode))
            await cluster.add_workload(build_workload(rng.choice(NAMES), replicas=rng.randrange(4), mode=mode))
        case 1:
            await cluster.add_node(node)
        case 2:
            await cluster.set_reachable(node, rng.random() < 0.5)
        case 3:
            await cluster.add_task(task, node)
        case 4:
            state = rng.choice(tuple(TaskState))
            await cluster.put(keys.task_observed(task), report(task, rng.randrange(1, 1000), state, node))
        case 5:
            await cluster.put(keys.node_spec(node), NodeSpec(draining=rng.random() < 0.5))
        case 6:
            every = (*map(keys.task_desired, TASKS), *map(keys.node_info, NODES), keys.workload("default", "web"))
            await cluster.memory.txn(Txn(then=(Delete(rng.choice(every)),)), timeout_s=1)
        case _:
            every = (*map(keys.task_desired, TASKS), *map(keys.node_info, NODES), keys.workload("default", "job"))
            await cluster.memory.txn(Txn(then=(Put(rng.choice(every), b"\xff not a record"),)), timeout_s=1)


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(10))
@virtually
async def test_a_kept_message_is_what_would_be_made_now(seed: int) -> None:
    rng = random.Random(seed)
    async with leading() as cluster:
        messages = WorkloadMessageCache(cluster.replica)
        for _ in range(100):
            await change_something(cluster, rng)
            await cluster.replica.linearize(timeout_s=5)
            machine = cluster.replica.machine
            for workload in machine.workloads.values():
                assert messages.get_message(workload) == to_workload(machine, workload)
                name = f"{workload.record.namespace}/{workload.record.name}"
                assert messages.get_entries([name])[0] is messages.get_entries([name])[0]
            every = [machine.workloads[ref] for ref in sorted(machine.workloads)]
            names = messages.list_names("default", {})
            assert names == messages.list_names("", {})
            packed = PackedResponse(pb.ListWorkloadsResponse(next_token="next"), messages.get_entries(names))
            whole = pb.ListWorkloadsResponse(next_token="next", workloads=[messages.get_message(one) for one in every])
            assert pb.ListWorkloadsResponse.FromString(packed.SerializeToString()) == whole


@virtually
async def test_a_node_that_changes_costs_only_its_own_workloads_their_messages() -> None:
    async with leading() as cluster:
        messages = WorkloadMessageCache(cluster.replica)
        await cluster.add_node("n1")
        for name in ("api", "web"):
            await cluster.add_workload(build_workload(name))
        await cluster.add_task("t1", "n1")
        await cluster.replica.linearize(timeout_s=5)
        names = messages.list_names("default", {})
        api, web = messages.get_entries(names)
        await cluster.set_reachable("n1", False)
        await cluster.replica.linearize(timeout_s=5)
        assert messages.list_names("default", {}) is names
        assert messages.get_entries(names)[0] is api
        assert messages.get_entries(names)[1] != web


@virtually
async def test_names_are_filtered_by_namespace_and_labels() -> None:
    async with leading() as cluster:
        messages = WorkloadMessageCache(cluster.replica)
        for namespace, tier in (("a", "front"), ("a-b", "front"), ("b", "back")):
            await cluster.add_workload(replace(build_workload("web", namespace), labels={"tier": tier}))
        await cluster.replica.linearize(timeout_s=5)
        assert messages.list_names("a", {}) == ["a/web"]
        assert messages.list_names("", {"tier": "front"}) == ["a-b/web", "a/web"]
        assert messages.list_names("b", {"tier": "front"}) == messages.list_names("c", {}) == []
