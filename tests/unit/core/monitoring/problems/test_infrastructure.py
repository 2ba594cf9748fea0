"""Stuck drains and moves, pushed images without a copy, expiring authorities and network faults."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.core import keys
from cloudless.core.artifacts.pinned_versions import list_pins
from cloudless.core.model import AuthorityPhase, NodeNetwork
from cloudless.core.model.storage.artifact import ArtifactHolder, ArtifactRecord, ArtifactVersion
from cloudless.core.model.storage.volume import VolumeMove
from cloudless.core.monitoring.problems.coordinator_problems import find_authority_problems
from cloudless.core.volumes.volume_lookup import find_volume
from tests.unit.core.monitoring.notifications.planner_fixtures import Destination
from tests.unit.core.monitoring.problems.shop import NOW_MS, Shop

MINUTE_MS = 60_000


@pytest.fixture
def shop():
    return Shop()


def list_kinds(shop, *namespaces):
    return {problem.kind for problem in shop.problems(*namespaces).values()}


def test_a_drain_is_stuck_if_tasks_remain_and_no_deadline_is_pending(shop):
    for node_id in ("h2", "h3"):
        shop.cluster.set_node_spec(node_id, draining=True, drain_since_ms=NOW_MS)
    assert "drain-stuck" not in list_kinds(shop)
    shop.now_ms += 16 * MINUTE_MS
    assert shop.problems()["drain-stuck/h2"].workloads == ("shop/redis",)
    assert "drain-stuck/h3" not in shop.problems()
    assert "drain-stuck" not in list_kinds(shop, "other")
    shop.cluster.set_node_spec("h2", draining=True, drain_since_ms=NOW_MS, drain_until_ms=shop.now_ms + 1)
    assert "drain-stuck" not in list_kinds(shop)


@pytest.mark.parametrize(("copied_gib", "is_stuck"), [(0, True), (5, False)])
def test_a_long_move_is_stuck_only_without_progress(shop, copied_gib, is_stuck):
    move = VolumeMove(order="o", node_id="h3", agent_id="disk-h3", id="v", size_bytes=10 << 30, ordered_at_ms=NOW_MS)
    record = find_volume(shop.view, "shop", "db-data").record
    shop.cluster.put(keys.volume("shop", "db-data"), replace(record, move=replace(move, copied_bytes=copied_gib << 30)))
    shop.now_ms += 60 * MINUTE_MS
    assert ("volume-move-stuck/shop/db-data" in shop.problems()) == is_stuck
    assert "volume-move-stuck" not in list_kinds(shop, "other")
    shop.cut_power("h3")
    shop.now_ms += 120 * MINUTE_MS
    assert shop.problems()["volume-move-stuck/shop/db-data"].causes == ("node-offline/h3",)


def test_a_pushed_image_needs_copies_while_a_workload_uses_it(shop):
    shop.add("web", image_digest="a" * 64)
    (pin,) = list_pins(shop.view.workloads["shop", "web"].record.spec)
    holder = ArtifactHolder(node_id="h3", agent_id="disk-h3")
    version = ArtifactVersion(digest=pin.digest, pushed_at_ms=NOW_MS, holders=(holder,))
    record = ArtifactRecord(namespace="shop", kind=pin.kind, name=pin.name, versions=(version,))
    shop.cluster.put(keys.artifact("shop", "image", pin.name), record)
    assert not list_kinds(shop)
    shop.now_ms += 16 * MINUTE_MS
    assert list_kinds(shop) == {"artifact-not-copied"}

    shop.cut_power("h3")
    (problem,) = (problem for problem in shop.problems().values() if problem.kind.startswith("artifact-"))
    assert (problem.kind, problem.causes) == ("artifact-unavailable", ("node-offline/h3",))
    assert problem.kind not in list_kinds(shop, "other")
    shop.cluster.mark_deleted("web", "shop")
    assert problem.kind not in list_kinds(shop)


@pytest.mark.parametrize(("phase", "days", "count"), [("ISSUING", 31, 0), ("ISSUING", 29, 1), ("RETIRING", 29, 0)])
def test_an_authority_is_reported_a_month_before_it_expires(phase, days, count):
    record = SimpleNamespace(phase=AuthorityPhase[phase], not_after_ms=NOW_MS + days * 86_400_000)
    view = SimpleNamespace(authorities={"ca": SimpleNamespace(record=record)})
    assert len(list(find_authority_problems(view, NOW_MS))) == count


@pytest.mark.parametrize(
    "network",
    [
        NodeNetwork(kernel_fault="nft failed"),
        NodeNetwork(names_fault="port 53 is in use"),
        NodeNetwork(proxy_fault="port 443 is in use"),
        NodeNetwork(port_faults={"5432/tcp": "in use"}),
        NodeNetwork(https_port=443, firewall_cures=("ufw allow 443/tcp",)),
    ],
)
def test_a_network_fault_is_notified_within_two_minutes(shop, network):
    shop.update_node("h2", network=network)
    (title,) = Destination().run(120, *shop.problems().values())
    assert "h2" in title
