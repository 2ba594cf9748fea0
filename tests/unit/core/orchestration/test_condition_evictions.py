"""The leader replaces tasks because of node conditions, and keeps them where a replacement would do harm."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import (
    Port,
    Rollout,
    RolloutPhase,
    RolloutStrategy,
    TaskState,
    Volume,
    WorkloadMode,
)
from cloudless.core.model.node_condition import (
    DISK_FAILED,
    DISK_PRESSURE,
    DOCKER_FIREWALL_MISSING,
    MEMORY_PRESSURE,
    PROXY_DOWN,
    RUNTIME_DOWN,
    RUNTIME_GRACE_S,
    RUNTIME_HUNG,
    SHUTTING_DOWN,
)
from cloudless.core.network.service_discovery.endpoints import is_serving
from cloudless.core.orchestration import explain_workload, summarize_workload, task_display_state
from cloudless.core.orchestration.node_downtime import describe_downtime, runtime_key
from cloudless.core.orchestration.task_restart_and_stop import restart
from cloudless.errors import Conflict
from tests.harness.builders import build_workload
from tests.unit.core.orchestration.condition_evictions_fixtures import NEVER, ConditionStage
from tests.unit.core.orchestration.rollouts import REF

DRIVE = Volume(name="data", mount_path="/data", host_path="/mnt/nas/app", network_drive="/mnt/nas")


@pytest.mark.parametrize("nodes", [2, 3])
@pytest.mark.parametrize("serving", [True, False])
def test_a_task_is_replaced_when_its_runtime_has_failed_for_the_grace_period(nodes, serving):
    stage = ConditionStage.start(nodes)
    old = stage.break_runtime(serving=serving, for_s=RUNTIME_GRACE_S - 1)
    plan = stage.go_on()
    assert stage.active_ids() == [old.id]
    assert plan.next_deadline_s == 1
    assert f"task {old.id} will be replaced in 1 s unless the node recovers" in plan.waiting[0]
    stage.pass_s(1)
    stage.go_on()
    assert stage.is_replaced(old)
    assert f"node {old.desired.node_id} reports runtime-" in stage.active()[0].desired.reason


@pytest.mark.parametrize("spec", [{}, {"restart_policy": NEVER, "ports": (Port(name="http"),)}])
def test_a_task_that_still_serves_stays_in_service_until_its_replacement_is_ready(spec):
    stage = ConditionStage.start(**spec)
    old = stage.break_runtime(serving=True)
    stage.plan()
    (new,) = [task for task in stage.active() if task.id != old.id]
    stage.cluster.report(new.id, TaskState.RUNNING, ready=False)
    stage.plan()
    assert is_serving(stage.cluster.machine.tasks[old.id])
    stage.cluster.report(new.id, TaskState.RUNNING, ready=True)
    stage.plan()
    assert stage.active_ids() == [new.id]


def test_the_late_exit_of_a_dead_task_does_not_cancel_its_replacement():
    stage = ConditionStage.start(restart_policy=NEVER, ports=(Port(name="http"),))
    old = stage.break_runtime(serving=False)
    stage.plan()
    stage.report(old.desired.node_id)
    stage.cluster.report(old.id, TaskState.FAILED)
    stage.go_on()
    assert stage.is_replaced(old)


def test_the_original_task_is_kept_if_its_runtime_returns_before_the_replacement_is_ready():
    stage = ConditionStage.start()
    old = stage.break_runtime(serving=True)
    stage.plan()
    stage.report(old.desired.node_id)
    stage.plan()
    assert stage.active_ids() == [old.id]


@pytest.mark.parametrize("serving", [True, False])
def test_a_task_is_unknown_and_its_workload_degraded_while_its_runtime_has_failed(serving):
    stage = ConditionStage.start()
    old = stage.break_runtime(serving=serving, for_s=0)
    view = stage.cluster.machine
    summary = summarize_workload(view, *REF)
    assert task_display_state(view, view.tasks[old.id]) == "UNKNOWN"
    counts = summary.running, summary.ready, summary.unknown, summary.pending
    assert (summary.state.value, counts) == ("DEGRADED", (0, 0, 1, 0))


def test_a_runtime_failure_does_not_affect_process_tasks():
    stage = ConditionStage.start(executor=build_workload().spec.executor, image="")
    old = stage.break_runtime(serving=True)
    assert stage.go_on().waiting == ()
    assert stage.active_ids() == [old.id]
    assert task_display_state(stage.cluster.machine, stage.active()[0]) == "RUNNING"


def test_lost_after_extends_the_grace_period():
    stage = ConditionStage.start(lost_after_s=600.0)
    old = stage.break_runtime(serving=False, for_s=599)
    stage.go_on()
    assert stage.active_ids() == [old.id]
    stage.pass_s(1)
    stage.go_on()
    assert stage.is_replaced(old)


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({"volumes": (Volume(name="data", mount_path="/data", persistent=True),)}, "the node stores its data"),
        ({"restart_policy": NEVER}, "it must run only once and may already have finished"),
        ({"nodes": 1}, "most nodes have the same condition"),
        ({"mode": WorkloadMode.PER_NODE}, "the workload runs one task on each node"),
    ],
)
def test_a_task_that_cannot_be_replaced_safely_stays_and_the_plan_explains_why(spec, reason):
    stage = ConditionStage.start(**spec)
    before = stage.active_ids()
    old = stage.break_runtime(serving=False, for_s=3600)
    assert stage.go_on().waiting == (
        f"node {old.desired.node_id} reports runtime-down (the cause); task {old.id} is not replaced because {reason}",
    )
    assert stage.active_ids() == before


def test_nothing_is_evicted_while_the_runtime_has_failed_on_most_nodes():
    stage = ConditionStage.start(replicas=3)
    before = stage.active_ids()
    stage.report("n0", RUNTIME_DOWN)
    stage.report("n1", RUNTIME_HUNG)
    stage.pass_s(3600)
    stage.go_on()
    assert stage.active_ids() == before
    stage.report("n1")
    stage.go_on()
    assert "n0" not in {task.desired.node_id for task in stage.active()}


def test_nodes_without_docker_do_not_count_toward_most_nodes():
    stage = ConditionStage.start(nodes=1)
    for node_id in ("plain1", "plain2"):
        stage.cluster.add_node(node_id, executors=("process",))
    stage.break_runtime(serving=False)
    assert "most nodes have the same condition" in stage.go_on().waiting[0]


def test_a_task_is_not_stopped_if_no_other_node_fits():
    stage = ConditionStage.start(nodes=2, replicas=2)
    before = stage.active_ids()
    old = stage.break_runtime(serving=False)
    stage.cluster.set_node_spec(({"n0", "n1"} - {old.desired.node_id}).pop(), cordoned=True)
    ((_, diagnosis),) = stage.go_on().unplaced
    assert "1 reports runtime-down" in diagnosis.text
    assert stage.active_ids() == before


@pytest.mark.parametrize("kind", [RUNTIME_DOWN, DISK_PRESSURE, MEMORY_PRESSURE, DOCKER_FIREWALL_MISSING])
@pytest.mark.parametrize(
    ("volume", "ephemeral_paths", "stays"),
    [
        ({"host_path": "/srv/data"}, (), True),
        ({"host_path": "/srv/data", "read_only": True}, (), False),
        ({"host_path": "/var/run/docker.sock"}, (), False),
        ({}, ("/var/lib/postgresql/data",), True),
        ({}, (), False),
    ],
)
def test_a_condition_does_not_separate_a_task_from_its_files(kind, volume, ephemeral_paths, stays):
    stage = ConditionStage.start(volumes=(Volume(name="data", mount_path="/data", **volume),))
    (old,) = stage.active()
    stage.report(old.desired.node_id, kind)
    stage.cluster.report(old.id, TaskState.BACKOFF, ephemeral_paths=ephemeral_paths)
    stage.pass_s(3600)
    assert (stage.decide().changes == ()) is stays


HOST_PATH = Volume(name="data", mount_path="/data", host_path="/srv/data")


@pytest.mark.parametrize("serving", [True, False])
@pytest.mark.parametrize("strategy", [RolloutStrategy.ROLLING_UPDATE, RolloutStrategy.RECREATE])
def test_an_update_waits_for_the_runtime_of_the_node_with_the_tasks_files(strategy, serving):
    stage = ConditionStage.start(volumes=(HOST_PATH,), rollout=Rollout(strategy=strategy))
    old = stage.break_runtime(serving=serving, for_s=3600)
    stage.change("v2")
    (blocker,) = stage.go_on().blockers
    assert f"until Docker is available on node {old.desired.node_id}" in blocker
    assert stage.active_ids() == [old.id]
    stage.report(old.desired.node_id)
    stage.go_on()
    assert stage.versions() == {"v2": 1}


@pytest.mark.parametrize("volumes", [(), (HOST_PATH,), (Volume(name="data", mount_path="/data", persistent=True),)])
def test_a_rejected_restart_suggests_a_replacement_only_for_a_task_without_local_data(volumes):
    stage = ConditionStage.start(volumes=volumes)
    task = stage.break_runtime(serving=False)
    with pytest.raises(Conflict) as raised:
        restart(stage.cluster.machine, task, stage.now_ms)
    assert ("task stop" in raised.value.hint, "repair node" in raised.value.hint) == (not volumes, bool(volumes))


STOP_FIRST = [
    {"rollout": Rollout(strategy=RolloutStrategy.RECREATE)},
    {"volumes": (Volume(name="data", mount_path="/run/app", host_path="/run/app"),)},
]


@pytest.mark.parametrize("spec", [*STOP_FIRST, {"stop_after_s": 20.0}])
def test_a_serving_task_that_must_not_overlap_with_its_replacement_stays(spec):
    stage = ConditionStage.start(**spec)
    old = stage.break_runtime(serving=True, for_s=3600)
    stage.go_on()
    assert stage.active_ids() == [old.id]


@pytest.mark.parametrize("spec", STOP_FIRST)
def test_a_task_that_cannot_be_stopped_does_not_block_its_replacement(spec):
    stage = ConditionStage.start(**spec)
    old = stage.break_runtime(serving=False)
    stage.go_on()
    assert stage.is_replaced(old)


def test_a_task_with_stop_after_is_replaced_only_after_it_has_terminated():
    stage = ConditionStage.start(stop_after_s=20.0)
    old = stage.break_runtime(serving=False, for_s=3600)
    assert "`stopAfter` forbids starting its replacement" in " ".join(stage.go_on().waiting)
    assert stage.active() == []
    stage.cluster.report(old.id, TaskState.STOPPED)
    stage.go_on()
    assert stage.is_replaced(old)


def test_the_only_writer_of_a_network_drive_is_replaced_only_after_it_has_terminated():
    stage = ConditionStage.start(replicas=0, volumes=(DRIVE,))
    for node in list(stage.cluster.machine.nodes.values()):
        stage.cluster.put(keys.node_info(node.id), replace(node.info, capabilities=("mounts", "mount:/mnt/nas")))
    stage.cluster.update_workload(replicas=1)
    stage.go_on()
    old = stage.break_runtime(serving=False, for_s=3600)
    stage.go_on()
    assert stage.active() == []
    stage.cluster.report(old.id, TaskState.STOPPED)
    stage.go_on()
    assert stage.is_replaced(old)


@pytest.mark.parametrize("serving", [True, False])
@pytest.mark.parametrize(
    "spec",
    [
        {"rollout": Rollout(max_surge=1)},
        {"rollout": Rollout(max_surge=0, max_unavailable=1)},
        {"rollout": Rollout(strategy=RolloutStrategy.RECREATE)},
        {"restart_policy": NEVER},
        {"mode": WorkloadMode.PER_NODE},
    ],
)
def test_a_rollout_completes_although_an_old_task_cannot_be_stopped(spec, serving):
    stage = ConditionStage.start(replicas=2, **spec)
    old = stage.break_runtime(serving=serving, for_s=0)
    stage.change("v2")
    stage.go_on()
    stage.pass_s(RUNTIME_GRACE_S)
    stage.go_on()
    assert stage.versions() == {"v2": 2}
    assert stage.notes.phase is RolloutPhase.COMPLETED
    assert old.desired.node_id not in {task.desired.node_id for task in stage.active()}


def test_the_tasks_of_a_node_that_is_shutting_down_are_replaced_immediately():
    stage = ConditionStage.start()
    (old,) = stage.active()
    stage.report(old.desired.node_id, SHUTTING_DOWN)
    stage.go_on()
    assert stage.is_replaced(old)


@pytest.mark.parametrize("kind", [DISK_PRESSURE, DOCKER_FIREWALL_MISSING])
def test_pressure_and_missing_firewall_rules_move_only_tasks_that_are_waiting_to_start(kind):
    stage = ConditionStage.start()
    (old,) = stage.active()
    stage.report(old.desired.node_id, kind)
    stage.go_on()
    assert stage.active_ids() == [old.id]
    stage.cluster.report(old.id, TaskState.BACKOFF)
    stage.plan()
    (new,) = [task for task in stage.active() if task.id != old.id]
    stage.cluster.report(new.id, TaskState.RUNNING)
    stage.plan()
    assert stage.is_replaced(old)


@pytest.mark.parametrize(
    ("kind", "warning", "placed"),
    [
        (RUNTIME_DOWN, False, False),
        (RUNTIME_HUNG, False, False),
        (SHUTTING_DOWN, False, False),
        (DISK_PRESSURE, False, False),
        (DISK_PRESSURE, True, True),
        (DOCKER_FIREWALL_MISSING, False, False),
        (PROXY_DOWN, False, True),
    ],
)
def test_conditions_prevent_new_placements(kind, warning, placed):
    stage = ConditionStage.start(nodes=2, replicas=0)
    stage.report("n0", kind, warning=warning)
    stage.cluster.update_workload(replicas=2)
    stage.plan()
    assert ("n0" in {task.desired.node_id for task in stage.active()}) is placed


def test_the_reason_for_a_task_that_is_lost_immediately_contains_no_duration():
    assert describe_downtime("n1", 0.02) == "node n1 is unreachable"


def test_the_explanation_mentions_a_replacement_that_the_leader_has_not_started_yet():
    stage = ConditionStage.start()
    node_id = stage.break_runtime(serving=False).desired.node_id
    lines = explain_workload(stage.cluster.machine, *REF, stage.now_ms, {runtime_key(node_id): RUNTIME_GRACE_S}).lines
    assert f"node {node_id} reports runtime-down (the cause); the affected replicas are due to be replaced" in lines


def test_a_task_leaves_a_failed_disk_as_early_as_a_protected_volume():
    stage = ConditionStage.start()
    old = stage.active()[0]
    stage.report(old.desired.node_id, RUNTIME_HUNG, DISK_FAILED)
    stage.pass_s(14)
    assert stage.go_on().next_deadline_s == 1
    assert stage.active_ids() == [old.id]
    stage.pass_s(1)
    stage.go_on()
    assert stage.is_replaced(old)
