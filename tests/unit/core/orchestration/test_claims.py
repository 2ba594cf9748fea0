"""Workloads that mount a claim share one volume, on a node that fits them all, with one task per slot."""

from dataclasses import replace
from itertools import permutations

import pytest

from cloudless.core import keys
from cloudless.core.model import ClusterRecord, Resources, TaskState
from cloudless.core.orchestration import change_spec
from cloudless.core.orchestration.volumes.move_requests import find_colocated_volumes, plan_volume_move
from cloudless.core.tasks.node_features import MOVE_VOLUMES
from cloudless.core.volumes.status import list_volumes
from cloudless.errors import Conflict
from tests.unit.core.orchestration.claims_fixtures import Project, claim
from tests.unit.core.orchestration.volumes_fixtures import DATA

GROUP = {"app": (claim("a"), claim("b")), "db": (claim("a"),), "worker": (claim("b"),)}


@pytest.mark.parametrize("order", list(permutations(GROUP)))
@pytest.mark.parametrize("bound", GROUP)
def test_workloads_whose_claims_overlap_meet_on_the_node_that_suits_all(order, bound):
    project = Project()
    for name in order:
        project.add(name, *GROUP[name], on="n2" if name == bound else "")
    project.go_on()
    assert project.nodes() == dict.fromkeys(GROUP, "n2")
    assert [(one.name, len(one.task_ids)) for one in list_volumes(project.cluster.machine)] == [("a", 2), ("b", 2)]


def test_a_workload_that_comes_later_finds_the_claims_of_the_namespace_together():
    project = Project()
    for name in "abcd":
        project.add(name, claim(name))
    project.go_on()
    project.add("backup", *(claim(name, read_only=True) for name in "abcd"))
    project.go_on()
    assert len(project.active()) == 5
    assert len(set(project.nodes().values())) == 1


def test_the_first_claim_goes_where_there_is_room_for_all():
    project = Project()
    project.cluster.add_node("big", capacity=Resources(20_000, 200_000), agent_id="big")
    project.add("db", claim("a"))
    project.add("app", claim("a"), replicas=3, requests=Resources(100, 50_000))
    project.go_on()
    assert [task.desired.node_id for task in project.active()] == ["big"] * 4


def test_a_claim_waits_for_the_only_node_that_suits_all():
    project = Project()
    project.add("db", claim("a"))
    project.add("app", claim("a"), on="n1")
    project.silence("n1")
    assert "services app, db must run on the same node to share volume " in (text := project.go_on())
    assert "no suitable node (n1) can accept" in text
    project.return_of("n1")
    project.go_on()
    assert project.nodes() == {"app": "n1", "db": "n1"}


def test_claims_on_two_nodes_suggest_the_move_that_resolves_the_conflict():
    project = Project()
    project.add("db", claim("a"), on="n0")
    project.add("worker", claim("b"), on="n1")
    project.go_on()
    project.add("app", claim("a"), claim("b"))
    assert "`cloudless volume move b --to n0`" in project.go_on()


def test_a_claim_that_is_mounted_twice_is_written_once():
    project = Project()
    project.add("web", claim("a"), replace(claim("a"), name="again", mount_path="/again"))
    change = next(one for one in project.decide().changes if len(one.puts) > 1)
    assert [put.key for put in change.puts].count(keys.volume("default", "a")) == 1
    project.go_on()
    assert set(project.only().desired.volume_ids.values()) == {project.volume("a").id}


@pytest.mark.parametrize(("more", "waits"), [({}, True), ({"shared": True}, False), ({"read_only": True}, False)])
def test_the_next_task_of_a_slot_waits_for_the_last_one_if_that_writes_alone(more, waits):
    project = Project()
    project.add("web", claim("a", **more), replicas=2)
    project.go_on()
    assert len(project.active()) == 2
    project.change("v2")
    overlapped = False
    for _ in range(10):
        project.plan()
        slots = [task.desired.slot for task in project.tasks() if not task.ended]
        overlapped |= len(slots) > len(set(slots))
        project.obey()
    assert (project.versions(), overlapped) == ({"v2": 2}, not waits)


def test_a_renamed_workload_has_the_data_when_the_old_one_has_ended():
    project = Project()
    project.add("web", claim("a"))
    project.go_on()
    old = project.only()
    project.put(deleted_at_ms=project.now_ms)
    project.add("site", claim("a"))
    assert f"container {old.id} of a deleted service" in project.plan()
    project.cluster.report(old.id, TaskState.STOPPED)
    project.go_on()
    assert project.only().desired.volume_ids == old.desired.volume_ids


@pytest.mark.parametrize("name", ["a", "b", "worker.data.0"])
def test_a_group_moves_as_one_and_only_where_all_can_run(name):
    project = Project()
    project.add("app", *GROUP["app"], on="n0")
    project.add("worker", claim("b"), DATA)
    project.add("other", claim("c"))
    project.go_on()
    machine = project.cluster.machine
    assert [one.record.name for one in find_colocated_volumes(machine, "default", name)] == ["a", "b", "worker.data.0"]
    for node_id in ("n0", "n1"):
        project.hold(node_id, capabilities=(*machine.nodes[node_id].info.capabilities, MOVE_VOLUMES))
    project.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))
    with pytest.raises(Conflict, match="replica 0 of service app"):
        plan_volume_move(machine, "default", name, "n1", "order", project.now_ms, {})


def test_only_an_update_or_a_rollback_requests_a_folder_version_again():
    project = Project()
    project.add("web", claim("a", folder="site", folder_digest="v1"))

    def wanted_after(digest, word="v1"):
        project.pass_s(10)
        volumes = (claim("a", folder="site", folder_digest=digest),)
        spec = replace(project.record.spec, volumes=volumes, command=("run", word))
        change = change_spec(project.cluster.machine, project.record, spec, project.now_ms)
        for put in change.puts:
            project.cluster.put(put.key, put.record)
        project.cluster.put(keys.workload("default", "web"), change.record)
        project.go_on()
        return project.only().desired.folder_times_ms["a"]

    first, second = wanted_after("v1"), wanted_after("v2")
    assert first < second == wanted_after("v2", "other") < wanted_after("v1")
