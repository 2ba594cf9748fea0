"""Volumes on network drives: their task runs on any node, and never before the last one has surely ended."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import ClusterRecord, Rollout, RolloutStrategy, TaskState
from cloudless.core.orchestration import plan_workload
from cloudless.core.orchestration.task_reaper import plan_reap
from cloudless.core.orchestration.volumes.move_requests import plan_volume_move
from cloudless.core.volumes.drive_fencing import MARGIN_S
from cloudless.core.volumes.lifecycle_operations import delete, release
from cloudless.core.volumes.network_drive_volumes import list_drive_volumes
from cloudless.core.volumes.status import list_volumes
from cloudless.errors import Conflict
from tests.harness.builders import build_workload
from tests.unit.core.orchestration.drives_fixtures import DATA, GRACE_S, build_stage
from tests.unit.core.orchestration.volumes_fixtures import text_of

LIMIT_S = 30.0
SURELY_S = (LIMIT_S + GRACE_S) * 1.01 + MARGIN_S


def silence(stage, node_id, seconds):
    stage.cluster.set_reachable(node_id, False)
    stage.away_s = {node_id: seconds}


def order_release(stage, name="web.data.0"):
    change = release(stage.cluster.machine, "default", name, stage.now_ms)
    assert change is None or not stage.cluster.commit([change])
    return change


def test_the_next_task_starts_elsewhere_when_stop_after_has_surely_ended_the_last():
    stage = build_stage(stop_after_s=LIMIT_S)
    old = stage.only()
    silence(stage, old.desired.node_id, SURELY_S - 1)
    plan = stage.decide()
    assert not plan.changes
    assert "has stopped using volume web.data.0" in text_of(plan)
    assert "waiting 1 s to ensure that container" in text_of(plan)
    assert 0 < plan.next_deadline_s <= 1
    silence(stage, old.desired.node_id, SURELY_S)
    stage.plan()
    assert stage.only().desired.node_id != old.desired.node_id


@pytest.mark.parametrize(
    ("command", "path", "waits"),
    [("postgres", "/nas/db", True), ("postgres", "/nas/staging", False), ("pg_dump", "/nas/db", False)],
)
def test_the_database_of_another_workload_waits_until_the_first_has_stopped(command, path, waits):
    stage = build_stage(command=("postgres", "-D", "/data"))
    volumes = (replace(DATA, host_path=path),)
    stage.cluster.add_workload(build_workload("zweb", command=(command,), env={"PGDATA": "/data"}, volumes=volumes))

    def is_waiting():
        plan = plan_workload(stage.cluster.machine, "default", "zweb", stage.now_ms, stage.term, {})
        assert not stage.cluster.commit(plan.changes)
        return "a second database server would corrupt its data" in text_of(plan)

    assert any([is_waiting(), is_waiting()]) is waits
    stage.cluster.update_workload(replicas=0)
    assert is_waiting() is waits
    stage.go_on()
    assert not is_waiting()
    assert stage.cluster.machine.tasks_of("default", "zweb")


@pytest.mark.parametrize(
    ("first", "second", "host_path", "starts"),
    [
        ("/local", "/local", "/nas/db", True),
        ("/data/a", "/data/b", "/nas/db", True),
        ("/data/a", "/data/a/", "/nas/db", False),
        ("/data/a", "/data", "/nas/db/a", False),
    ],
)
def test_databases_on_one_drive_conflict_only_in_the_same_directory(first, second, host_path, starts):
    stage = build_stage(command=("postgres",), env={"PGDATA": first})
    volumes = (replace(DATA, host_path=host_path),)
    stage.cluster.add_workload(build_workload("zweb", command=("postgres",), env={"PGDATA": second}, volumes=volumes))
    for _ in range(3):
        plan = plan_workload(stage.cluster.machine, "default", "zweb", stage.now_ms, stage.term, {})
        assert not stage.cluster.commit(plan.changes)
    assert bool(stage.cluster.machine.tasks_of("default", "zweb")) is starts


def test_without_stop_after_only_a_user_can_let_the_next_task_start():
    stage = build_stage()
    old = stage.only()
    with pytest.raises(Conflict, match="is still using it"):
        order_release(stage)
    silence(stage, old.desired.node_id, 1e9)
    plan = stage.decide()
    assert not plan.changes
    assert "`cloudless volume release web.data.0` so that a new container can start" in text_of(plan)
    assert order_release(stage)
    stage.plan()
    new = stage.only()
    assert new.desired.node_id != old.desired.node_id
    stage.return_of(old.desired.node_id)
    stage.go_on()
    assert stage.only().id == new.id


def test_a_removed_node_is_no_proof_that_its_task_has_ended():
    stage = build_stage()
    old = stage.only()
    stage.cluster.update_workload(replicas=0)
    stage.plan()
    stage.cluster.remove_node(old.desired.node_id)
    stage.cluster.commit(plan_reap(stage.cluster.machine, stage.now_ms, keep_per_workload=0))
    stage.cluster.update_workload(replicas=1)
    assert "cloudless volume release" in text_of(stage.plan())
    assert not stage.active()
    order_release(stage)
    stage.plan()
    assert stage.only()


def test_a_deleted_workload_stays_until_its_task_has_surely_let_go():
    stage = build_stage()
    old = stage.only()
    stage.put(deleted_at_ms=1)
    stage.plan()
    stage.cluster.remove_node(old.desired.node_id)
    assert "cloudless volume release" in text_of(stage.plan())
    order_release(stage)
    stage.plan()
    assert not stage.cluster.machine.workloads


@pytest.mark.parametrize("strategy", [RolloutStrategy.ROLLING_UPDATE, RolloutStrategy.RECREATE])
def test_a_new_version_starts_when_the_old_one_has_ended(strategy):
    stage = build_stage(rollout=Rollout(strategy=strategy))
    stage.change("v2")
    for _ in range(12):
        stage.plan()
        assert sum(1 for task in stage.tasks() if not task.ended) <= 1
        stage.obey()
    assert stage.versions() == {"v2": 1}


def test_a_drained_node_passes_its_task_on():
    stage = build_stage()
    old = stage.only()
    stage.cluster.set_node_spec(old.desired.node_id, cordoned=True, draining=True)
    for _ in range(6):
        stage.plan()
        assert sum(1 for task in stage.tasks() if not task.ended) <= 1
        stage.obey()
    assert stage.only().desired.node_id != old.desired.node_id


def test_other_options_do_not_make_other_data():
    stage = build_stage()
    silence(stage, stage.only().desired.node_id, 1e9)
    stage.cluster.update_workload(volumes=(replace(DATA, host_path="/nas/./db"),))
    stage.plan()
    assert len(stage.tasks()) == 1


def test_a_path_that_is_now_said_to_be_on_a_drive_has_the_writer_of_before():
    stage = build_stage(replace(DATA, network_drive=""))
    old = stage.only()
    silence(stage, old.desired.node_id, 1e9)
    stage.cluster.update_workload(volumes=(DATA,))
    for _ in range(3):
        assert "cloudless volume release" in text_of(stage.plan())
        assert len(stage.tasks()) == 1
    order_release(stage)
    stage.plan()
    assert stage.only().desired.node_id != old.desired.node_id


def test_after_a_restore_no_task_starts_beside_a_task_that_a_node_has_not_reported():
    stage = build_stage(replicas=0)
    stage.hold("n1", stale=True)
    stage.cluster.update_workload(replicas=1)
    assert re.search("waiting for node n1 to report its state after the cluster restore", text_of(stage.plan()))
    assert not stage.tasks()
    stage.hold("n1", stale=False)
    stage.plan()
    assert stage.only()


def test_tasks_that_share_a_drive_run_side_by_side():
    stage = build_stage(replace(DATA, shared=True), replicas=3)
    (found,) = list_drive_volumes(stage.cluster.machine)
    assert (found.name, found.location, len(found.tasks)) == ("web.data", "/nas/db", 3)


def test_one_of_two_replicas_writes_unless_each_has_its_own_place():
    stage = build_stage(replicas=2)
    assert len(stage.active()) == 1
    stage = build_stage(replace(DATA, host_path="/nas/$(CLOUDLESS_SLOT)"), replicas=2)
    assert len(stage.active()) == 2
    assert [one.location for one in list_drive_volumes(stage.cluster.machine)] == ["/nas/0", "/nas/1"]


def test_a_node_without_the_drive_gets_no_such_task():
    stage = build_stage(nodes=0)
    stage.cluster.add_node("n0", capabilities=("mounts",))
    assert "1 cannot reach the network drive /nas, which is not mounted" in text_of(stage.plan())


def test_the_list_has_it_and_nothing_of_it_is_deleted():
    stage = build_stage()
    task = stage.only()
    (listed,) = list_volumes(stage.cluster.machine)
    assert (listed.state, listed.node_id, listed.drive) == ("IN_USE", task.desired.node_id, "/nas/db")
    with pytest.raises(Conflict, match="network drive"):
        delete(stage.cluster.machine, "default", "web.data.0", 1)
    stage.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))
    with pytest.raises(Conflict, match="its container can already run on any node"):
        plan_volume_move(stage.cluster.machine, "default", "web.data.0", "n1", "o", stage.now_ms, {})
    stage.cluster.report(task.id, TaskState.FAILED)
    assert list_volumes(stage.cluster.machine)[0].state == "FREE"
