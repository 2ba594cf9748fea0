"""A node whose agent is too old gets no work that it could do incorrectly."""

import pytest

from cloudless.core.backups.restores.destination import choose_destination
from cloudless.core.backups.volumes.storage_nodes import select_storage_node
from cloudless.core.model import (
    ForwardAuth,
    HeldVolume,
    NodeNetwork,
    RestoreSource,
    Route,
    ServiceSpec,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.model.node_condition import AGENT_TOO_OLD, NodeCondition
from cloudless.core.network.map.service_map_entry_builder import derive_service
from cloudless.core.network.private_routes import unlock
from cloudless.core.network.public_dns.node_addresses import list_healthy
from cloudless.core.volumes.imports import list_candidates
from cloudless.core.volumes.trash import explain_permanent_deletion
from cloudless.errors import Conflict
from tests.harness.builders import TestCluster

TOO_OLD = (NodeCondition(kind=AGENT_TOO_OLD, message="too old"),)


@pytest.fixture
def cluster():
    cluster, network = TestCluster(), NodeNetwork(http_port=80, https_port=443)
    cluster.add_node("old", conditions=TOO_OLD, network=network)
    cluster.add_node("new", network=network)
    return cluster


@pytest.mark.parametrize("limit", [{"allow_from": ("10.0.0.0/8",)}, {"forward_auth": ForwardAuth(url="http://auth")}])
def test_only_a_private_route_has_the_header_that_an_old_agent_rejects(cluster, limit):
    public, private = Route(hosts=("a.test",), port="http"), Route(hosts=("b.test",), port="http", **limit)
    spec = WorkloadSpec(image="app", service=ServiceSpec(routes=(public, private)))
    cluster.add_workload(WorkloadRecord(namespace="shop", name="web", uid="u1", spec=spec))
    first, second = derive_service(cluster.machine, "shop", "web").service.routes
    assert (second.request_headers, second.basic_auth) == ({"(private route)": ""}, "(private route)")
    assert (first, unlock(second)) == (public, private)


def test_the_node_is_in_public_dns_only_without_an_alternative(cluster):
    assert [node.id for node in list_healthy(cluster.machine)] == ["new"]
    cluster.set_reachable("new", False)
    assert [node.id for node in list_healthy(cluster.machine)] == ["old"]


def test_the_node_is_not_selected_to_store_backups(cluster):
    assert select_storage_node(cluster.machine, "new", None, 0) is None
    assert select_storage_node(cluster.machine, "old", None, 0).node_id == "new"


def test_the_node_receives_no_volume(cluster):
    source = RestoreSource(repository_id="r1", snapshot_id="s1", volume="data")
    with pytest.raises(Conflict, match="node old needs an upgrade of its agent"):
        choose_destination(cluster.machine, "shop", {"data": source}, {}, "old")
    with pytest.raises(Conflict, match="node old needs an upgrade of its agent"):
        list_candidates(cluster.machine, HeldVolume(id="v1", namespace="shop", name="data"), "old")


def test_a_deletion_is_not_promised_to_be_undoable(cluster):
    assert "may not keep deleted data" in explain_permanent_deletion(cluster.machine, "old")
    assert explain_permanent_deletion(cluster.machine, "new") == ""
