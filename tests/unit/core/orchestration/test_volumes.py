"""Persistent volumes: one record for a slot, its task only where the data are, and never two tasks at a time."""

from __future__ import annotations

import pytest

from cloudless.core import keys
from cloudless.core.model import (
    HeldVolume,
    NodeInfo,
    Resources,
    RolloutStrategy,
    TaskState,
)
from tests.unit.core.orchestration.rollouts import CAPACITY
from tests.unit.core.orchestration.volumes_fixtures import TOGETHER, DataStage, text_of


def test_the_record_is_written_with_the_first_task() -> None:
    stage = DataStage.holding()
    task, volume = stage.only().desired, stage.volume()
    assert (volume.node_id, volume.agent_id) == (task.node_id, f"a{task.node_id[1:]}")
    assert task.volume_ids == {"data": volume.id}
    assert task.agent_id == volume.agent_id


def test_two_leaders_that_place_the_same_slot_make_one_volume() -> None:
    stage = DataStage.holding(replicas=0)
    stage.cluster.update_workload(replicas=1)
    first = stage.decide()
    stage.term, stage.now_ms = 2, stage.now_ms + 5
    second = stage.decide()
    assert not stage.cluster.commit(first.changes)
    held = stage.volume()
    assert stage.cluster.commit(second.changes)
    assert stage.volume() == held


def test_each_slot_has_its_own_and_gets_it_again_after_scaling() -> None:
    stage = DataStage.holding(replicas=3)
    before = {f"web.data.{slot}": stage.volume(f"web.data.{slot}") for slot in range(3)}
    assert len({volume.id for volume in before.values()}) == 3
    for replicas in (0, 3):
        stage.cluster.update_workload(replicas=replicas)
        stage.go_on()
    assert before == {name: stage.volume(name) for name in before}
    for task in stage.active():
        volume = before[f"web.data.{task.desired.slot}"]
        assert (task.desired.node_id, task.desired.volume_ids["data"]) == (volume.node_id, volume.id)


@pytest.mark.parametrize("strategy", [RolloutStrategy.ROLLING_UPDATE, RolloutStrategy.RECREATE, RolloutStrategy.CANARY])
@pytest.mark.parametrize("replicas", [1, 3])
def test_a_new_version_starts_when_the_old_one_has_ended_on_the_same_node(
    strategy: RolloutStrategy, replicas: int
) -> None:
    canary = {"canary": 1, "auto_promote": True} if strategy is RolloutStrategy.CANARY else {}
    stage = DataStage.holding(replicas, strategy=strategy, **canary)
    where = {task.desired.slot: task.desired.node_id for task in stage.active()}
    stage.change("v2")
    for _ in range(30):
        stage.plan()
        slots = [task.desired.slot for task in stage.tasks() if not task.ended]
        assert len(slots) == len(set(slots)), "two tasks have one directory"
        stage.obey()
    assert {task.desired.spec.command[-1] for task in stage.active()} == {"v2"}
    assert where == {task.desired.slot: task.desired.node_id for task in stage.active()}


@pytest.mark.parametrize("steps", range(8))
def test_a_leader_that_dies_between_end_and_start_leaves_it_to_the_next(steps: int) -> None:
    stage = DataStage.holding()
    volume = stage.volume()
    stage.change("v2")
    for step in range(12):
        if step == steps:
            stage.term += 1
        plan = stage.decide()
        if step != steps:  # the one that dies has not written its plan
            stage.cluster.commit(plan.changes)
        assert sum(1 for task in stage.tasks() if not task.ended) <= 1
        if step % 2:
            stage.obey()
    stage.go_on()
    assert stage.only().desired.spec.command[-1] == "v2"
    assert stage.volume() == volume


def test_the_old_task_stays_while_its_node_would_not_take_the_next() -> None:
    stage = DataStage.holding()
    old = stage.only()
    stage.cluster.set_node_spec(old.desired.node_id, cordoned=True)
    stage.change("v2")
    plan = stage.go_on()
    assert stage.only().id == old.id
    assert f"node {old.desired.node_id} stores the container's volume web.data.0, but the node is cordoned" in text_of(
        plan
    )
    stage.cluster.set_node_spec(old.desired.node_id)
    stage.go_on()
    assert stage.only().desired.spec.command[-1] == "v2"


def test_the_old_task_stays_if_the_next_one_needs_more_than_there_is() -> None:
    stage = DataStage.holding()
    old = stage.only()
    stage.cluster.update_workload(command=("run", "v2"), requests=Resources(100, CAPACITY.memory_mb + 1))
    assert "lacks memory" in text_of(stage.go_on())
    assert stage.only().id == old.id


def test_a_drained_node_keeps_the_task_that_needs_its_disk() -> None:
    stage = DataStage.holding()
    old = stage.only()
    stage.cluster.set_node_spec(old.desired.node_id, cordoned=True, draining=True)
    plan = stage.go_on()
    assert stage.only().id == old.id
    assert "2 are excluded because volume web.data.0 is not stored on those nodes" in text_of(plan)


def test_the_slot_of_an_unreachable_node_waits_until_a_user_releases_the_volume() -> None:
    stage = DataStage.holding()
    old, volume = stage.only(), stage.volume()
    stage.silence(old.desired.node_id)
    plan = stage.decide()
    assert not plan.changes
    assert "cloudless volume release web.data.0" in text_of(plan)
    stage.release()
    stage.plan()
    new = stage.only()
    assert new.desired.node_id != old.desired.node_id
    assert stage.volume().id not in ("", volume.id)
    assert stage.volume().node_id == new.desired.node_id
    stage.return_of(old.desired.node_id)
    stage.go_on()
    assert stage.only().id == new.id, "what returns must not win over the new volume"


def test_a_node_that_returns_just_after_the_release_gives_its_task_up() -> None:
    stage = DataStage.holding()
    old, volume = stage.only(), stage.volume()
    stage.release()
    stage.go_on()
    assert stage.only().id != old.id
    assert stage.volume().id != volume.id


def test_a_removed_node_that_comes_back_has_its_data_used_again() -> None:
    stage = DataStage.holding()
    old, volume = stage.only(), stage.volume()
    info = stage.cluster.machine.nodes[old.desired.node_id].info
    assert isinstance(info, NodeInfo)
    stage.cluster.remove_node(info.id)
    plan = stage.plan()
    assert not stage.active()
    assert f"waiting for node {info.id}" in text_of(plan)
    stage.cluster.put(keys.node_info(info.id), info)
    stage.cluster.set_reachable(info.id, True)
    stage.go_on()
    assert (stage.only().desired.node_id, stage.volume()) == (info.id, volume)


def test_a_node_that_has_lost_its_disk_does_not_count_as_having_the_volume() -> None:
    stage = DataStage.holding()
    node_id = stage.only().desired.node_id
    stage.cluster.report(stage.only().id, TaskState.FAILED)
    stage.hold(node_id, agent_id="another")
    stage.pass_s(5)
    plan = stage.plan()
    assert not stage.active()
    assert "1 is excluded because the node has lost the disk that stored volume web.data.0" in text_of(plan)
    assert (
        "`cloudless volume release web.data.0` to abandon the data and start the task with an empty volume"
        in text_of(plan)
    )


def test_a_shared_volume_is_made_once_and_has_all_tasks_on_its_node() -> None:
    stage = DataStage.holding(replicas=3, volume=TOGETHER)
    volume = stage.volume("web.data")
    assert [task.desired.volume_ids["data"] for task in stage.active()] == [volume.id] * 3
    assert {task.desired.node_id for task in stage.active()} == {volume.node_id}


def test_a_volume_that_exists_without_a_record_is_never_recreated() -> None:
    stage = DataStage.holding(replicas=1)
    stage.hold("n2", HeldVolume(id="old", namespace="default", name="web.data.1"))
    stage.cluster.update_workload(replicas=2)
    assert "cloudless volume adopt web.data.1" in text_of(stage.go_on())
    assert len(stage.active()) == 1
    stage.cluster.set_node_spec("n2", deleted_volumes=("old",))
    stage.go_on()
    assert len(stage.active()) == 2


def test_after_a_restore_nothing_is_made_before_all_nodes_have_spoken() -> None:
    stage = DataStage.holding(replicas=1)
    stage.hold("n2", stale=True)
    stage.cluster.update_workload(replicas=2)
    assert "waiting for node n2 to report its volumes" in text_of(stage.go_on())
    assert len(stage.active()) == 1
    stage.hold("n2", stale=False)
    stage.go_on()
    assert len(stage.active()) == 2


def test_a_restored_record_does_not_bring_old_data_back_where_there_are_newer_ones() -> None:
    stage = DataStage.holding()
    old = stage.only()
    stage.hold("n2", HeldVolume(id="new", namespace="default", name="web.data.0", created_at_ms=stage.now_ms + 1))
    stage.change("v2")
    assert "adopt web.data.0 --id new" in text_of(stage.go_on())
    assert stage.only().id == old.id
