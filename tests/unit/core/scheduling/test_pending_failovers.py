"""A task that waits for an automatic failover has its resources reserved on the node of its standby."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import Resources
from cloudless.core.scheduling import FreeCapacity
from tests.unit.core.monitoring.what_if.scenario import with_database


def with_standby():
    scenario = with_database(requests=Resources(memory_mb=3000))
    scenario.protect()
    return scenario


@pytest.mark.parametrize(("used_on_h3_mb", "app_node"), [(500, "h3"), (4000, "")])
def test_other_replacements_do_not_displace_the_database(used_on_h3_mb, app_node):
    scenario = with_standby()
    for name, host, memory_mb in (("app", "h1", 1000), ("second", "h2", 500), ("third", "h3", used_on_h3_mb)):
        scenario.deploy(name, on=[host], requests=Resources(memory_mb=memory_mb))
    assert {task.workload: task.to_node_id for task in scenario.lose("h1").tasks} == {"app": app_node, "db": "h2"}


def test_the_reservation_ends_when_the_primary_returns_or_the_volume_is_restored():
    scenario = with_standby()
    capacity = FreeCapacity(scenario.machine)

    def measure_free_mb(**unreachable_s):
        capacity.refresh(["h1"], unreachable_s)
        return capacity.nodes["h2"].free.memory_mb

    assert [measure_free_mb(), measure_free_mb(h1=0), measure_free_mb(), measure_free_mb(h1=0)] == [4096, 1096] * 2
    scenario.put(keys.volume("default", "data"), replace(scenario.volume, id="restored"))
    assert measure_free_mb(h1=60) == 4096


def test_nothing_is_reserved_for_a_task_that_does_not_fit():
    scenario = with_standby()
    scenario.deploy("web", on=["h2"], requests=Resources(memory_mb=2000))
    assert FreeCapacity(scenario.machine, {"h1": 0}).nodes["h2"].free.memory_mb == 2096
