"""How coordinators handle a user's request to restart or stop one task."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cloudless.coordinator.api.tasks import TaskHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import ClusterRecord, Role, TaskState
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.harness.builders import build_node
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.api.rollouts_fixtures import serving
from tests.unit.coordinator.leading import report


async def begin(made, **spec):
    """Return the one task of a workload once it has been reported to run its second attempt."""
    cluster = made.cluster
    await cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))
    for node_id in ("n1", "n2"):
        await cluster.put(keys.node_info(node_id), build_node(node_id))
    await made.apply("v1", **spec)
    await eventually(lambda: len(cluster.wanted()) == 1)
    ((task_id, node_id),) = cluster.wanted().items()
    seen = replace(report(task_id, 1000, TaskState.RUNNING, node_id), attempt=2)
    await cluster.put(keys.task_observed(task_id), seen)
    await eventually(lambda: cluster.replica.machine.tasks[task_id].observed == seen)
    return TaskHandlers(made.rollouts._access), task_id


def restart(task_id, request_id="once"):
    return pb.RestartTaskRequest(options=WriteOptions(request_id=request_id), task_id=task_id)


def stop(task_id, request_id="once"):
    return pb.StopTaskRequest(options=WriteOptions(request_id=request_id), task_id=task_id)


@virtually
async def test_a_task_is_restarted_in_its_place_once():
    async with serving() as made:
        tasks, task_id = await begin(made)
        for _ in range(2):
            answer = await tasks.RestartTask(restart(task_id), None)
            assert (answer.attempt, answer.replaced) == (2, False)
            assert made.cluster.replica.machine.tasks[task_id].desired.restart_attempt == 2
        assert set(made.cluster.wanted()) == {task_id}


@virtually
async def test_a_stopped_task_is_replaced_and_a_repeated_request_does_not_stop_the_next_one():
    async with serving() as made:
        tasks, task_id = await begin(made)
        await tasks.StopTask(stop(task_id), None)
        await eventually(lambda: len(made.cluster.wanted()) == 1 and task_id not in made.cluster.wanted())
        following = set(made.cluster.wanted())
        await tasks.StopTask(stop(task_id), None)
        assert set(made.cluster.wanted()) == following
        with pytest.raises(Conflict, match=r"has ended|is being stopped"):
            await tasks.StopTask(stop(task_id, "another"), None)


@virtually
async def test_what_cannot_be_done_is_refused_with_the_way_out():
    async with serving() as made:
        tasks, task_id = await begin(made)
        with pytest.raises(InvalidSpec, match="task_id"):
            await tasks.RestartTask(restart(""), None)
        with pytest.raises(NotFound):
            await tasks.StopTask(stop("web-nobody"), None)
        await made.cluster.set_reachable(made.cluster.wanted()[task_id], False)
        await eventually(lambda: made.cluster.unreachable())
        with pytest.raises(Conflict, match="is unreachable") as refused:
            await tasks.RestartTask(restart(task_id), None)
        assert "task stop" in refused.value.hint


@virtually
async def test_to_who_is_bound_to_another_namespace_there_is_no_such_task():
    async with serving() as made:
        tasks, task_id = await begin(made)
        set_current_caller(AuthenticatedCaller(Caller("bob", Role.OPERATOR, ("team-b",)), None))
        for call, request in ((tasks.RestartTask, restart(task_id)), (tasks.StopTask, stop(task_id))):
            with pytest.raises(NotFound):
                await call(request, None)
        set_current_caller(AuthenticatedCaller(Caller("eve", Role.OPERATOR, ("default",)), None))
        assert (await tasks.RestartTask(restart(task_id, "own"), None)).attempt == 2
        set_current_caller(None)
