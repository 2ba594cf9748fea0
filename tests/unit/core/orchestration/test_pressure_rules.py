"""Pressure keeps new replicas away from a node, never turns a restart into an outage, and is named as the reason."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.model import ClusterRecord, Resources, TaskState
from cloudless.core.model.node_condition import DISK_PRESSURE, INODE_PRESSURE, MEMORY_PRESSURE
from tests.unit.core.orchestration.condition_evictions_fixtures import NEVER, ConditionStage
from tests.unit.core.orchestration.pressure_fixtures import (
    PER_NODE,
    RECREATE,
    STOP_FIRST,
    WITH_VOLUME,
    explain,
    list_nodes,
    update_info,
)
from tests.unit.core.orchestration.rollouts import REF


@pytest.mark.parametrize("kind", [DISK_PRESSURE, INODE_PRESSURE, MEMORY_PRESSURE])
def test_a_crashed_replica_leaves_a_node_under_pressure_and_a_running_replica_stays(kind):
    stage = ConditionStage.start(replicas=2)
    crashed, node_id = stage.active()[0], stage.active()[0].desired.node_id
    stage.report(node_id, kind)
    stage.go_on()
    assert crashed.id in stage.active_ids()
    stage.cluster.report(crashed.id, TaskState.BACKOFF)
    stage.plan()
    for task in stage.active():
        if task.state is None:
            stage.cluster.report(task.id, TaskState.RUNNING)
    stage.go_on()
    assert (explain(stage).summary.ready, node_id in list_nodes(stage)) == (2, False)


def test_a_retried_start_on_a_full_disk_does_not_cancel_the_replacement():
    stage = ConditionStage.start()
    (crashed,) = stage.active()
    stage.report(crashed.desired.node_id, DISK_PRESSURE)
    stage.cluster.report(crashed.id, TaskState.BACKOFF, attempt=1)
    stage.plan()
    stage.cluster.report(crashed.id, TaskState.STARTING, attempt=2)
    assert (len(stage.active()), stage.decide().changes) == (2, ())


@pytest.mark.parametrize("nodes", [1, 2])
@pytest.mark.parametrize("spec", [{}, RECREATE])
def test_a_crashed_task_is_not_moved_between_nodes_under_memory_pressure(nodes, spec):
    stage = ConditionStage.start(nodes, **spec)
    for number in range(nodes):
        stage.report(f"n{number}", MEMORY_PRESSURE)
    for number in range(nodes):  # with these nodes, the condition is not widespread
        stage.cluster.add_node(f"small{number}", capacity=Resources(1, 1))
    stage.cluster.report(stage.active_ids()[0], TaskState.BACKOFF)
    assert stage.decide().changes == ()


@pytest.mark.parametrize("spec", [{}, RECREATE, STOP_FIRST, WITH_VOLUME, PER_NODE])
def test_memory_pressure_on_the_only_node_does_not_block_a_rollout(spec):
    stage = ConditionStage.start(1, **spec)
    stage.report("n0", MEMORY_PRESSURE)
    stage.change("v2")
    stage.go_on()
    assert stage.versions() == {"v2": 1}


def test_a_rollout_prefers_nodes_without_memory_pressure():
    stage = ConditionStage.start(2, replicas=2)
    stage.report("n0", MEMORY_PRESSURE)
    stage.change("v2")
    stage.go_on()
    assert (stage.versions(), list_nodes(stage)) == ({"v2": 2}, ["n1", "n1"])


def start_compose_service(**spec):
    """Return a stage with one Compose service on a node under memory pressure, and the ID of that node."""
    stage = ConditionStage.start(**spec)
    stage.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))
    stage.cluster.put(keys.workload(*REF), replace(stage.record, labels={PROJECT_LABEL: "default"}))
    (node_id,) = list_nodes(stage)
    stage.report(node_id, MEMORY_PRESSURE)
    return stage, node_id


@pytest.mark.parametrize("spec", [{}, RECREATE, {"restart_policy": NEVER}])
def test_a_task_that_was_placed_despite_memory_pressure_is_not_evicted_before_it_starts(spec):
    stage, node_id = start_compose_service(**spec)
    stage.change("v2")
    stage.plan()
    if not stage.active():  # the old task has to terminate first
        stage.obey()
        stage.plan()
    (new,) = [task for task in stage.active() if task.state is None]
    assert new.desired.node_id == node_id
    stage.plan()
    assert [task.id for task in stage.active() if task.state is None] == [new.id]


def test_a_crashed_compose_service_that_stops_first_does_not_return_to_the_node_that_it_left():
    stage, node_id = start_compose_service(**RECREATE)
    (crashed,) = stage.active()
    stage.cluster.report(crashed.id, TaskState.BACKOFF)
    stage.plan()
    stage.cluster.report(crashed.id, TaskState.STOPPED)
    stage.plan()
    (new_node_id,) = list_nodes(stage)
    assert new_node_id != node_id


def test_a_new_replica_waits_until_memory_pressure_clears():
    stage = ConditionStage.start(1)
    stage.report("n0", MEMORY_PRESSURE)
    stage.cluster.update_workload(replicas=2)
    stage.go_on()
    assert explain(stage).hindrances == (
        "1 task cannot be placed: 0 of 1 node fits: 1 reports memory-pressure (n0: the cause)",
    )
    stage.report("n0")
    stage.go_on()
    assert list_nodes(stage) == ["n0", "n0"]


@pytest.mark.parametrize(
    ("nodes", "spec", "suffix"),
    [
        (3, WITH_VOLUME, " and stores the container's volume web.data.0"),
        (1, RECREATE, ", and no other node fits"),
        (1, STOP_FIRST, ", and no other node fits"),
        (1, PER_NODE, ""),
        (1, PER_NODE | RECREATE, ""),
    ],
)
def test_a_full_disk_keeps_the_old_task_running_and_is_named_as_the_blocker_of_a_restart(nodes, spec, suffix):
    stage = ConditionStage.start(nodes, **spec)
    (old,) = stage.active()
    node_id = old.desired.node_id
    stage.report(node_id, DISK_PRESSURE)
    stage.change("v2")
    stage.go_on()
    blocker = f"cannot replace task {old.id}: node {node_id} reports disk-pressure (the cause){suffix}"
    assert (stage.active_ids(), explain(stage).hindrances[0]) == ([old.id], blocker)
    assert f"slot 0: {blocker}" in explain(stage).lines
    stage.report(node_id)
    stage.go_on()
    assert stage.versions() == {"v2": 1}


def test_a_stop_first_rollout_moves_a_task_from_a_full_disk_to_another_node():
    stage = ConditionStage.start(2, **RECREATE)
    (full_node,) = list_nodes(stage)
    stage.report(full_node, DISK_PRESSURE)
    stage.change("v2")
    stage.go_on()
    assert (stage.versions(), full_node in list_nodes(stage)) == ({"v2": 1}, False)


def test_recreate_stops_no_per_node_task_while_one_task_cannot_be_replaced():
    stage = ConditionStage.start(2, **RECREATE, **PER_NODE)
    stage.report("n0", DISK_PRESSURE)
    stage.change("v2")
    stage.go_on()
    assert stage.versions() == {"v1": 2}


def test_the_full_disk_of_a_node_without_a_condition_is_named_too():
    stage = ConditionStage.start(1, **RECREATE)
    update_info(stage, "n0", unable={"start-tasks": "the disk is almost full"})
    stage.change("v2")
    stage.go_on()
    assert "node n0 cannot start containers (the disk is almost full)" in explain(stage).hindrances[0]


def test_a_new_memory_reserve_evicts_nothing_and_is_named_if_it_blocks_a_rollout():
    stage = ConditionStage.start(1, requests=Resources(100, 500))
    task_ids = stage.active_ids()
    update_info(stage, "n0", capacity=Resources(2000, 781), memory_reserve_mb=243)
    stage.change("v2")
    stage.go_on()
    assert stage.active_ids() == task_ids
    assert "243Mi per node is reserved for the system, see CLOUDLESS_MEMORY_RESERVE_MB" in explain(stage).hindrances[0]
