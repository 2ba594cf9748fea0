"""`compose up` on a machine that is not a node chooses the node for a new project's host paths, and remembers it."""

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.convert.placement import NODE_LABEL
from cloudless.rpc.v1 import node_pb2
from tests.unit.cli.compose.projects import write

WEB = {"image": "x", "restart": "always", "volumes": ["/srv/assets:/assets"]}


def build_node(name, memory_mb, phase="READY", executors=("docker",), **spec):
    info = {"boot_id": name, "executors": executors, "capacity": {"memory_mb": memory_mb}}
    return node_pb2.Node(id=name, phase=phase, info=info, spec=spec)


def set_nodes(coordinator, *nodes):
    coordinator.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse(nodes=nodes))


def find_pin(cluster, service):
    return cluster.workloads["shop", service]["spec"]["placement"].get("nodeSelector", {}).get(NODE_LABEL)


@pytest.fixture(autouse=True)
def project(cluster, coordinator):
    set_nodes(coordinator, build_node("n1", 1_000), build_node("n2", 2_000))
    write({"web": WEB, "cache": {"image": "x"}})


def test_a_new_project_gets_the_largest_node_that_can_run_it(compose, cluster, coordinator):
    unusable = (
        build_node("offline", 9_000, phase="OFFLINE"),
        build_node("without-docker", 9_000, executors=("process",)),
        build_node("tainted", 9_000, taints=[{"key": "gpu", "effect": "TAINT_EFFECT_NO_SCHEDULE"}]),
    )
    set_nodes(coordinator, build_node("n1", 1_000), build_node("n2", 2_000), *unusable)
    assert "/srv/assets is not uploaded and must exist on node n2" in compose("up", "-d").stderr
    assert (find_pin(cluster, "web"), find_pin(cluster, "cache")) == ("n2", None)


def test_the_project_returns_to_its_node_after_down(compose, cluster, coordinator):
    compose("up", "-d")
    compose("down")
    set_nodes(coordinator, build_node("n2", 2_000), build_node("n3", 9_000))
    compose("up", "-d")
    assert find_pin(cluster, "web") == "n2"


def test_no_other_node_is_chosen_if_the_node_was_removed(compose, coordinator):
    compose("up", "-d")
    compose("down")
    set_nodes(coordinator, build_node("n1", 1_000), build_node("n3", 9_000))
    assert "must run on the node that has this path" in compose("up", "-d", code=2).stderr


def test_no_node_is_chosen_for_a_project_that_may_have_data_on_any_node(compose):
    write({"web": WEB | {"deploy": {"placement": {"constraints": ["node.id == n1"]}}}})
    compose("up", "-d")
    compose("down")
    write({"web": WEB})
    assert "must run on the node that has this path" in compose("up", "-d", code=2).stderr
