"""Moves, failovers and the lag each need different evidence that a task no longer writes."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import Desired, NodeCondition, TaskState, VolumeRecord, VolumeStandby
from cloudless.core.standbys.groups import find_volume_group, is_stopped_for_shutdown, list_group_tasks
from cloudless.core.standbys.writer_stops import plan_writer_stop
from cloudless.core.volumes.status import find_tasks_using
from cloudless.core.volumes.volume_fencing import NodeOutage, find_fence_wait
from tests.harness.builders import TestCluster
from tests.unit.service_records import desired

VOLUME = VolumeRecord(namespace="default", name="data", id="v1", node_id="n1", agent_id="a1")
TASK = replace(desired("db"), volume_ids={"data": "v1"})
STOPPED = replace(TASK, desired=Desired.STOPPED)
GIVEN_UP = TASK.give_up("failed over", 1)
SHUTDOWN = NodeCondition(kind="shutting-down")
NO_POOL = NodeCondition(kind="pool-broken", since_ms=5)
UNWRITABLE = replace(NO_POOL, unwritable_ms=1)
ATTEMPT, RUN, POOL = ("db/3",), ("db/2/77",), ("pool-broken/5",)


def build_writer(task, state, reason_code="", conditions=()):
    cluster = TestCluster()
    cluster.add_node("n1", agent_id="a1", conditions=conditions)
    cluster.put(keys.volume("default", "data"), VOLUME)
    cluster.put(keys.task_desired("db"), task)
    standby = VolumeStandby(namespace="default", name="data", source_id="v1", node_id="n2", snapshot_id="s1")
    cluster.put(keys.volume_standby("default", "data"), standby)
    if state is not None:
        cluster.report("db", state, reason_code=reason_code, attempt=3, restarts=2, down_since_ms=77)
    return cluster, find_volume_group(cluster.machine, "default", "data")


def record_tokens(cluster, group):
    change = plan_writer_stop(cluster.machine, group, 1.0, "s2")
    return change.puts[0].record.writer_stop.attempts if change else None


@pytest.mark.parametrize(
    ("task", "state", "reason_code", "blocks_move", "blocks_failover", "delays_shutdown"),
    [
        (TASK, None, "", True, True, False),
        (TASK, TaskState.BACKOFF, "", True, True, False),
        (TASK, TaskState.STARTING, "", True, True, False),
        (TASK, TaskState.RUNNING, "", True, True, True),
        (STOPPED, TaskState.RUNNING, "", True, True, True),
        (STOPPED, TaskState.STOPPING, "", True, True, True),
        (TASK, TaskState.STOPPING, "cut-off", True, True, True),
        (STOPPED, TaskState.STOPPING, "cut-off", True, False, True),
        (GIVEN_UP, TaskState.RUNNING, "", True, False, True),
        (GIVEN_UP, None, "", True, False, False),
        (STOPPED, TaskState.STOPPED, "cut-off", False, False, False),
        (TASK, TaskState.FAILED, "", False, False, False),
    ],
)
def test_each_operation_waits_for_its_own_states(
    task, state, reason_code, blocks_move, blocks_failover, delays_shutdown
):
    cluster, group = build_writer(task, state, reason_code, (SHUTDOWN,))
    assert bool(list_group_tasks(cluster.machine, group)) == blocks_move
    assert bool(find_tasks_using(cluster.machine, "v1", "n1")) == blocks_move
    assert bool(find_fence_wait(cluster.machine, [VOLUME], NodeOutage(), automatic=False).writers) == blocks_failover
    assert is_stopped_for_shutdown(cluster.machine, group) != delays_shutdown


@pytest.mark.parametrize(
    ("task", "state", "reason_code", "healthy", "shut_down", "without_pool"),
    [
        (TASK, None, "", None, (), ()),
        (TASK, TaskState.ACCEPTED, "", None, ATTEMPT, RUN),
        (TASK, TaskState.BACKOFF, "", None, ATTEMPT, RUN),
        (TASK, TaskState.STARTING, "", None, None, RUN),
        (TASK, TaskState.RUNNING, "", None, None, None),
        (STOPPED, TaskState.STOPPING, "", None, None, None),
        (STOPPED, TaskState.STOPPING, "cut-off", None, None, None),
        (GIVEN_UP, TaskState.RUNNING, "", None, None, None),
        (STOPPED, TaskState.STOPPED, "", ATTEMPT, ATTEMPT, RUN),
    ],
)
def test_the_stored_tokens_of_a_writer_stop_never_change(task, state, reason_code, healthy, shut_down, without_pool):
    expected = {(): healthy, (SHUTDOWN,): shut_down, (NO_POOL,): without_pool, (UNWRITABLE,): POOL}
    for conditions, tokens in expected.items():
        assert record_tokens(*build_writer(task, state, reason_code, conditions)) == tokens
