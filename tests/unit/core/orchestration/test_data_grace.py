"""A Compose service whose image volume contains data waits for its node during a short outage."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import HeldVolume
from cloudless.core.orchestration.volumes.data_grace import DATA_GRACE_S
from tests.unit.core.orchestration.image_volumes_fixtures import NAME, deploy, place_of


def start_outage(*, created_level="0.12", has_data=True, **service):
    stage = deploy("0.12", **service)
    stage.cluster.put(keys.workload("default", "web"), replace(stage.record, created_level=created_level))
    node = stage.only().desired.node_id
    stage.hold(node, HeldVolume(id="first", namespace="default", name=NAME, created_at_ms=1, has_data=has_data))
    stage.go_on()
    stage.silence(node)
    stage.away_s = {node: 60.0}
    stage.go_on()
    return stage, node


def test_the_same_task_continues_with_its_data_after_a_short_outage():
    stage, node = start_outage()
    (task,) = stage.tasks()
    stage.return_of(node)
    stage.go_on()
    assert (stage.only().id, place_of(stage)) == (task.id, (node, "first"))


def test_an_update_during_the_outage_keeps_the_data():
    stage, node = start_outage()
    stage.change("v2")
    stage.go_on()
    stage.return_of(node)
    stage.go_on()
    assert (stage.versions(), place_of(stage)) == ({"v2": 1}, (node, "first"))


def test_the_service_leaves_after_a_long_outage():
    stage, node = start_outage()
    assert any("will be considered lost in 540 s" in line for line in stage.plan().waiting)
    stage.away_s = {node: DATA_GRACE_S}
    stage.go_on()
    assert place_of(stage)[0] != node


def test_releasing_the_volume_ends_the_wait():
    stage, node = start_outage()
    stage.release(NAME)
    stage.go_on()
    assert place_of(stage)[0] != node


@pytest.mark.parametrize("service", [{"has_data": False}, {"created_level": "0.11"}, {"lost_after_s": 1.0}])
def test_other_services_leave_without_the_wait(service):
    stage, node = start_outage(**service)
    assert place_of(stage)[0] != node
