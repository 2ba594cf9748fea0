"""Tasks get the fence of their volumes, and a failover waits until every fence has expired."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import Desired, FailoverMode, HeldVolume, TaskState, VolumeProtection, VolumeRecord
from cloudless.core.plan import Change
from cloudless.core.volumes.task_fences import build_fence, plan_fence_updates
from cloudless.core.volumes.volume_fencing import NodeOutage, WaitState, find_fence_wait
from tests.harness.builders import TestCluster
from tests.unit.service_records import desired

AUTO = VolumeProtection(failover=FailoverMode.AUTO)
VOLUME = VolumeRecord(namespace="default", name="data", id="v1", node_id="n1", agent_id="a1", protection=AUTO)
TASK = replace(desired("db"), volume_ids={"data": "v1"}, fence=build_fence([VOLUME]))


def build_cluster(task=TASK):
    cluster = TestCluster()
    cluster.add_node("n1", agent_id="a1", reachable=False)
    cluster.put(keys.volume("default", "data"), VOLUME)
    cluster.put(keys.task_desired("db"), task)
    return cluster


def find_wait(cluster, unreachable_s=60, *, automatic=True, **outage):
    measured = NodeOutage(unreachable_s=unreachable_s, **outage)
    return find_fence_wait(cluster.machine, [VOLUME], measured, automatic=automatic)


def update_volume(cluster, **fields):
    cluster.put(keys.volume("default", "data"), replace(VOLUME, **fields))
    assert not cluster.commit(plan_fence_updates(cluster.machine))
    assert not plan_fence_updates(cluster.machine)
    return cluster.machine.tasks["db"].desired.fence


def test_the_wait_covers_the_fence_and_is_void_once_the_node_has_returned():
    cluster = build_cluster()
    assert find_wait(cluster, 20).remaining_s == pytest.approx(3.2)
    wait = find_wait(cluster, 24)
    assert (wait.remaining_s, [task.id for task in wait.writers]) == (0, ["db"])
    cluster.set_reachable("n1", True)
    assert cluster.commit([Change(preconditions=wait.preconditions)])
    assert find_wait(cluster).state is WaitState.DECLINED
    assert find_wait(cluster, automatic=False).state is WaitState.AWAITING_EXIT


def test_only_an_automatic_failover_waits_after_a_lost_quorum():
    cluster = build_cluster()
    assert find_wait(cluster, quorum_age_s=100).remaining_s == 200
    assert find_wait(cluster, quorum_age_s=100, automatic=False).remaining_s == 0


def test_a_stopping_task_without_a_fence_blocks_the_failover_until_it_has_exited():
    cluster = build_cluster(replace(TASK, fence=None, desired=Desired.STOPPED))
    assert find_wait(cluster).needs_confirmation
    cluster.report("db", TaskState.STOPPED)
    assert find_wait(cluster).remaining_s == 0


def test_each_new_fence_needs_its_own_acknowledgment():
    cluster = build_cluster()
    assert not plan_fence_updates(cluster.machine)
    for _ in range(2):
        assert update_volume(cluster, protection=VolumeProtection()) is None
        fence = update_volume(cluster)
        assert find_wait(cluster).needs_confirmation
        cluster.report("db", TaskState.RUNNING, fence=fence)
        assert find_wait(cluster).remaining_s == 0


def test_a_task_on_a_former_directory_keeps_its_fence():
    assert update_volume(build_cluster(), id="v2", protection=None) == TASK.fence


def test_a_replaced_node_needs_a_confirmation():
    cluster = build_cluster()
    cluster.add_node("n1", agent_id="a2")
    assert find_wait(cluster).needs_confirmation


def test_a_running_task_follows_the_protection_of_a_pooled_volume():
    cluster = build_cluster()
    cluster.add_node("n1", volumes=(HeldVolume(id="v1", namespace="default", name="data", pooled=True),))
    for protection, expected in ((VolumeProtection(), ("v1",)), (None, ())):
        update_volume(cluster, protection=protection)
        assert cluster.machine.tasks["db"].desired.protected_volume_ids == expected
