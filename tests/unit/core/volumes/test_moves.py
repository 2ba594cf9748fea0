"""Moving a volume: whatever happens in whatever order, its data are in one place, and one task at a time has them."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import HeldVolume, RolloutPhase, TaskState, VolumeMove
from cloudless.core.orchestration.rollout import find_rollback_in_s
from cloudless.core.plan import Change
from cloudless.core.volumes.deletions import schedule_deletion
from cloudless.core.volumes.lifecycle_operations import adopt, delete, release
from cloudless.core.volumes.moves import abort_move, find_active_moves, plan_moves
from cloudless.core.volumes.status import list_volumes
from cloudless.errors import Conflict
from tests.unit.core.orchestration.volumes_fixtures import DataStage, text_of

NAME = "web.data.0"
PLACE = ("default", NAME)


class MovingStage(DataStage):
    """A leader's planners, and the agents' part done by hand.

    `written`: what every task wrote, in each round that it ran. `content`: what is in each directory.
    """

    written = content = None

    @classmethod
    def moving(cls):
        stage = cls.holding(nodes=2)
        record = stage.volume()
        stage.source, stage.target = record.node_id, ({"n0", "n1"} - {record.node_id}).pop()
        stage.hold(stage.source, HeldVolume(id=record.id, namespace="default", name=NAME))
        stage.written, stage.content = [], {record.id: []}
        stage.order()
        return stage

    def order(self, number=1):
        move = VolumeMove(
            order=f"o{number}",
            node_id=self.target,
            agent_id=f"a{self.target[1]}",
            id=f"copy{number}",
            ordered_at_ms=self.now_ms,
        )
        self.cluster.put(keys.volume(*PLACE), replace(self.volume(), move=move))

    def moves(self):
        return plan_moves(self.cluster.machine)

    def carry_out(self):
        assert not self.cluster.commit(self.moves().changes)

    def obey(self):
        super().obey()
        for task in self.tasks() if self.content is not None else ():
            if task.state is TaskState.RUNNING and self.cluster.machine.nodes[task.desired.node_id].reachable:
                (volume_id,) = task.desired.volume_ids.values()
                self.written.append((task.id, len(self.written)))
                self.content[volume_id] = [*self.content[volume_id], self.written[-1]]

    def copy(self):
        """Let the leader have copied what is to be copied; a copy is reported when it is whole."""
        for transfer in self.moves().transfers:
            node = self.cluster.machine.nodes[transfer.move.node_id]
            self.content[transfer.move.id] = self.content[transfer.source_id]
            held = HeldVolume(
                id=transfer.move.id, namespace="default", name=NAME, created_at_ms=transfer.move.ordered_at_ms
            )
            self.hold(node.id, *node.info.volumes, held)

    def doomed(self, node_id):
        return self.cluster.machine.nodes[node_id].spec.deleted_volumes


def test_the_task_ends_before_its_data_are_copied_and_starts_where_they_are():
    stage = MovingStage.moving()
    old = stage.volume()
    assert not stage.moves().transfers
    task = stage.only()
    stage.plan()
    assert "is being moved to node" in stage.cluster.machine.tasks[task.id].desired.reason
    assert not stage.moves().transfers
    stage.go_on()
    assert not stage.active()
    assert "0 B of 0 B copied" in text_of(stage.decide())
    (transfer,) = stage.moves().transfers
    assert (transfer.source_id, transfer.move.id) == (old.id, "copy1")
    stage.copy()
    stage.carry_out()
    assert (stage.volume().id, stage.volume().node_id, stage.volume().move) == ("copy1", stage.target, None)
    assert stage.doomed(stage.source) == (old.id,)
    stage.go_on()
    assert stage.only().desired.node_id == stage.target
    assert stage.only().desired.volume_ids == {"data": "copy1"}


COURSE = ("copy", "obey", "plan", "copy", "obey", "copy", "lead", "plan", "obey")
"""What becomes of an order when nothing goes wrong, with a look at each step whether there is something to copy."""


def cancel(stage):
    for volumes in find_active_moves(stage.cluster.machine).values():
        assert not stage.cluster.commit([abort_move(stage.cluster.machine, volumes)])


FAULTS = {
    "nothing": lambda stage: None,
    "cancelled": cancel,
    "cancelled and ordered again": lambda stage: (
        cancel(stage),
        stage.volume().node_id == stage.source and stage.order(2),
    ),
    "target silent": lambda stage: stage.cluster.set_reachable(stage.target, False),
    "source silent": lambda stage: stage.cluster.set_reachable(stage.source, False),
    "the data disk of node target has been replaced": lambda stage: stage.hold(stage.target, agent_id="other"),
    "target cordoned": lambda stage: stage.cluster.set_node_spec(stage.target, cordoned=True),
    "scaled to 0": lambda stage: stage.cluster.update_workload(replicas=0),
    "a new version": lambda stage: stage.change("v2"),
}


@pytest.mark.parametrize("at", range(len(COURSE) + 1))
@pytest.mark.parametrize("fault", FAULTS)
def test_no_row_is_lost_whatever_happens_at_whichever_step(fault, at):
    stage = MovingStage.moving()
    acts = {
        "plan": stage.plan,
        "obey": stage.obey,
        "copy": stage.copy,
        "lead": lambda: stage.cluster.commit(stage.moves().changes),
    }
    late = []
    for step, name in enumerate((*COURSE, "")):
        if step == at:
            FAULTS[fault](stage)
        late += [*stage.decide().changes, *stage.moves().changes]  # what a leader decides that then hangs
        acts.get(name, lambda: None)()
    stage.cluster.commit(late)
    for node_id in (stage.source, stage.target):  # all is well again
        stage.hold(node_id, *stage.cluster.machine.nodes[node_id].info.volumes, agent_id=f"a{node_id[1:]}")
        stage.cluster.set_reachable(node_id, True)
        stage.cluster.set_node_spec(node_id, cordoned=False, deleted_volumes=stage.doomed(node_id))
    stage.cluster.update_workload(replicas=1)
    for name in COURSE * 2:
        acts[name]()
    assert stage.only().state is TaskState.RUNNING
    assert not find_active_moves(stage.cluster.machine)
    assert stage.content[stage.volume().id] == stage.written
    assert len(stage.written) >= 3


def test_an_order_that_cannot_be_carried_out_ends_with_its_reason_and_the_task_where_it_was():
    stage = MovingStage.moving()
    before = stage.volume()
    stage.go_on()
    stage.cluster.set_reachable(stage.target, False)
    stage.carry_out()
    after = stage.volume()
    assert after.move.fault == f"node {stage.target} is offline"
    assert (after.id, after.node_id) == (before.id, before.node_id)
    assert stage.doomed(stage.target) == ("copy1",)
    stage.go_on()
    assert stage.only().desired.node_id == stage.source


def test_a_copy_that_a_removed_node_brings_back_is_in_nobodys_way():
    stage = MovingStage.moving()
    stage.go_on()
    stage.now_ms += 1_000
    cancel(stage)
    stage.now_ms += 1_000
    stage.order(2)
    stage.copy()
    info = stage.cluster.machine.nodes[stage.target].info
    stage.cluster.remove_node(stage.target)
    stage.carry_out()
    assert stage.volume().move.fault == f"node {stage.target} was removed"
    stage.cluster.add_node(stage.target)
    stage.cluster.put(keys.node_info(stage.target), info)
    assert not stage.doomed(stage.target)
    stage.go_on()
    assert stage.only().desired.node_id == stage.source


def test_a_volume_moved_after_the_backup_is_neither_recreated_nor_deleted():
    stage = MovingStage.moving()
    stage.go_on()
    before = stage.volume()
    order = replace(before.move, ordered_at_ms=before.created_at_ms + 1)
    stage.cluster.put(keys.volume(*PLACE), replace(before, move=replace(order, fault="restored")))
    stage.hold(stage.target, stale=True)
    assert not stage.moves().changes
    assert (
        f"node {stage.target} to report its volumes: volume {NAME} was being moved there when the backup was taken"
        in text_of(stage.go_on())
    )
    assert not stage.active()
    late = HeldVolume(id=order.id, namespace="default", name=NAME, created_at_ms=order.ordered_at_ms)
    stage.hold(stage.source)
    stage.hold(stage.target, late, stale=False)
    assert f"adopt {NAME} --id {order.id}" in text_of(stage.go_on())
    assert not stage.active()
    assert not stage.cluster.commit([adopt(stage.cluster.machine, *PLACE, stage.now_ms)])
    stage.content[order.id] = stage.content[before.id]
    stage.go_on()
    assert stage.only().desired.volume_ids == {"data": order.id}


def test_a_whole_copy_is_kept_while_nobody_knows_whether_the_volume_still_is():
    stage = MovingStage.moving()
    stage.go_on()
    stage.copy()
    for node_id in (stage.source, stage.target):  # a power cut
        stage.cluster.set_reachable(node_id, False)
    stage.carry_out()
    assert stage.volume().move.fault
    stage.cluster.set_reachable(stage.target, True)  # the other's disk is broken
    assert not stage.cluster.commit([adopt(stage.cluster.machine, *PLACE, stage.now_ms)])
    stage.go_on()
    assert stage.only().desired.volume_ids == {"data": "copy1"}


def test_an_unreachable_node_must_still_delete_a_copy_that_it_has_not_reported():
    stage = MovingStage.moving()
    stage.go_on()
    stage.cluster.set_reachable(stage.target, False)
    stage.carry_out()
    stage.cluster.commit([schedule_deletion(stage.cluster.machine, {"other": stage.target}, Change())])
    assert stage.doomed(stage.target) == ("copy1", "other")


def test_what_is_being_moved_can_be_neither_released_replaced_nor_deleted():
    stage = MovingStage.moving()
    view = stage.cluster.machine
    stage.hold("n1", HeldVolume(id="other", namespace="default", name=NAME))
    for order in (
        lambda: release(view, *PLACE, 1),
        lambda: delete(view, *PLACE, 1),
        lambda: adopt(view, *PLACE, 1, volume_id="other"),
    ):
        with pytest.raises(Conflict) as refused:
            order()
        assert "--cancel" in refused.value.hint
    assert next(one.state for one in list_volumes(view)) == "MOVING"


def test_a_rollout_is_not_rolled_back_for_the_time_that_a_volume_moves():
    stage = MovingStage.moving()
    cancel(stage)
    stage.go_on()
    stage.cluster.update_workload(rollout=replace(stage.record.spec.rollout, progress_deadline_s=60.0))
    stage.change("v2")
    stage.plan()
    stage.order(2)
    for _ in range(20):
        stage.go_on()
        stage.pass_s(30)
    assert find_rollback_in_s(stage.cluster.machine, stage.record, stage.now_ms) is None
    stage.go_on()
    stage.copy()
    stage.carry_out()
    stage.pass_s(40)
    stage.go_on()
    assert stage.versions() == {"v2": 1}
    assert stage.notes.phase is RolloutPhase.COMPLETED
    assert not stage.record.rollback_of
