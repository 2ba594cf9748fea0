"""The notifications during the planned reboot of a host."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.core import keys
from cloudless.core.model import SilenceList, VolumeMove
from cloudless.core.model.node import REBOOT_LABEL
from cloudless.core.monitoring.problem_groups.host_maintenance import build_host_maintenance_silence
from cloudless.core.volumes.volume_lookup import find_volume
from tests.unit.core.monitoring.notifications.planner_fixtures import FAILING, LAG, Destination, problem
from tests.unit.core.monitoring.problem_groups.groups_fixtures import arrange, list_unsilenced
from tests.unit.core.monitoring.problems.shop import NOW_MS, Shop

UNTIL_MS = NOW_MS + 900_000


def start_reboot(host):
    shop, silence = Shop(), replace(build_host_maintenance_silence(host), until_ms=UNTIL_MS)
    shop.cluster.put(keys.SILENCES, SilenceList(silences=(silence,)))
    shop.cluster.set_node_spec(host, cordoned=True, labels={REBOOT_LABEL: "was-schedulable"})
    return shop


def notify(shop, *others):
    return Destination().run(70, *arrange(shop, *shop.problems().values(), *others))


def test_an_offline_host_is_sent_only_after_the_silence():
    shop = start_reboot("h3")
    shop.cut_power("h3")
    assert notify(shop, replace(LAG, causes=("node-offline/h3",))) == []
    shop.now_ms = UNTIL_MS
    assert notify(shop) == ["Error: node h3 is offline"]


def test_an_interrupted_command_is_sent_after_the_silence():
    shop = start_reboot("h3")
    assert notify(shop) == []
    shop.now_ms = UNTIL_MS
    assert "reboot of node h3 has not finished" in notify(shop)[0]


@pytest.mark.parametrize(
    "unexpected",
    [replace(FAILING, causes=("node-offline/h3",)), problem("node-offline", "h2"), problem("disk-pressure", "h3")],
)
def test_outages_and_unrelated_problems_are_sent_without_further_delay(unexpected):
    shop = start_reboot("h3")
    shop.cut_power("h3")
    assert len(notify(shop, unexpected)) == 1


@pytest.mark.parametrize(("host", "unsilenced"), [("h1", []), ("h2", []), ("h3", [LAG.id])])
def test_only_the_replication_of_the_host_is_silenced(monkeypatch, host, unsilenced):
    status = SimpleNamespace(subject=LAG.subject, node_id="h2", group=SimpleNamespace(node_id="h1"))
    monkeypatch.setattr(
        "cloudless.core.monitoring.problem_groups.host_maintenance.list_standby_statuses", lambda *_: [status]
    )
    assert list_unsilenced(start_reboot(host), LAG) == unsilenced


def test_a_serving_task_is_not_unplaced_while_its_volume_moves():
    shop = Shop()
    shop.cluster.set_node_spec("h1", cordoned=True, draining=True)
    assert "workload-unplaced/shop/db" in shop.problems()
    move = VolumeMove(order="o", node_id="h3", agent_id="disk-h3", id="v", ordered_at_ms=NOW_MS, incremental=True)
    record = find_volume(shop.view, "shop", "db-data").record
    shop.cluster.put(keys.volume("shop", "db-data"), replace(record, move=move))
    assert not shop.problems()
