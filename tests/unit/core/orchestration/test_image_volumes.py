"""Where the next task of a Compose service runs when its image declares paths with VOLUME."""

import re
from dataclasses import replace

import pytest

from cloudless.coordinator.api.volumes.data_loss_warnings import (
    find_replacement_warnings,
    find_scale_warnings,
    find_spec_warnings,
)
from cloudless.core import keys
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import (
    HeldVolume,
    NodeCondition,
    Rollout,
    TaskState,
    Volume,
    WorkloadMode,
)
from cloudless.core.monitoring.problems.problem_list import find_suspects, find_workload_problems
from cloudless.core.orchestration.node_downtime import runtime_key
from cloudless.core.orchestration.rebalance import may_move
from cloudless.core.orchestration.volumes.move_requests import plan_volume_move
from cloudless.core.plan import Change, PutRecord
from cloudless.core.volumes.displacement_events import add_displacement_events
from cloudless.core.volumes.image_volumes import keeps_image_volumes
from cloudless.core.volumes.status import list_volumes
from tests.harness.builders import build_placement
from tests.unit.core.orchestration.image_volumes_fixtures import NAME, build_service, deploy, deploy_with_data, place_of

STOP_FIRST = Rollout(max_surge=0, max_unavailable=1)


def listed(stage):
    return [(volume.id, volume.node_id, volume.state) for volume in list_volumes(stage.cluster.machine)]


@pytest.mark.parametrize("level", ["0.14", "0.15"])
def test_every_workload_except_a_one_off_command_keeps_its_paths(level):
    service = build_service()
    assert keeps_image_volumes(service, level)
    assert not keeps_image_volumes(replace(service, annotations={ONE_OFF_ANNOTATION: "true"}), level)
    assert keeps_image_volumes(build_service(labels={}), level) is (level == "0.15")
    assert keeps_image_volumes(build_service(mode=WorkloadMode.PER_NODE), level) is (level == "0.15")


def test_a_reported_directory_is_recorded_without_restarting_the_task():
    stage, node = deploy_with_data()
    assert [task.id for task in stage.tasks()] == [stage.only().id]
    assert place_of(stage) == (node, "first")
    assert listed(stage) == [("first", node, "IN_USE")]
    assert not may_move(stage.cluster.machine, stage.record)


def test_an_image_without_declared_paths_gets_no_volume():
    stage = deploy()
    stage.change("v2")
    stage.go_on()
    assert (place_of(stage)[1], listed(stage)) == (None, [])
    assert may_move(stage.cluster.machine, stage.record)


@pytest.mark.parametrize("rollout", [Rollout(), STOP_FIRST])
@pytest.mark.parametrize("database", ["", "PostgreSQL"])
def test_updates_keep_the_volume(rollout, database):
    stage, node = deploy_with_data(database, rollout=rollout)
    for version in ("v2", "v3", "v4"):
        stage.change(version)
        stage.go_on()
        assert (stage.versions(), place_of(stage)) == ({version: 1}, (node, "first"))


@pytest.mark.parametrize(("database", "expected"), [("", {"v1": 1, "v2": 1}), ("PostgreSQL", {})])
def test_a_database_stops_before_its_replacement_starts(database, expected):
    stage, _ = deploy_with_data(database)
    stage.change("v2")
    stage.plan()
    assert stage.versions() == expected


def test_an_update_waits_while_the_node_is_cordoned():
    stage, node = deploy_with_data(rollout=STOP_FIRST)
    stage.cluster.set_node_spec(node, cordoned=True)
    stage.change("v2")
    plan = stage.go_on()
    assert stage.versions() == {"v1": 1}
    assert any(f"node {node} stores the container's volume {NAME}, but the node" in line for line in plan.waiting)


def test_without_files_the_task_leaves_a_lost_node_and_the_data_remains_as_a_copy():
    stage, node = deploy_with_data()
    stage.silence(node)
    stage.go_on()
    other, volume_id = place_of(stage)
    assert other != node
    assert stage.volume(NAME).replaced_id == "first"
    stage.return_of(node)
    stage.go_on()
    assert listed(stage) == [(volume_id, other, "IN_USE"), ("first", node, "COPY")]


def break_runtime(stage, node, *, serving=False):
    info = stage.cluster.machine.nodes[node].info
    stage.cluster.put(keys.node_info(node), replace(info, conditions=(NodeCondition(kind="runtime-hung"),)))
    stage.cluster.report(stage.only().id, TaskState.RUNNING, ready=serving)
    stage.away_s = {runtime_key(node): 3600.0}


@pytest.mark.parametrize("serving", [True, False])
@pytest.mark.parametrize("database", ["", "PostgreSQL"])
def test_a_runtime_failure_never_separates_a_task_from_its_volume(database, serving):
    stage, node = deploy_with_data(database)
    break_runtime(stage, node, serving=serving)
    assert "is not replaced because the node stores its data" in stage.go_on().waiting[0]
    assert place_of(stage) == (node, "first")


def test_the_problem_of_a_task_that_waits_for_docker_names_its_volume():
    stage, node = deploy_with_data()
    break_runtime(stage, node)
    view = stage.cluster.machine
    (problem,) = find_workload_problems(view, find_suspects(view), stage.now_ms).problems
    assert problem.message == f"default/web is waiting for {node}, which holds its volume {NAME}"


def test_an_update_during_a_runtime_failure_waits_for_the_node_of_the_volume():
    stage, node = deploy_with_data()
    info = stage.cluster.machine.nodes[node].info
    break_runtime(stage, node)
    stage.change("v2")
    stage.go_on()
    assert listed(stage)[0][:2] == ("first", node)
    stage.cluster.put(keys.node_info(node), info)
    stage.go_on()
    assert (stage.versions(), place_of(stage)) == ({"v2": 1}, (node, "first"))


def test_a_drain_moves_a_task_without_files_during_a_runtime_failure():
    stage, node = deploy_with_data()
    break_runtime(stage, node)
    stage.cluster.set_node_spec(node, draining=True)
    stage.go_on()
    assert place_of(stage)[0] != node


def test_the_data_is_kept_in_use_if_no_other_node_takes_the_task():
    stage, node = deploy_with_data()
    for other in stage.cluster.machine.nodes.keys() - {node}:
        stage.cluster.set_node_spec(other, cordoned=True)
    stage.silence(node)
    stage.go_on()
    stage.return_of(node)
    stage.go_on()
    assert place_of(stage) == (node, "first")


@pytest.mark.parametrize("removed", [False, True])
def test_a_database_waits_for_its_node_until_the_volume_is_released(removed):
    stage, node = deploy_with_data("PostgreSQL")
    stage.silence(node)
    if removed:
        stage.cluster.remove_node(node)
    plan = stage.go_on()
    assert {task.desired.node_id for task in stage.tasks()} == {node}
    assert any(f"`cloudless volume release {NAME}`" in line for line in plan.waiting)
    stage.release(NAME)
    stage.go_on()
    assert place_of(stage)[0] != node
    assert stage.volume(NAME).database == ""


def test_a_drain_replaces_the_task_without_downtime_unless_it_has_a_database():
    stage, node = deploy_with_data()
    stage.cluster.set_node_spec(node, cordoned=True, draining=True)
    stage.plan()
    assert len(stage.active()) == 2
    stage.go_on()
    assert place_of(stage)[0] != node

    stage, node = deploy_with_data("MySQL")
    stage.cluster.set_node_spec(node, cordoned=True, draining=True)
    stage.go_on()
    assert place_of(stage) == (node, "first")


def test_a_placement_that_excludes_the_node_moves_the_task():
    stage, node = deploy_with_data(rollout=STOP_FIRST)
    other = min(stage.cluster.machine.nodes.keys() - {node})
    stage.cluster.update_workload(command=("run", "v2"), placement=build_placement({"cloudless.io/node": other}))
    stage.go_on()
    assert place_of(stage)[0] == other
    assert ("first", node, "COPY") in listed(stage)


def test_an_unrecorded_database_is_not_replaced_by_an_empty_volume():
    stage = deploy(replicas=0)
    stage.hold("n3", HeldVolume(id="old", namespace="default", name=NAME, database="PostgreSQL"))
    stage.cluster.update_workload(replicas=1)
    plan = stage.go_on()
    assert stage.active() == []
    assert any(f"`cloudless volume adopt {NAME}`" in line for line in plan.waiting)


@pytest.mark.parametrize("node", ["n0", "n2", "n4"])
def test_a_volume_that_is_added_for_a_declared_path_is_created_where_the_data_is(node):
    stage = deploy(labels={}, placement=build_placement({"cloudless.io/node": node}))
    stage.cluster.report(stage.only().id, TaskState.RUNNING, ephemeral_paths=("/var/lib/db",))
    added = Volume(name="data", mount_path="/var/lib/db", persistent=True)
    stage.cluster.set_node_spec(node, cordoned=True)
    stage.cluster.update_workload(volumes=(added,), placement=build_placement())
    stage.go_on()
    assert stage.only().desired.task_generation == 1
    stage.cluster.set_node_spec(node)
    stage.go_on()
    assert stage.volume().node_id == node


def change_node(stage, node, **fields):
    stage.cluster.put(keys.node_info(node), replace(stage.cluster.machine.nodes[node].info, **fields))


def test_an_outage_of_docker_does_not_replace_the_volume():
    stage, node = deploy_with_data(rollout=STOP_FIRST)
    change_node(stage, node, executors=("process",))
    for change in ({"command": ("run", "v2")}, {"replicas": 0}, {"replicas": 1}):
        stage.cluster.update_workload(**change)
        stage.go_on()
    change_node(stage, node, executors=("docker",))
    stage.go_on()
    assert place_of(stage) == (node, "first")


def test_after_a_restore_a_new_slot_waits_for_nodes_that_may_have_its_volume():
    stage = deploy()
    other = min(stage.cluster.machine.nodes.keys() - {stage.only().desired.node_id})
    change_node(stage, other, stale=True)
    stage.cluster.update_workload(command=("run", "v2"), replicas=2)
    plan = stage.go_on()
    assert any(
        re.match(f"slot 1: waiting for node {other} to report its volumes after the cluster restore", line)
        for line in plan.waiting
    )
    assert {task.desired.slot for task in stage.active()} == {0}


def test_a_database_that_is_found_during_an_update_stops_the_old_task():
    stage, node = deploy_with_data()
    stage.change("v2")
    stage.plan()
    stage.hold(node, HeldVolume(id="first", namespace="default", name=NAME, created_at_ms=1, database="SQLite"))
    stage.plan()
    assert stage.versions() == {"v2": 1}


def test_the_volume_moves_with_the_claims():
    stage, node = deploy_with_data(volumes=(Volume(name="c", mount_path="/c", persistent=True, claim="db"),))
    other = min(stage.cluster.machine.nodes.keys() - {node})
    assert plan_volume_move(stage.cluster.machine, "default", "db", other, "order", 5, {}).volumes == ("db", NAME)


def test_the_replacement_of_the_volume_is_an_event():
    stage, node = deploy_with_data()
    before, view, key = stage.volume(NAME), stage.cluster.machine, keys.volume("default", NAME)

    def list_events(volume):
        return [put.record for put in add_displacement_events(view, Change(puts=(PutRecord(key, volume),)), 5).puts[1:]]

    stage.silence(node)
    stage.go_on()
    after = stage.volume(NAME)
    assert list_events(after) == list_events(replace(after, id=before.id, node_id=node)) == []
    stage.cluster.put(key, before)
    (event,) = list_events(after)
    assert (event.kind, event.subject) == ("VolumeReplaced", f"volume/default/{NAME}")
    assert f"the data on node {node} and starts on node {after.node_id} with an empty volume" in event.message


@pytest.mark.parametrize(
    ("change", "field", "discarded"),
    [
        ({"command": ("run", "v2")}, "command", "/cache, /var/lib/db"),
        ({"volumes": (Volume(name="data", mount_path="/var/lib", persistent=True),)}, "volumes", "/cache"),
        ({"replicas": 2}, "replicas", ""),
    ],
)
def test_plan_and_apply_name_the_paths_that_an_update_discards(change, field, discarded):
    stage = deploy(labels={})
    stage.cluster.report(stage.only().id, TaskState.RUNNING, ephemeral_paths=("/var/lib/db", "/cache"))
    warnings = find_spec_warnings(stage.cluster.machine, stage.record, replace(stage.record.spec, **change), [field])
    assert re.findall(r"discards the current tasks' data in (.*) \(declared as", " ".join(warnings)) == (
        [discarded] if discarded else []
    )


def test_a_restart_a_rollback_and_scaling_down_name_the_data_that_they_leave_behind():
    stage = deploy(labels={}, volumes=(Volume(name="data", mount_path="/data", persistent=True),))
    stage.cluster.report(stage.only().id, TaskState.RUNNING, ephemeral_paths=("/cache",))
    view, record = stage.cluster.machine, stage.record
    (restart,) = find_replacement_warnings(view, record, record.spec)
    assert "discards the current tasks' data in /cache" in restart
    rollback = find_replacement_warnings(view, record, replace(record.spec, volumes=()))
    assert (rollback[0], "web.data.0" in rollback[1]) == (restart, True)
    assert find_scale_warnings(view, record, 0) == [
        "spec.replicas: scaling down stops tasks and discards their data in /cache (declared as a VOLUME in the image)"
    ]


@pytest.mark.parametrize(
    ("rollout", "database", "count"), [(Rollout(), "", 1), (Rollout(), "SQLite", 0), (STOP_FIRST, "", 0)]
)
def test_an_update_warns_if_two_tasks_will_share_the_volume(rollout, database, count):
    stage, _ = deploy_with_data(database, rollout=rollout)
    warnings = find_spec_warnings(stage.cluster.machine, stage.record, stage.record.spec, ["command"])
    assert sum(f"both tasks will briefly write to volume {NAME}" in warning for warning in warnings) == count
