"""What nodes hold beside a volume's record: none of it is overlooked, used by mistake, or in the way for ever."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import HeldVolume, UndoSnapshot, VolumeRecord
from cloudless.core.volumes.lifecycle_operations import adopt, delete, release
from cloudless.core.volumes.status import list_volumes
from cloudless.core.volumes.task_binding import describe_newer_copy
from cloudless.errors import Conflict
from tests.harness.builders import build_malformed
from tests.unit.core.orchestration.volumes_fixtures import TOGETHER, DataStage, text_of

NAME = "web.data.0"
PLACE = ("default", NAME)
DAY_MS = 86_400_000


def held(volume_id, created_at_ms=0, name=NAME):
    return HeldVolume(id=volume_id, namespace="default", name=name, created_at_ms=created_at_ms)


def scale(stage, replicas):
    stage.cluster.update_workload(replicas=replicas)
    return stage.go_on()


@pytest.mark.parametrize("order", [delete, release])
def test_a_command_validated_before_a_task_was_placed_is_validated_again(order):
    stage = DataStage.holding()
    scale(stage, 0)
    judged = order(stage.cluster.machine, *PLACE, 1)
    scale(stage, 1)
    assert stage.cluster.commit([getattr(judged, "change", judged)])


def test_a_task_does_not_use_a_shared_volume_that_was_deleted_during_placement():
    stage = DataStage.holding(volume=TOGETHER)
    volume = stage.volume("web.data")
    scale(stage, 0)
    deletion = delete(stage.cluster.machine, "default", "web.data", 1)
    scale(stage, 1)
    assert not stage.cluster.commit([deletion.change])
    stage.go_on()
    assert stage.only().desired.volume_ids == {"data": stage.volume("web.data").id} != {"data": volume.id}


def test_a_record_that_cannot_be_read_stops_nobody():
    stage = DataStage.holding()
    task = stage.only()
    revision = stage.cluster.machine.revision + 1
    stage.cluster.machine.apply(revision, [build_malformed(keys.volume(*PLACE), revision)])
    stage.go_on()
    assert stage.only().id == task.id


def test_a_disk_moved_to_another_machine_can_be_adopted():
    stage = DataStage.holding()
    volume = stage.volume()
    other = next(f"n{number}" for number in range(3) if f"n{number}" != volume.node_id)
    stage.hold(volume.node_id, held(volume.id, volume.created_at_ms))
    stage.silence(volume.node_id)
    stage.hold(other, held(volume.id, volume.created_at_ms), agent_id=volume.agent_id)
    assert [(one.state, one.node_id) for one in list_volumes(stage.cluster.machine)] == [
        ("OFFLINE", volume.node_id),
        ("COPY", other),
    ]
    assert not stage.cluster.commit([adopt(stage.cluster.machine, *PLACE, stage.now_ms)])
    stage.plan()
    assert (stage.only().desired.node_id, stage.only().desired.volume_ids) == (other, {"data": volume.id})
    assert adopt(stage.cluster.machine, *PLACE, stage.now_ms, node_id=other) is None


def test_a_copy_of_a_disk_is_not_deleted_instead_of_the_volume_nor_the_other_way_round():
    stage = DataStage.holding()
    volume = stage.volume()
    scale(stage, 0)
    other = next(f"n{number}" for number in range(3) if f"n{number}" != volume.node_id)
    stage.hold(other, held(volume.id))
    view = stage.cluster.machine
    for by in ({}, {"volume_id": volume.id}):
        with pytest.raises(Conflict, match=f"a copy on {other}.*`cloudless volume delete web.data.0 --node {other}`"):
            delete(view, *PLACE, 1, **by)
    assert delete(view, *PLACE, 1, volume.node_id).node_ids == (volume.node_id,)
    assert not stage.cluster.commit([delete(view, *PLACE, 1, other).change])
    assert stage.volume() == volume
    assert delete(view, *PLACE, 1).node_ids == (volume.node_id,)


def test_the_copy_that_a_rollback_has_replaced_is_listed_with_its_snapshot():
    stage = DataStage.holding()
    volume = stage.volume()
    snapshot = UndoSnapshot(number=3, id="s", source_id="failed", directory_id="failed", expires_at_ms=DAY_MS)
    stage.cluster.put(keys.volume(*PLACE), replace(volume, undo_snapshots=(snapshot,)))
    stage.hold(volume.node_id, held(volume.id), held("failed"), held("old"))
    listed = [
        (status.id, status.snapshot_number, status.expires_at_ms) for status in list_volumes(stage.cluster.machine)
    ]
    assert listed[1:] == [("failed", 3, DAY_MS), ("old", 0, 0)]


def test_a_volume_with_an_old_copy_is_deleted_only_by_who_says_which():
    stage = DataStage.holding()
    volume = stage.volume()
    stage.hold(volume.node_id, held(volume.id), held("old"))
    scale(stage, 0)
    with pytest.raises(Conflict, match=f"--id old`\nthe volume itself on {volume.node_id}.*--id {volume.id}`"):
        delete(stage.cluster.machine, *PLACE, 1)
    assert not stage.cluster.commit([delete(stage.cluster.machine, *PLACE, 1, volume_id="old").change])
    assert [one.id for one in list_volumes(stage.cluster.machine)] == [volume.id]


def test_the_copy_of_a_released_volume_is_deleted_by_its_id_and_stays_otherwise():
    stage = DataStage.holding()
    volume = stage.volume()
    stage.hold(volume.node_id, held(volume.id))
    scale(stage, 0)
    stage.release()
    view = stage.cluster.machine
    assert delete(view, *PLACE, 1).node_ids == ()
    assert delete(view, *PLACE, 1, volume_id=volume.id).node_ids == (volume.node_id,)


def test_a_released_volume_is_not_recreated_if_a_newer_volume_exists():
    """The state is of a backup: since then the volume was made, and has data."""
    stage = DataStage.holding()
    scale(stage, 0)
    stage.release()
    stage.hold("n2", held("later", stage.now_ms + 1))
    assert "adopt web.data.0 --id later" in text_of(scale(stage, 1))
    assert not stage.active()


def test_a_released_volume_is_not_recreated_before_all_nodes_have_reported():
    stage = DataStage.holding()
    scale(stage, 0)
    stage.release()
    stage.hold("n2", stale=True)
    assert "waiting for node n2 to report its volumes" in text_of(scale(stage, 1))
    assert not stage.active()


def test_a_later_copy_is_seen_beside_the_volumes_own_directory():
    stage = DataStage.holding()
    volume = stage.volume()
    other = max(f"n{number}" for number in range(3) if f"n{number}" != volume.node_id)
    stage.cluster.put(keys.volume(*PLACE), replace(volume, node_id="n0", agent_id="a0"))
    stage.hold("n0", held(volume.id, volume.created_at_ms + 1))  # by the second task: the first never came so far
    stage.hold(other if other != "n0" else "n1", held("later", volume.created_at_ms + 2))
    scale(stage, 0)
    assert "adopt web.data.0 --id later" in text_of(scale(stage, 1))


def test_a_leader_whose_clock_was_ahead_does_not_make_the_next_volume_wait():
    stage = DataStage.holding(replicas=0)
    stage.now_ms += DAY_MS
    scale(stage, 1)
    old = stage.volume()
    stage.hold(old.node_id, held(old.id, old.created_at_ms))
    stage.silence(old.node_id)
    stage.now_ms -= DAY_MS
    assert not stage.cluster.commit([release(stage.cluster.machine, *PLACE, stage.now_ms)])
    stage.go_on()
    new = stage.volume()
    assert new.id != old.id
    stage.change("v2")
    stage.go_on()
    assert {task.desired.spec.command[-1] for task in stage.active() if task.desired.node_id == new.node_id} == {"v2"}


def test_a_command_in_a_message_names_the_volumes_own_namespace():
    """Pasted as it stands, it would go to a volume of the same name in the default namespace."""
    stage = DataStage.holding(replicas=0)
    for number in (1, 2):
        stage.hold(f"n{number}", replace(held(f"c{number}", 5), namespace="team"))
    view = stage.cluster.machine
    with pytest.raises(Conflict, match=r"`cloudless volume delete team/web\.data\.0 --node n1`"):
        delete(view, "team", NAME, 1)
    assert "`cloudless volume adopt team/web.data.0 --id c1`" in describe_newer_copy(
        view, VolumeRecord(namespace="team", name=NAME)
    )
