"""The selection of the node that stores a volume's backups."""

import pytest

from cloudless.core.backups.volumes.storage_nodes import OFFLINE_GRACE_MS, StorageNode, select_storage_node
from cloudless.core.model.node_condition import DISK_PRESSURE, NodeCondition
from tests.harness.builders import TestCluster

NEAR, FAR = StorageNode("near", "disk"), StorageNode("far", "disk")


@pytest.fixture
def cluster():
    cluster = TestCluster()
    for node_id, zone in (("source", "a"), ("near", "a"), ("far", "b")):
        cluster.add_node(node_id, zone=zone, agent_id="disk")
    return cluster


def select(cluster, current=None, now_ms=0):
    return select_storage_node(cluster.machine, "source", current, now_ms)


def test_another_zone_is_preferred_but_does_not_displace_the_current_node(cluster):
    assert (select(cluster), select(cluster, NEAR)) == (FAR, NEAR)


@pytest.mark.parametrize(
    "fault",
    [{"reachable": False}, {"conditions": (NodeCondition(kind=DISK_PRESSURE, message="full"),)}],
)
def test_an_offline_or_full_node_is_avoided(cluster, fault):
    cluster.add_node("far", zone="b", agent_id="disk", **fault)
    assert select(cluster) == NEAR


def test_the_node_of_the_volume_is_never_selected(cluster):
    current = StorageNode("source", "disk")
    assert select(cluster, current) == FAR
    cluster.remove_node("near")
    cluster.remove_node("far")
    assert select(cluster, current) is None


def test_a_new_disk_is_another_storage_node(cluster):
    assert select(cluster, StorageNode("far", "old-disk")) == FAR


def test_an_offline_node_is_replaced_after_the_grace_period(cluster):
    cluster.set_reachable("far", False)
    assert (select(cluster, FAR, OFFLINE_GRACE_MS - 1), select(cluster, FAR, OFFLINE_GRACE_MS)) == (FAR, NEAR)


def test_a_drained_node_is_replaced_only_if_there_is_an_alternative(cluster):
    cluster.set_node_spec("far", draining=True)
    assert select(cluster, FAR) == NEAR
    cluster.remove_node("near")
    assert select(cluster, FAR) == FAR
