"""The leader waits for a host that was shut down before it abandons data, and does not penalize the host."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import NodeCondition, NodeSpec, Reachability, TaskState, Volume
from cloudless.core.model.node import REBOOT_LABEL
from cloudless.core.model.node_condition import SHUTTING_DOWN
from cloudless.core.orchestration.nodes.reliability import find_incident
from tests.unit.core.orchestration.condition_evictions_fixtures import NEVER, ConditionStage
from tests.unit.core.orchestration.image_volumes_fixtures import deploy_with_data, place_of


def shut_down(stage, node, *, reboot):
    stage.hold(node, *stage.cluster.machine.nodes[node].info.volumes, conditions=(shutdown(reboot),), boot_id="old")
    stage.go_on()
    stage.silence(node)


def shutdown(reboot):
    return NodeCondition(kind=SHUTTING_DOWN, transient=reboot)


@pytest.mark.parametrize(
    ("reboot", "lost_after_s", "away_s", "moves"),
    [(True, 0, 299, False), (True, 0, 300, True), (False, 0, 44, False), (False, 0, 45, True), (True, 600, 599, False)],
)
def test_a_service_keeps_its_image_volume_while_its_host_is_expected_back(reboot, lost_after_s, away_s, moves):
    stage, node = deploy_with_data(lost_after_s=lost_after_s)
    shut_down(stage, node, reboot=reboot)
    stage.away_s = {node: away_s}
    stage.go_on()
    assert (place_of(stage) != (node, "first")) is moves


def test_the_task_stays_between_the_first_report_after_the_boot_and_the_first_heartbeat():
    stage, node = deploy_with_data()
    task_id = stage.only().id
    shut_down(stage, node, reboot=True)
    stage.away_s = {node: 100}
    stage.cluster.put(keys.node_info(node), replace(stage.cluster.machine.nodes[node].info, conditions=()))
    stage.go_on()
    stage.return_of(node)
    stage.go_on()
    assert (stage.only().id, place_of(stage)) == (task_id, (node, "first"))


def test_an_announced_reboot_does_not_lower_the_reliability_score():
    stage, node_id = deploy_with_data()
    shut_down(stage, node_id, reboot=True)
    view, node = stage.cluster.machine, stage.cluster.machine.nodes[node_id]
    reachable, booted = replace(node.status, reachability=Reachability.REACHABLE), replace(node.info, boot_id="new")
    assert find_incident(view, keys.node_status(node_id), reachable, node.status) is None
    assert find_incident(view, keys.node_info(node_id), node.info, booted) is None
    assert find_incident(view, keys.node_info(node_id), replace(node.info, conditions=()), booted) is not None


@pytest.mark.parametrize("state", [TaskState.RUNNING, TaskState.BACKOFF])
def test_the_notice_of_a_shutdown_does_not_start_a_run_once_job_again(state):
    """The job may still finish, and the other hosts may be about to shut down too."""
    stage = ConditionStage.start(restart_policy=NEVER)
    (job,) = stage.active()
    stage.report(job.desired.node_id, SHUTTING_DOWN)
    stage.cluster.report(job.id, state, attempt=1)
    stage.go_on()
    assert stage.active_ids() == [job.id]


def plan_reboot(stage, node_id):
    stage.cluster.put(keys.node_spec(node_id), NodeSpec(cordoned=True, labels={REBOOT_LABEL: "was-schedulable"}))
    stage.go_on()


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_planned_reboot_moves_a_stateless_task_if_there_is_another_node(nodes):
    stage = ConditionStage.start(nodes)
    (before,) = stage.active()
    plan_reboot(stage, before.desired.node_id)
    (after,) = stage.active()
    assert (after.id == before.id) is (nodes == 1)


def test_a_task_with_a_host_path_waits_for_a_planned_reboot():
    stage = ConditionStage.start(volumes=(Volume(name="data", mount_path="/data", host_path="/srv/data"),))
    (task,) = stage.active()
    node_id = task.desired.node_id
    plan_reboot(stage, node_id)
    stage.report(node_id, SHUTTING_DOWN)
    stage.go_on()
    status = stage.cluster.machine.nodes[node_id].status
    stage.cluster.put(keys.node_status(node_id), replace(status, reachability=Reachability.UNREACHABLE))
    stage.go_on()
    assert stage.active_ids() == [task.id]
    stage.cluster.put(keys.node_spec(node_id), NodeSpec())
    stage.go_on()
    assert task.id not in stage.active_ids()


def test_an_image_volume_waits_for_a_planned_reboot_without_a_time_limit():
    stage, node = deploy_with_data()
    plan_reboot(stage, node)
    shut_down(stage, node, reboot=True)
    stage.away_s = {node: 86400}
    stage.go_on()
    assert place_of(stage) == (node, "first")
