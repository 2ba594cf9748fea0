"""An image volume with files binds its task to its node like a named volume, in every kind of workload."""

from dataclasses import replace

import pytest

from cloudless.coordinator.agents.assignments import _to_assignment
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, HeldVolume, Rollout, WorkloadMode
from cloudless.core.monitoring.what_if.drain import predict_drain
from cloudless.core.standbys.protection_requests import plan_protection
from cloudless.core.tasks.writable_layer_reuse import list_predecessors
from cloudless.core.volumes.image_volumes import build_image_volume_name
from cloudless.errors import Conflict
from tests.harness.builders import build_placement
from tests.unit.core.orchestration.image_volumes_fixtures import NAME, deploy, place_of

every_kind = pytest.mark.parametrize("labels", [None, {}], ids=["compose", "manifest"])
FILES = HeldVolume(id="first", namespace="default", name=NAME, created_at_ms=1, has_data=True)


def deploy_with_files(level="0.15", volume=FILES, **service):
    stage = deploy(level, **service)
    node = stage.only().desired.node_id
    stage.hold(node, volume)
    stage.go_on()
    return stage, node


@every_kind
def test_the_same_task_continues_with_its_data_after_any_outage(labels):
    stage, node = deploy_with_files(labels=labels)
    task = stage.only()
    stage.silence(node)
    assert any(f"`cloudless volume release {NAME}`" in line for line in stage.go_on().waiting)
    stage.return_of(node)
    stage.go_on()
    assert (stage.only().id, place_of(stage)) == (task.id, (node, "first"))


@every_kind
def test_an_update_during_the_outage_keeps_the_data(labels):
    stage, node = deploy_with_files(labels=labels)
    stage.silence(node)
    stage.change("v2")
    stage.go_on()
    stage.return_of(node)
    stage.go_on()
    assert (stage.versions(), place_of(stage)) == ({"v2": 1}, (node, "first"))


@every_kind
def test_a_drain_leaves_the_task_with_its_data(labels):
    stage, node = deploy_with_files(labels=labels)
    report = predict_drain(stage.cluster.machine, node, stage.now_ms)
    assert [(task.outcome, task.reason) for task in report.tasks] == [("stays", f"volume {NAME} stays on node {node}")]
    stage.cluster.set_node_spec(node, cordoned=True, draining=True)
    stage.go_on()
    assert place_of(stage) == (node, "first")


@every_kind
def test_a_new_placement_does_not_separate_the_task_from_its_data(labels):
    stage, node = deploy_with_files(labels=labels)
    other = min(stage.cluster.machine.nodes.keys() - {node})
    stage.cluster.update_workload(command=("run", "v2"), placement=build_placement({"cloudless.io/node": other}))
    stage.go_on()
    assert place_of(stage) == (node, "first")


def test_the_files_are_remembered_after_an_agent_restart_and_the_removal_of_the_node():
    stage, node = deploy_with_files()
    stage.hold(node, replace(FILES, has_data=False))
    stage.go_on()
    stage.silence(node)
    stage.cluster.remove_node(node)
    stage.go_on()
    assert {task.desired.node_id for task in stage.tasks()} == {node}
    stage.release(NAME)
    stage.go_on()
    assert place_of(stage)[0] != node
    assert not stage.volume(NAME).has_data


def test_before_the_upgrade_is_finished_a_service_waits_without_a_new_stored_field():
    stage, node = deploy_with_files("0.14")
    stage.silence(node)
    stage.go_on()
    assert (place_of(stage), stage.volume(NAME).has_data) == ((node, "first"), False)


@pytest.mark.parametrize(
    ("volume", "lost_after_s", "away_s", "stays"),
    [
        (replace(FILES, has_data=False), 0.0, 1.0, False),
        (FILES, 60.0, 59.0, True),
        (FILES, 60.0, 60.0, False),
        (replace(FILES, database="PostgreSQL"), 60.0, 1e6, True),
    ],
)
def test_only_an_empty_volume_or_lost_after_lets_the_task_leave(volume, lost_after_s, away_s, stays):
    stage, node = deploy_with_files(volume=volume, lost_after_s=lost_after_s)
    stage.silence(node)
    stage.away_s = {node: away_s}
    stage.go_on()
    assert (place_of(stage)[0] == node) is stays


@pytest.mark.parametrize(("overlaps", "expected"), [(False, {}), (True, {"v1": 1, "v2": 1})])
def test_a_manifest_stops_first_unless_it_allows_an_overlap(overlaps, expected):
    stage, node = deploy_with_files(labels={}, rollout=Rollout(overlap_volumes=overlaps))
    stage.change("v2")
    stage.plan()
    assert stage.versions() == expected
    stage.go_on()
    assert (stage.versions(), place_of(stage)) == ({"v2": 1}, (node, "first"))


def test_finishing_the_upgrade_keeps_the_paths_of_a_manifest_without_a_restart():
    stage = deploy("0.14", labels={})
    task, view = stage.only(), stage.cluster.machine
    assert not _to_assignment(view, task).keeps_image_volumes
    stage.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))
    stage.hold(task.desired.node_id, FILES)
    stage.go_on()
    assignment = _to_assignment(view, stage.only())
    assert (assignment.id, assignment.spec, assignment.keeps_image_volumes) == (task.id, task.desired.spec, True)
    assert (assignment.reuses_container, list_predecessors(assignment, {})) == (False, ())


def deploy_global_service():
    stage = deploy("0.15", mode=WorkloadMode.PER_NODE)
    for task in stage.active():
        node, name = task.desired.node_id, build_image_volume_name("web", task.desired.slot)
        stage.hold(node, replace(FILES, id=f"on-{node}", name=name))
    stage.go_on()
    return stage


def map_volume_ids(stage):
    return {task.desired.node_id: task.desired.volume_ids.get("image-volumes") for task in stage.active()}


def test_a_global_service_keeps_the_volume_of_each_node():
    stage = deploy_global_service()
    expected = {node: f"on-{node}" for node in stage.cluster.machine.nodes}
    stage.change("v2")
    stage.go_on()
    assert (stage.versions(), map_volume_ids(stage)) == ({"v2": 5}, expected)

    stage.cluster.set_node_spec("n0", cordoned=True, draining=True)
    stage.go_on()
    for task in (task for task in stage.tasks() if not task.active):
        stage.cluster.delete(keys.task_desired(task.id))
    stage.cluster.add_node("a-new-node", capacity=stage.cluster.machine.nodes["n0"].info.capacity)
    stage.go_on()
    stage.cluster.set_node_spec("n0")
    stage.go_on()
    assert map_volume_ids(stage) == expected | {"a-new-node": None}


def test_a_node_keeps_its_own_volume_if_the_volume_of_another_node_is_moved_there():
    stage = deploy_global_service()
    source = stage.volume(NAME).node_id
    target = min(stage.cluster.machine.nodes.keys() - {source})
    agent_id = stage.cluster.machine.nodes[target].info.agent_id
    stage.cluster.put(keys.volume("default", NAME), replace(stage.volume(NAME), node_id=target, agent_id=agent_id))
    stage.go_on()
    assert map_volume_ids(stage) == {node: f"on-{node}" for node in stage.cluster.machine.nodes} | {source: None}


def test_the_volume_of_a_global_service_cannot_fail_over():
    with pytest.raises(Conflict, match="a separate volume on each node"):
        plan_protection(deploy_global_service().cluster.machine, "default", NAME, {})
