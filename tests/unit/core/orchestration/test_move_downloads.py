"""A task that stops before it moves keeps running until the next node has its image."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import ContainerSettings, ExecutorKind, HeldVolume, SidecarOf, TaskState
from cloudless.core.monitoring.loss_report import MOVES
from cloudless.core.monitoring.what_if.drain import predict_drain
from cloudless.core.orchestration.volumes.move_requests import plan_volume_move
from cloudless.core.volumes.downloads import list_standby_downloads
from cloudless.core.volumes.moves import plan_moves
from cloudless.core.waits import WaitReason
from tests.unit.core.orchestration.placement_groups_fixtures import STOP_FIRST
from tests.unit.core.orchestration.prefetch_fixtures import ERROR, NEW_IMAGE, RECREATE, Update, build_download_report
from tests.unit.core.orchestration.volumes_fixtures import DATA

NAME = "web.data.0"


class Move(Update):
    def __init__(self, *volumes, **spec):
        super().__init__(*volumes, **spec)
        self.view = self.cluster.machine
        self.source = self.only().desired.node_id
        self.others = sorted(self.view.nodes.keys() - {self.source})
        self.report("pending")

    def report(self, state):
        for node in list(self.view.nodes.values()):
            downloads = build_download_report(self.view, node.id, state)
            self.cluster.put(keys.node_info(node.id), replace(node.info, downloads=downloads))

    def drain(self, **spec):
        self.set_node(self.source, cordoned=True, draining=True, **spec)
        self.go_on()

    def order_move(self):
        self.hold(self.source, HeldVolume(id=self.volume().id, namespace="default", name=NAME))
        self.report("pending")
        change = plan_volume_move(self.view, "default", NAME, self.others[0], "o1", self.now_ms, {}).change
        assert not self.cluster.commit([change])

    def advance_move(self):
        assert not self.cluster.commit(plan_moves(self.view).changes)
        self.go_on()

    def list_downloads(self):
        return [(node_id, item.image) for node_id in self.others for item in list_standby_downloads(self.view, node_id)]


def test_a_volume_without_a_standby_is_copied_only_after_the_download():
    move = Move(DATA)
    move.order_move()
    move.advance_move()
    assert move.list_downloads() == [(move.others[0], "web:1")]
    assert (move.task_ids(), plan_moves(move.view).transfers) == (move.old_ids, ())
    move.report("completed")
    move.advance_move()
    assert not move.active()
    assert len(plan_moves(move.view).transfers) == 1


def test_a_failed_download_ends_the_move_of_a_volume_and_keeps_the_task():
    move = Move(DATA)
    move.order_move()
    move.report("failed")
    move.advance_move()
    assert move.volume().move.fault == f"node {move.others[0]} cannot download image web:1: {ERROR}"
    assert (move.task_ids(), move.list_downloads()) == (move.old_ids, [])


def test_the_volume_of_a_task_that_is_down_moves_without_a_download():
    move = Move(DATA)
    move.order_move()
    move.report("failed")
    move.cluster.report(move.only().id, TaskState.BACKOFF)
    move.advance_move()
    assert len(plan_moves(move.view).transfers) == 1


def test_a_drain_replaces_a_task_on_the_node_that_has_downloaded_the_image():
    move = Move(rollout=RECREATE)
    move.drain()
    ((target, image),) = move.list_downloads()
    assert move.task_ids() == move.old_ids
    assert move.decide().waiting == (
        f"task {move.only().id} keeps running, because node {target} is downloading image {image}",
    )
    (other,) = set(move.others) - {target}
    move.set_node(target, cordoned=True)
    move.go_on()
    move.set_node(target)
    move.go_on()
    assert move.list_downloads() == [(other, image)]
    move.report("completed")
    move.go_on()
    assert (move.only().desired.node_id, move.list_downloads()) == (other, [])


def test_a_failed_download_keeps_the_task_until_the_drain_is_canceled():
    move = Move(rollout=RECREATE)
    move.drain()
    move.report("failed")
    move.go_on()
    (wait,) = move.decide().waiting
    assert wait.reason is WaitReason.DOWNLOAD_FAILED
    assert wait.endswith(ERROR)
    move.set_node(move.source)
    move.go_on()
    assert (move.task_ids(), move.list_downloads()) == (move.old_ids, [])


@pytest.mark.parametrize("cause", ["deadline", "down"])
def test_a_download_delays_neither_a_drain_deadline_nor_a_task_that_is_down(cause):
    move = Move(rollout=RECREATE)
    move.drain()
    if cause == "down":
        move.cluster.report(move.only().id, TaskState.BACKOFF)
        move.plan()
    move.drain(drain_until_ms=move.now_ms if cause == "deadline" else 0)
    assert move.only().desired.node_id in move.others


def test_a_prediction_assumes_that_the_download_succeeds():
    move = Move(rollout=RECREATE)
    assert [task.outcome for task in predict_drain(move.view, move.source, move.now_ms).tasks] == [MOVES]


@pytest.mark.parametrize("rollout", [RECREATE, STOP_FIRST])
@pytest.mark.parametrize("draining", [True, False])
def test_an_outdated_task_that_changes_its_node_waits_for_the_new_image_there(rollout, draining):
    move = Move(rollout=rollout)
    move.begin()
    move.set_node(move.source, cordoned=True, draining=draining)
    move.go_on()
    move.answer(done=True)
    move.go_on()
    (target,) = (node_id for node_id, image in move.list_downloads() if image == NEW_IMAGE)
    assert move.task_ids() == move.old_ids
    move.report("completed")
    move.go_on()
    assert move.images() == {0: (target, NEW_IMAGE)}


def test_the_next_node_downloads_the_images_of_sidecars_too():
    move = Move(rollout=RECREATE)
    sidecar = ContainerSettings(sidecar_of=SidecarOf(workload="web", network=True))
    move.add("vpn", group="", executor=ExecutorKind.DOCKER, image="vpn:1", container=sidecar)
    move.drain()
    assert {image for _, image in move.list_downloads()} == {"vpn:1", "web:1"}
