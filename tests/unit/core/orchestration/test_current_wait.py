"""Which waits need a user, and which can still end by themselves. Unless stated otherwise, there is one server."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

import cloudless.core.scheduling
from cloudless.core import keys
from cloudless.core.compose_labels import PENDING_START_ANNOTATION
from cloudless.core.model import (
    HeldVolume,
    NodeCondition,
    Resources,
    RestartCondition,
    RestartPolicy,
    Rollout,
    RolloutStrategy,
    StartAfter,
    TaskState,
)
from cloudless.core.model.node import REBOOT_LABEL
from cloudless.core.model.node_condition import DISK_PRESSURE
from cloudless.core.orchestration import explain_workload, plan_workload
from cloudless.core.waits import OBSTACLE_REASONS, WaitEnd, WaitReason
from tests.harness.builders import build_placement, build_workload
from tests.unit.core.orchestration.rollouts import CAPACITY, REF, Stage
from tests.unit.core.orchestration.volumes_fixtures import DATA, DataStage

LEFTOVER = HeldVolume(id="c1", namespace="default", name="web.data.0")
HALF = Resources(0, CAPACITY.memory_mb // 2 + 1)


def find_wait(stage, name="web"):
    return explain_workload(stage.cluster.machine, "default", name, stage.now_ms).wait


def decide(stage, name="web"):
    """Return the code of the wait after the leader and the agents have done what they can, and who ends the wait."""
    stage.go_on()
    current = find_wait(stage, name)
    return current.wait.reason.code, current.needs_user


def add_other(stage, name="other", **spec):
    stage.cluster.add_workload(build_workload(name, uid=name, command=("run", "v1"), **{"replicas": 1, **spec}))
    plan_other(stage, name)


def plan_other(stage, name="other"):
    stage.cluster.commit(plan_workload(stage.cluster.machine, "default", name, stage.now_ms, 1, {}).changes)
    stage.obey()


def block_by_leftover():
    stage = DataStage.holding(replicas=0, nodes=1)
    stage.hold("n0", LEFTOVER)
    stage.cluster.update_workload(replicas=1)
    return stage


def fill_node(**other):
    stage = Stage.of(0, nodes=1)
    add_other(stage, requests=HALF, **other)
    stage.cluster.update_workload(replicas=1, requests=HALF)
    return stage


def test_a_leftover_copy_needs_a_user_until_it_is_gone():
    stage = block_by_leftover()
    assert decide(stage) == ("volume-conflict", True)
    assert "`cloudless volume adopt web.data.0`" in find_wait(stage).wait
    stage.hold("n0")
    assert not find_wait(stage).needs_user  # The leader has not acted yet.


def test_a_change_that_the_leader_has_not_seen_is_not_judged_by_the_previous_rollout():
    stage = Stage.of(2, nodes=1)
    stage.change("v2")
    stage.pause()
    assert decide(stage) == ("paused", True)
    assert find_wait(stage).hint == "run `cloudless workload rollout resume web`"
    stage.change("v3")
    assert not find_wait(stage).needs_user


def test_a_canary_needs_a_user_only_after_it_is_available():
    stage = Stage.of(2, nodes=1, strategy=RolloutStrategy.CANARY, canary=1)
    stage.change("v2")
    stage.plan()
    assert not find_wait(stage).needs_user
    assert decide(stage) == ("awaiting-promotion", True)


@pytest.mark.parametrize("is_running", [False, True])
def test_a_cordon_needs_a_user_unless_it_belongs_to_a_reboot(is_running):
    stage = DataStage.holding(replicas=int(is_running), nodes=1)
    stage.cluster.set_node_spec("n0", cordoned=True)
    stage.cluster.update_workload(replicas=1, command=("run", "v2"))
    assert decide(stage) == ("node-cordoned", True)
    assert find_wait(stage).hint == "run `cloudless node uncordon n0`"
    stage.cluster.set_node_spec("n0", cordoned=True, labels={REBOOT_LABEL: "was-schedulable"})
    assert decide(stage) == ("cluster-changing", False)


def test_a_drain_of_the_only_node_needs_a_user():
    stage = DataStage.holding(nodes=1)
    stage.cluster.set_node_spec("n0", cordoned=True, draining=True)
    assert decide(stage) == ("node-cordoned", True)


def test_a_missing_label_needs_a_user_unless_a_node_is_joining_or_offline():
    stage = Stage.of(0, nodes=1)
    stage.cluster.update_workload(replicas=1, placement=build_placement({"disk": "ssd"}))
    assert decide(stage) == ("no-suitable-node", True)
    stage.cluster.add_node("n1", reachable=False)
    assert decide(stage) == ("node-unavailable", False)
    stage.cluster.set_reachable("n1", True, stage.now_ms)
    assert decide(stage) == ("cluster-changing", False)
    stage.pass_s(15)
    assert decide(stage) == ("no-suitable-node", True)


def test_a_cluster_without_nodes_waits_for_its_first_agent():
    assert decide(Stage.of(1, nodes=0)) == ("node-unavailable", False)


def test_a_full_node_needs_a_user_until_another_workload_is_about_to_leave():
    stage = fill_node()
    assert decide(stage) == ("no-capacity", True)
    stage.cluster.update_workload("other", replicas=0)
    assert decide(stage) == ("cluster-changing", False)
    stage.cluster.commit(plan_workload(stage.cluster.machine, "default", "other", stage.now_ms, 1, {}).changes)
    assert not find_wait(stage).needs_user  # The other task is stopping.


def test_an_update_of_another_workload_may_free_capacity():
    stage = fill_node()
    stage.cluster.update_workload("other", requests=Resources())
    assert decide(stage) == ("cluster-changing", False)


def test_a_job_frees_capacity_but_not_more_than_a_node_has():
    stage = fill_node(restart_policy=RestartPolicy(condition=RestartCondition.NEVER))
    assert decide(stage) == ("cluster-changing", False)
    stage.cluster.update_workload(requests=CAPACITY + CAPACITY)
    assert decide(stage) == ("no-capacity", True)


def test_an_old_task_that_is_stopping_will_free_its_capacity():
    stage = Stage.of(0, nodes=1)
    stage.cluster.update_workload(replicas=1, requests=HALF, rollout=Rollout(max_surge=1, max_unavailable=1))
    stage.go_on()
    stage.change("v2")
    stage.plan()
    (old,) = stage.tasks()
    assert (old.wanted, old.state, find_wait(stage).needs_user) == (False, TaskState.RUNNING, False)


def test_a_full_disk_can_end_by_itself_and_is_named():
    stage = DataStage.holding(replicas=0, nodes=1)
    stage.hold("n0", conditions=(NodeCondition(kind=DISK_PRESSURE),))
    stage.cluster.update_workload(replicas=1)
    assert decide(stage) == ("node-condition", False)
    assert DISK_PRESSURE in find_wait(stage).wait


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        (lambda stage, node_id: stage.silence(node_id), ("node-unavailable", False)),
        (lambda stage, node_id: stage.cluster.remove_node(node_id), ("volume-lost", True)),
        (lambda stage, node_id: stage.hold(node_id, agent_id="new-disk"), ("volume-lost", True)),
    ],
)
def test_an_offline_node_can_return_but_a_lost_disk_cannot(fault, expected):
    stage = DataStage.holding(nodes=1)
    stage.cluster.update_workload(replicas=0)
    stage.go_on()
    fault(stage, "n0")
    stage.cluster.update_workload(replicas=1)
    assert decide(stage) == expected


def test_a_dependency_needs_a_user_if_it_is_missing_or_stopped():
    stage = Stage.of(0, nodes=1)
    add_other(stage, "app", after=(StartAfter(workload="db"),))
    assert decide(stage, "app") == ("dependency-stopped", True)
    db = stage.cluster.add_workload(build_workload("db", uid="db", replicas=0, volumes=(DATA,)))
    assert decide(stage, "app") == ("dependency-stopped", True)
    stage.cluster.put(keys.workload("default", "db"), replace(db, annotations={PENDING_START_ANNOTATION: "1"}))
    assert decide(stage, "app") == ("dependency", False)


def test_a_dependency_that_needs_a_user_blocks_its_dependents():
    stage = block_by_leftover()
    add_other(stage, "app", after=(StartAfter(workload=REF[1]),))
    assert decide(stage, "app") == ("volume-conflict", True)
    assert find_wait(stage, "app").wait.startswith("dependency web: ")


def test_every_obstacle_of_the_scheduler_has_a_reason():
    source = "".join(path.read_text() for path in Path(cloudless.core.scheduling.__file__).parent.glob("*.py"))
    literal = set(re.findall(r'(?:\bObstacle|_location_obstacle)\(\s*"([^"]+)"', source))
    assert literal | {"workload-affinity", "workload-anti-affinity"} == set(OBSTACLE_REASONS)


def test_the_reference_lists_every_reason_with_its_decision():
    page = (Path(__file__).parents[4] / "docs/reference/http.md").read_text()
    rows = re.findall(r"^\| (`.+?`) \| .+ \| (Waits|Stops) \|$", page, re.MULTILINE)
    listed = {code: result for codes, result in rows for code in re.findall(r"`(.+?)`", codes)}
    results = {WaitEnd.ITSELF: "Waits", WaitEnd.USER: "Stops"}
    assert listed == {reason.code: results[reason.end] for reason in WaitReason if reason.end in results}
