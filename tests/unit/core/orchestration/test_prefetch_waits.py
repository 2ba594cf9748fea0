"""A workload stays available and its nodes can be drained while an update waits for an image."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import NodeCondition, PrefetchStatus, Rollout, Taint, TaintEffect, TaskState, WorkloadMode
from cloudless.core.model.node_condition import DISK_PRESSURE, INODE_PRESSURE
from cloudless.core.tasks.node_features import START
from tests.unit.core.orchestration.claims_fixtures import claim
from tests.unit.core.orchestration.placement_groups_fixtures import STOP_FIRST
from tests.unit.core.orchestration.prefetch_fixtures import ERROR, NEW_IMAGE, RECREATE, Update

NO_SPACE = "write /var/lib/docker/tmp/GetImageBlob1: no space left on device"


def fail_update(*volumes, **spec):
    update = Update(*volumes, **spec).begin()
    update.answer(failed=True, message=ERROR)
    return update


def list_images(update):
    return [task.desired.spec.image for task in update.active()]


def list_nodes(update):
    return [task.desired.node_id for task in update.active()]


def wait(update, seconds):
    update.pass_s(seconds)
    update.go_on()


def restrict_node(update, cause):
    node_id = update.only().desired.node_id
    info = update.cluster.machine.nodes[node_id].info
    if cause == "taint":
        update.set_node(node_id, taints=(Taint(key="x", effect=TaintEffect.NO_SCHEDULE),))
    elif cause == "unable":
        update.cluster.put(keys.node_info(node_id), replace(info, unable={START: "the disk is full"}))
    else:
        update.cluster.put(keys.node_info(node_id), replace(info, conditions=(NodeCondition(kind=cause),)))
    return node_id


@pytest.mark.parametrize("spec", [{"replicas": 3}, {"mode": WorkloadMode.PER_NODE}])
def test_a_waiting_recreate_replaces_a_failed_task_with_the_old_template(spec):
    update = fail_update(rollout=RECREATE, **spec)
    failed, *others = update.active()
    update.cluster.report(failed.id, TaskState.FAILED)
    wait(update, 60)
    assert list_images(update) == ["web:1"] * 3
    assert {task.id for task in others} < update.task_ids()
    assert ERROR in update.explain().prefetch_error
    update.answer(done=True)
    update.go_on()
    assert list_images(update) == [NEW_IMAGE] * 3


def test_a_waiting_recreate_fills_new_slots_with_the_old_template():
    update = fail_update(replicas=2, rollout=RECREATE)
    update.update("web", replicas=4)
    update.go_on()
    assert (list_images(update), len(update.requested())) == (["web:1"] * 4, 4)


def test_a_waiting_recreate_replaces_a_lost_task_with_the_old_template():
    update = fail_update(replicas=2, rollout=RECREATE)
    node_id = list_nodes(update)[0]
    update.silence(node_id)
    update.away_s[node_id] = update.record.spec.lost_after_s
    update.go_on()
    assert (list_images(update), node_id in list_nodes(update)) == (["web:1"] * 2, False)


@pytest.mark.parametrize("drained", [1, 2])
def test_a_waiting_recreate_moves_tasks_off_draining_nodes(drained):
    update = fail_update(replicas=2, rollout=RECREATE)
    node_ids = list_nodes(update)[:drained]
    for node_id in node_ids:
        update.set_node(node_id, draining=True)
    wait(update, 1)
    assert list_images(update) == ["web:1"] * 2
    assert set(node_ids).isdisjoint(list_nodes(update))


@pytest.mark.parametrize("deadline_s", [0, 600])
def test_a_drain_waits_30_seconds_for_a_prefetch(deadline_s):
    update = fail_update(rollout=replace(STOP_FIRST, progress_deadline_s=deadline_s))
    (node_id,) = list_nodes(update)
    update.set_node(node_id, draining=True)
    wait(update, 29)
    assert update.task_ids() == update.old_ids
    update.pass_s(1)
    update.plan()
    assert (list_images(update), bool(update.explain().prefetch_error)) == (["web:1"] * 2, True)
    update.go_on()
    assert (list_images(update), node_id in list_nodes(update), len(update.requested())) == (["web:1"], False, 1)


def test_a_drain_does_not_replace_the_only_recreate_task_with_an_unavailable_image():
    update = fail_update(rollout=RECREATE)
    update.set_node(list_nodes(update)[0], draining=True)
    wait(update, 60)
    assert update.task_ids() == update.old_ids


@pytest.mark.parametrize("cause", ["taint", "unable", DISK_PRESSURE, INODE_PRESSURE])
def test_a_node_that_accepts_no_tasks_still_verifies_the_image(cause):
    update = Update()
    node_id = restrict_node(update, cause)
    update.begin().answer(failed=True, message=ERROR)
    assert (update.task_ids(), update.explain().summary.prefetch_failures) == (update.old_ids, 1)
    update.answer(done=True)
    update.go_on()
    assert (list_images(update), node_id in list_nodes(update)) == ([NEW_IMAGE], False)


@pytest.mark.parametrize(("cause", "image"), [(DISK_PRESSURE, NEW_IMAGE), ("taint", "web:1")])
def test_a_fetch_without_disk_space_does_not_block_the_update_on_a_node_under_disk_pressure(cause, image):
    update = Update()
    restrict_node(update, cause)
    (old,) = update.begin().requested()
    status = PrefetchStatus(revision=old.desired.prefetch.revision, failed=True, message=NO_SPACE)
    update.cluster.report(old.id, TaskState.RUNNING, prefetch=status)
    assert bool(update.explain().prefetch_error) is (image == "web:1")
    update.go_on()
    assert list_images(update) == [image]


@pytest.mark.parametrize("rollout", [STOP_FIRST, RECREATE])
@pytest.mark.parametrize("mode", list(WorkloadMode))
def test_a_restarting_task_is_kept_while_its_prefetch_has_failed(rollout, mode):
    update = fail_update(rollout=rollout, mode=mode, on="n0")
    old = update.only()
    update.cluster.report(old.id, TaskState.BACKOFF, prefetch=old.observed.prefetch)
    update.plan()
    assert (update.only().desired, update.explain().summary.prefetch_failures) == (old.desired, 1)
    update.cluster.report(old.id, TaskState.BACKOFF, prefetch=replace(old.observed.prefetch, failed=False, done=True))
    update.plan()
    assert old.id not in update.task_ids()


def test_a_failed_prefetch_is_not_reported_once_the_replacement_has_started_first():
    update = fail_update()
    update.update("web", rollout=Rollout())
    update.plan()
    assert (sorted(list_images(update)), len(update.requested())) == ([NEW_IMAGE, "web:1"], 1)
    assert (update.explain().prefetch_error, update.explain().summary.prefetch_failures) == ("", 0)


def test_a_failed_prefetch_is_reported_if_the_replacement_waits_for_the_database():
    update = Update(claim("data"), rollout=Rollout(overlap_volumes=True))
    old = update.only()
    (new,) = (task for task in update.begin().active() if task.id != old.id)
    message = f"waiting for task {old.id} to stop because it is using the PostgreSQL data in /data"
    update.cluster.report(new.id, TaskState.BACKOFF, message=message, reason_code=f"waiting-for-writer/{old.id}")
    update.plan()
    update.answer(failed=True, message=ERROR)
    assert (len(update.active()), update.explain().summary.prefetch_failures) == (2, 1)
