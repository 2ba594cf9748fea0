"""A restart frees a disk that its container fills, and never stops a task whose replacement could not start."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.model import ClusterRecord, NodeCondition, PrefetchStatus, Rollout, RolloutStrategy, TaskState
from cloudless.core.model.node_condition import DISK_PRESSURE, DiskDiagnosis
from cloudless.core.tasks.node_features import START
from tests.unit.core.orchestration.condition_evictions_fixtures import ConditionStage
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

GB = 1_000_000_000
START_FIRST = {"rollout": Rollout(max_surge=0, max_unavailable=1, prefer_start_first=True)}
NODE_TOP = "the disk of node n0 is full; to see how to free it, run `cloudless node top --disk`"


def fill_disk(stage, task, size_bytes=5 * GB, *, warning=False, **fields):
    fields = {"container_bytes": {task.id: size_bytes}, "missing_bytes": 0 if warning else GB} | fields
    condition = NodeCondition(kind=DISK_PRESSURE, message="full", warning=warning, disk=DiskDiagnosis(**fields))
    update_info(stage, task.desired.node_id, conditions=(condition,), unable={} if warning else {START: "full"})


def start_full(*fill_arguments, spec=None, **fields):
    stage = ConditionStage.start(1, **(spec or {}))
    (old,) = stage.active()
    fill_disk(stage, old, *fill_arguments, **fields)
    return stage, old


def list_discarded(stage):
    return [task.id for task in stage.tasks() if task.desired.discards_container]


def free_disk(stage, node_id="n0"):
    update_info(stage, node_id, conditions=(), unable={})
    stage.go_on()


@pytest.mark.parametrize("spec", [{}, RECREATE, STOP_FIRST, START_FIRST, WITH_VOLUME, PER_NODE, PER_NODE | RECREATE])
def test_an_update_on_the_only_node_removes_the_container_that_fills_the_disk(spec):
    stage, old = start_full(spec=spec)
    stage.go_on()
    assert (stage.active_ids(), list_discarded(stage)) == ([old.id], [])
    stage.change("v2")
    stage.go_on()
    assert (stage.active_ids(), list_discarded(stage)) == ([], [old.id])
    free_disk(stage)
    assert stage.versions() == {"v2": 1}


@pytest.mark.parametrize("spec", [{}, STOP_FIRST, START_FIRST])
def test_only_one_of_several_large_containers_stops_first(spec):
    stage = ConditionStage.start(1, replicas=3, **spec)
    small, first, second = stage.active()
    fill_disk(stage, small, container_bytes={small.id: GB // 2, first.id: 2 * GB, second.id: 2 * GB})
    stage.change("v2")
    stage.go_on()
    assert (stage.versions(), small.id in stage.active_ids()) == ({"v1": 2}, True)
    free_disk(stage)
    assert stage.versions() == {"v2": 3}


def test_a_replacement_that_was_placed_before_the_disk_filled_up_is_unblocked_unless_it_has_crashed():
    for retries, versions in ((0, {"v2": 1}), (2, {"v1": 1, "v2": 1})):
        stage = ConditionStage.start(1)
        (old,) = stage.active()
        stage.change("v2")
        stage.plan()
        (new,) = (task for task in stage.active() if task.id != old.id)
        stage.cluster.report(new.id, TaskState.BACKOFF, retries=retries)
        fill_disk(stage, old)
        stage.plan()
        assert stage.versions() == versions


@pytest.mark.parametrize(
    "fields",
    [
        {"missing_bytes": 6 * GB},
        {"missing_bytes": 0},
        {"kind": "volume", "subject": "uploads", "growth_bytes_per_s": GB // 2},
    ],
    ids=["too small", "another fault", "another writer"],
)
def test_a_task_keeps_running_if_its_container_would_not_free_enough(fields):
    stage, old = start_full(spec=STOP_FIRST, **fields)
    stage.change("v2")
    stage.go_on()
    assert (stage.active_ids(), list_discarded(stage)) == ([old.id], [])
    assert stage.decide().waiting[0] == NODE_TOP


def test_the_growth_of_the_container_itself_does_not_prevent_its_removal():
    stage, old = start_full(kind="container-files", subject="default/web", growth_bytes_per_s=GB)
    stage.change("v2")
    stage.go_on()
    assert list_discarded(stage) == [old.id]


def test_a_task_on_a_cordoned_node_keeps_running():
    stage, old = start_full()
    stage.cluster.put(keys.node_spec("n0"), replace(stage.cluster.machine.nodes["n0"].spec, cordoned=True))
    stage.change("v2")
    stage.go_on()
    assert stage.active_ids() == [old.id]


def test_a_blue_green_update_names_the_command_that_frees_the_disk():
    stage, old = start_full(spec={"rollout": Rollout(strategy=RolloutStrategy.BLUE_GREEN)})
    stage.change("v2")
    stage.go_on()
    assert stage.active_ids() == [old.id]
    assert f"with 5.0 GB of files; to delete them, run `cloudless task stop {old.id}`" in str(explain(stage).hindrances)


@pytest.mark.parametrize(
    ("status", "stops"),
    [({"done": True}, True), ({"failed": True, "message": "no space left on device"}, False), ({}, False)],
)
def test_a_task_stops_only_if_the_node_has_the_new_image(status, stops):
    stage, old = start_full()
    stage.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.14"))
    stage.cluster.update_workload(image="web:2")
    stage.go_on()
    request = stage.cluster.machine.tasks[old.id].desired.prefetch
    stage.cluster.report(old.id, TaskState.RUNNING, prefetch=PrefetchStatus(revision=request.revision, **status))
    stage.go_on()
    assert (stage.active_ids(), list_discarded(stage)) == (([], [old.id]) if stops else ([old.id], []))


def test_compose_restart_keeps_the_files_and_names_the_restart_that_deletes_them():
    stage, old = start_full(spec=STOP_FIRST)
    stage.change("v2")
    stage.put(resumed_generation=stage.record.task_generation)
    stage.go_on()
    assert stage.active_ids() == [old.id]
    assert "this restart would keep; to delete them, run `cloudless workload restart default/web`" in str(
        explain(stage).hindrances
    )
    stage.change("v3")
    stage.go_on()
    assert list_discarded(stage) == [old.id]


def test_a_stopped_service_keeps_its_files_until_it_is_updated():
    stage, old = start_full(warning=True)
    stage.cluster.update_workload(replicas=0)
    stage.go_on()
    assert list_discarded(stage) == []
    stage.change("v2")
    stage.go_on()
    assert list_discarded(stage) == [old.id]


def test_a_compose_service_waits_for_its_node_instead_of_leaving_its_data():
    stage = ConditionStage.start(2, **STOP_FIRST)
    stage.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.14"))
    stage.cluster.put(keys.workload(*REF), replace(stage.record, labels={PROJECT_LABEL: "default"}))
    (old,) = stage.active()
    fill_disk(stage, old)
    stage.change("v2")
    stage.go_on()
    assert (stage.active_ids(), list_discarded(stage)) == ([], [old.id])
    free_disk(stage, old.desired.node_id)
    assert list_nodes(stage) == [old.desired.node_id]


def test_a_new_task_that_waits_for_the_only_disk_names_the_way_to_free_it():
    stage, _ = start_full()
    stage.cluster.update_workload(replicas=2)
    assert stage.go_on().waiting[0] == NODE_TOP
