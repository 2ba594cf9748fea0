"""The volume commands that a user can issue, and those that are rejected because a task could lose data."""

import pytest

from cloudless.core.model import HeldVolume
from cloudless.core.volumes.lifecycle_operations import adopt, delete, release
from cloudless.core.volumes.status import list_volumes
from cloudless.errors import Conflict, NotFound
from tests.unit.core.orchestration.volumes_fixtures import DataStage
from tests.unit.core.volumes.user_operations_fixtures import NAME, PLACE, carry_out, idle, states


def test_what_a_task_uses_can_be_neither_released_replaced_nor_deleted():
    stage = DataStage.holding()
    view, volume = stage.cluster.machine, stage.volume()
    stage.hold("n2", HeldVolume(id="other", namespace="default", name=NAME))
    for order in (
        lambda: release(view, *PLACE, 1),
        lambda: delete(view, *PLACE, 1),
        lambda: adopt(view, *PLACE, 1, volume_id="other"),
    ):
        with pytest.raises(Conflict, match=stage.only().id):
            order()
    assert states(stage)[0] == ("IN_USE", volume.node_id)


def test_the_data_of_an_unreachable_node_can_be_released_and_adopted_again():
    stage = DataStage.holding()
    volume = stage.volume()
    stage.hold(volume.node_id, HeldVolume(id=volume.id, namespace="default", name=NAME))
    stage.silence(volume.node_id)
    assert states(stage) == [("OFFLINE", volume.node_id)]
    carry_out(stage, release(stage.cluster.machine, *PLACE, 1))
    assert release(stage.cluster.machine, *PLACE, 2) is None
    stage.go_on(rounds=40)
    new = stage.volume()
    assert new.id != volume.id
    stage.return_of(volume.node_id)
    stage.go_on()
    assert states(stage) == [("IN_USE", new.node_id), ("COPY", volume.node_id)]
    stage.cluster.update_workload(replicas=0)
    stage.go_on()
    carry_out(stage, adopt(stage.cluster.machine, *PLACE, stage.now_ms + 1))
    assert stage.volume().id == volume.id
    stage.cluster.update_workload(replicas=1)
    stage.go_on()
    assert stage.only().desired.volume_ids == {"data": volume.id}


def test_a_deleted_volume_is_on_the_deletion_list_of_its_node_and_its_name_is_free_immediately():
    stage, volume = idle()
    deletion = delete(stage.cluster.machine, *PLACE, 1)
    assert deletion.node_ids == (volume.node_id,)
    carry_out(stage, deletion.change)
    assert stage.cluster.machine.nodes[volume.node_id].spec.trashed_volumes == (volume.id,)
    assert not list_volumes(stage.cluster.machine)
    stage.cluster.update_workload(replicas=1)
    stage.go_on()
    assert stage.volume().id != volume.id


def test_the_list_forgets_what_is_deleted():
    stage, volume = idle()
    stage.cluster.set_node_spec(volume.node_id, deleted_volumes=("gone", volume.id))
    carry_out(stage, delete(stage.cluster.machine, *PLACE, 1).change)
    assert stage.cluster.machine.nodes[volume.node_id].spec.deleted_volumes == (volume.id,)


def test_a_user_chooses_among_several_copies():
    stage = DataStage.holding(replicas=0)
    view = stage.cluster.machine
    for number in (1, 2):
        stage.hold(f"n{number}", HeldVolume(id=f"c{number}", namespace="default", name=NAME))
    with pytest.raises(Conflict, match="it has 2 copies"):
        adopt(view, *PLACE, 1)
    carry_out(stage, delete(view, *PLACE, 1, volume_id="c2").change)
    carry_out(stage, adopt(view, *PLACE, 1))
    assert (stage.volume().id, adopt(view, *PLACE, 1, volume_id="c1")) == ("c1", None)


def test_a_name_without_a_volume_is_not_found():
    view = DataStage.holding(replicas=0).cluster.machine
    for order in (lambda: release(view, *PLACE, 1), lambda: delete(view, *PLACE, 1), lambda: adopt(view, *PLACE, 1)):
        with pytest.raises(NotFound, match=NAME):
            order()
