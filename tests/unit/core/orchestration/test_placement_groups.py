"""The workloads of a placement group share one node, unless their own data or placement rules prevent it."""

from dataclasses import replace
from itertools import permutations

import pytest

from cloudless.core import keys
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.manifest import parse_manifest
from cloudless.core.model import (
    Resources,
    Taint,
    TaintEffect,
    TaskState,
    Toleration,
    Volume,
)
from cloudless.core.orchestration.rebalance import may_move
from cloudless.core.orchestration.volumes.move_requests import find_colocated_volumes
from cloudless.errors import InvalidSpec
from tests.unit.core.orchestration.claims_fixtures import claim
from tests.unit.core.orchestration.placement_groups_fixtures import NEVER, STOP_FIRST, STRATEGIES, Groups
from tests.unit.core.orchestration.volumes_fixtures import DATA


@pytest.mark.parametrize("order", list(permutations("abc")))
def test_the_first_tasks_of_a_group_start_on_one_node(order):
    groups = Groups()
    members = {"a": {"replicas": 3}, "b": {}, "c": {}}
    for name in order:
        groups.add(name, *([DATA] if name == "c" else []), **members[name])
    groups.go_on()
    assert groups.only_node(5)
    assert len(groups.tasks()) == 5


@pytest.mark.parametrize("order", list(permutations("ab")))
def test_a_group_starts_on_the_node_that_one_member_requires(order):
    groups = Groups()
    for name in order:
        groups.add(name, on="n2" if name == "b" else "")
    groups.go_on()
    assert (groups.only_node(2), len(groups.tasks())) == ("n2", 2)


def test_a_group_starts_on_a_node_that_has_capacity_for_all_members():
    groups = Groups()
    groups.cluster.add_node("big", capacity=Resources(20_000, 200_000), agent_id="big")
    for name in "ab":
        groups.add(name, requests=Resources(100, 50_000))
    groups.go_on()
    assert groups.only_node(2) == "big"


def test_groups_with_different_names_are_independent():
    groups = Groups()
    groups.add("a", group="first")
    groups.add("b", group="second")
    groups.go_on()
    assert len(set(groups.nodes().values())) == 2


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("updated", ["a", "ab"])
def test_an_update_keeps_a_group_on_its_node(strategy, updated):
    groups = Groups()
    for name in "ab":
        groups.add(name, **strategy)
    groups.go_on()
    node_id = groups.only_node(2)
    for name in updated:
        groups.update(name, command=("run", "v2"))
    groups.go_on()
    assert (groups.only_node(2), groups.versions()["v2"]) == (node_id, len(updated))


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("failure", ["drain", "loss"])
def test_a_group_without_data_leaves_its_node_together(strategy, failure):
    groups = Groups()
    for name in "abc":
        groups.add(name, **strategy)
    groups.go_on()
    node_id = groups.only_node(3)
    if failure == "drain":
        groups.set_node(node_id, draining=True)
    else:
        groups.silence(node_id)
    groups.go_on()
    assert groups.only_node(3) != node_id
    assert len(groups.tasks()) == 6


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("failure", ["drain", "loss"])
@pytest.mark.parametrize("binding", ["volume", "selector"])
def test_a_group_stays_with_a_member_that_cannot_leave(strategy, failure, binding):
    groups = Groups()
    groups.add("app", **strategy)
    groups.add("db", *([DATA] if binding == "volume" else []), on="n1" if binding == "selector" else "", **strategy)
    groups.go_on()
    node_id, task_ids = groups.only_node(2), groups.task_ids()
    if failure == "drain":
        groups.set_node(node_id, draining=True)
    else:
        groups.silence(node_id)
    groups.go_on()
    assert groups.task_ids() == task_ids


def test_an_update_does_not_stop_a_task_that_could_not_start_again_next_to_its_group():
    groups = Groups()
    for name in "ab":
        groups.add(name, rollout=STOP_FIRST)
    groups.go_on()
    node_id, task_ids = groups.only_node(2), groups.task_ids()
    groups.set_node(node_id, cordoned=True)
    groups.update("a", command=("run", "v2"))
    assert f"placement group pair runs on node {node_id}, but the node is cordoned" in groups.go_on()
    assert groups.task_ids() == task_ids


def test_a_member_starts_where_a_finished_job_of_its_group_has_run():
    groups = Groups()
    groups.add("init", restart_policy=NEVER)
    groups.go_on()
    job = groups.only()
    groups.cluster.report(job.id, TaskState.COMPLETED, finished_at_ms=groups.now_ms)
    groups.add("other", group="", on=job.desired.node_id)
    groups.add("app")
    groups.go_on()
    assert groups.nodes()["app"] == job.desired.node_id


def test_joining_a_group_restarts_no_task_that_is_on_the_node_of_the_group():
    groups = Groups()
    for name in "ab":
        groups.add(name, group="", on="n1")
    groups.go_on()
    task_ids = groups.task_ids()
    for name in "ab":
        groups.update(name, placement={"group": "pair", "node_selector": {}})
    groups.go_on()
    assert groups.task_ids() == task_ids


@pytest.mark.parametrize(("volumes", "node_id"), [((), "n0"), ((DATA,), "n1")])
def test_separated_tasks_move_to_the_data_or_else_to_the_oldest_task(volumes, node_id):
    groups = Groups()
    groups.start_separated(a=(), b=volumes, c=())
    groups.go_on()
    assert (groups.only_node(3), len(groups.tasks())) == (node_id, 5)


def test_members_whose_volumes_are_on_different_nodes_keep_their_data():
    groups = Groups()
    groups.start_separated(a=(claim("first"),), b=(DATA,), c=())
    for name in "ab":
        groups.update(name, command=("run", "v2"))
    groups.go_on()
    assert groups.versions() == {"v1": 1, "v2": 2}
    assert (groups.nodes()["a"], groups.nodes()["b"]) == ("n0", "n1")
    assert groups.nodes()["c"] in ("n0", "n1")


def test_placement_rules_take_precedence_over_the_group():
    groups = Groups()
    groups.add("a", on="n0")
    groups.add("b", claim("data"), on="n1")
    groups.go_on()
    assert groups.nodes() == {"a": "n0", "b": "n1"}


def test_a_group_follows_a_volume_that_has_moved():
    groups = Groups()
    groups.add("app")
    groups.add("db", DATA)
    groups.go_on()
    target = next(f"n{number}" for number in range(3) if f"n{number}" != groups.only_node(2))
    moved = replace(groups.volume("db.data.0"), node_id=target, agent_id=f"a{target[1:]}")
    groups.cluster.put(keys.volume("default", "db.data.0"), moved)
    groups.go_on()
    assert groups.only_node(2) == target


@pytest.mark.parametrize("name", ["files", "db.data.0"])
def test_the_volumes_of_a_group_move_together(name):
    groups = Groups()
    groups.add("app", claim("files"))
    groups.add("db", DATA)
    groups.go_on()
    groups.add("other", claim("unrelated"), group="", on=groups.only_node(2))
    groups.go_on()
    volumes = find_colocated_volumes(groups.cluster.machine, "default", name)
    assert [stored.record.name for stored in volumes] == ["db.data.0", "files"]


def test_a_member_is_not_rebalanced():
    groups = Groups()
    groups.add("member", replicas=2)
    groups.add("other", replicas=2, group="")
    groups.go_on()
    machine = groups.cluster.machine
    movable = [name for (_, name), workload in machine.workloads.items() if may_move(machine, workload.record)]
    assert movable == ["other"]


def test_a_per_node_workload_cannot_join_a_group():
    spec = {"command": ["run"], "mode": "PER_NODE", "placement": {"group": "pair"}}
    with pytest.raises(InvalidSpec, match="a placement group runs on a single node"):
        parse_manifest({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "a"}, "spec": spec})


def test_a_one_off_task_follows_its_group_and_never_moves_the_group():
    groups = Groups()
    groups.add("app")
    groups.go_on()
    task = groups.only().desired
    other = "n0" if task.node_id != "n0" else "n1"
    groups.add("pinned-run", on=other, annotations={ONE_OFF_ANNOTATION: "true"})
    groups.add("run", annotations={ONE_OFF_ANNOTATION: "true"})
    groups.go_on()
    assert groups.nodes() == {"app": task.node_id, "run": task.node_id, "pinned-run": other}
    assert task.id in groups.task_ids()


@pytest.mark.parametrize(
    ("source", "node_id"),
    [
        ({"volume_name": "external"}, "n1"),
        ({"driver": "local", "driver_options": {"type": "ext4", "device": "/dev/sdb"}}, "n1"),
        ({"driver": "local", "driver_options": {"type": "nfs", "device": ":/export"}}, "n0"),
    ],
)
def test_a_task_stays_with_a_docker_volume_that_may_be_stored_on_its_node(source, node_id):
    groups = Groups()
    for name, node in list(groups.cluster.machine.nodes.items()):
        capabilities = (*node.info.capabilities, "volume-driver:local")
        groups.cluster.put(keys.node_info(name), replace(node.info, capabilities=capabilities))
    groups.start_separated(a=(), b=(Volume(name="data", mount_path="/data", shared=True, **source),))
    groups.go_on()
    assert groups.only_node(2) == node_id


@pytest.mark.parametrize("is_dedicated", [True, False])
def test_a_member_ignores_its_group_on_a_tainted_node_only_if_another_member_tolerates_the_taint(is_dedicated):
    groups = Groups()
    groups.add("model", on="n1")
    groups.update("model", placement={"tolerations": (Toleration(key="gpu"),) if is_dedicated else ()})
    groups.go_on()
    groups.set_node("n1", taints=(Taint(key="gpu", effect=TaintEffect.NO_SCHEDULE),))
    groups.add("app")
    groups.go_on()
    assert groups.nodes().get("app") in (("n0", "n2") if is_dedicated else (None,))
