"""A move to a node that cannot run the volume's tasks is rejected with a reason before any task stops."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import ClusterRecord, HeldVolume, Resources, Taint, TaintEffect, VolumeRecord
from cloudless.core.orchestration.volumes.move_requests import cancel_move, plan_volume_move
from cloudless.core.volumes.status import list_volumes
from cloudless.errors import CloudlessError, Conflict
from tests.unit.core.orchestration.volumes_fixtures import DATA, TOGETHER, DataStage

NAME = "web.data.0"


def build(replicas=1, volume=DATA):
    """Return a stage and a node that does not have the volume."""
    stage = DataStage.holding(replicas=replicas, volume=volume)
    stage.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))
    held = {record.node_id for record in records(stage)}
    return stage, sorted({"n0", "n1", "n2"} - held)[0]


def records(stage):
    entries = stage.cluster.machine.entries_of(VolumeRecord).values()
    return [entry.record for entry in entries if isinstance(entry.record, VolumeRecord)]


def order(stage, target, name=NAME):
    return plan_volume_move(stage.cluster.machine, "default", name, target, "o1", stage.now_ms, {name: 5 << 20})


UNFIT = {
    "is cordoned": lambda stage, id: stage.cluster.set_node_spec(id, cordoned=True),
    "is offline": lambda stage, id: stage.cluster.set_reachable(id, False),
    "does not tolerate the taint": lambda stage, id: stage.cluster.set_node_spec(
        id, taints=(Taint(key="gpu", effect=TaintEffect.NO_SCHEDULE),)
    ),
    "lacks cpu": lambda stage, id: stage.hold(id, capacity=Resources(1, 1)),
    "the agent has not reported this feature": lambda stage, id: stage.hold(
        id, capabilities=("keep-volumes", "mounts")
    ),
    "cannot create private mounts for tasks": lambda stage, id: stage.hold(
        id, capabilities=("keep-volumes", "move-volumes")
    ),
}


@pytest.mark.parametrize("why", UNFIT)
def test_a_node_that_cannot_have_the_task_is_refused(why):
    stage, target = build()
    order(stage, target)
    UNFIT[why](stage, target)
    with pytest.raises(Conflict) as refused:
        order(stage, target)
    assert why in str(refused.value)


def test_an_order_is_given_once_and_cancelled():
    stage, target = build()
    given = order(stage, target)
    assert not stage.cluster.commit([given.change])
    assert order(stage, target).change is None
    other = ({"n0", "n1", "n2"} - {target, stage.volume().node_id}).pop()
    with pytest.raises(CloudlessError, match=f"being moved to node {target}"):
        order(stage, other)
    (status,) = list_volumes(stage.cluster.machine)
    assert (status.state, status.move.size_bytes) == ("MOVING", 5 << 20)
    assert not stage.cluster.commit([cancel_move(stage.cluster.machine, "default", NAME)])
    assert cancel_move(stage.cluster.machine, "default", NAME) is None
    assert order(stage, other).change is not None


def test_a_copy_is_newer_than_its_volume_though_the_clock_was_set_back():
    stage, target = build()
    stage.now_ms -= 86_400_000
    assert not stage.cluster.commit([order(stage, target).change])
    assert stage.volume().move.ordered_at_ms > stage.volume().created_at_ms


def test_a_volume_of_a_backup_is_not_moved_past_the_newer_one():
    stage, target = build()
    newer = HeldVolume(id="later", namespace="default", name=NAME, created_at_ms=stage.volume().created_at_ms + 1)
    stage.hold(target, newer)
    with pytest.raises(Conflict, match="--id later"):
        order(stage, target)


def test_volumes_that_a_task_needs_move_together():
    stage, target = build(replicas=2)
    home = stage.volume()
    for name in ("web.logs.0", "web.logs.1"):
        stage.cluster.put(keys.volume("default", name), replace(home, name=name, id=name.replace(".", "-")))
    assert order(stage, target).volumes == (NAME, "web.logs.0")
    stage.cluster.put(keys.volume("default", "web.all"), replace(home, name="web.all", id="all"))
    assert set(order(stage, target).volumes) >= {NAME, "web.all", "web.logs.0", "web.logs.1"}


def test_all_tasks_that_share_a_volume_must_fit():
    stage, target = build(replicas=3, volume=TOGETHER)
    assert order(stage, target, "web.data").change is not None
    stage.hold(target, capacity=Resources(250, 4096))
    with pytest.raises(Conflict, match="replica 2"):
        order(stage, target, "web.data")
