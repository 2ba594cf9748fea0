"""The two labels that differ on every node: what they select, and that nodes stay alike for the scheduler."""

from dataclasses import replace

from cloudless.core.model import HOSTNAME_LABEL, NODE_LABEL, NodeInfo, NodeOperator, NodeSpec, NodeTerm
from cloudless.core.scheduling import FreeCapacity
from cloudless.core.state.cluster_view import Node
from tests.unit.core.scheduling.placement_terms_fixtures import build_request, cluster_of, nodes_for


def having(operator, *values, key=NODE_LABEL):
    return build_request(node_affinity=(NodeTerm(key=key, operator=operator, values=values),))


def test_they_select_nodes_that_have_stored_neither():
    cluster = cluster_of("a", "a", "a")
    requests = (
        build_request(node_selector={NODE_LABEL: "n2"}),
        having(NodeOperator.IN, "n3", key=HOSTNAME_LABEL),
        having(NodeOperator.NOT_IN, "n2", "n3"),
    )
    assert nodes_for(cluster, *requests) == ["n2", "n3", "n1"]
    assert nodes_for(cluster, having(NodeOperator.EXISTS))[0] in cluster.machine.nodes
    for nowhere in (having(NodeOperator.DOES_NOT_EXIST), build_request(node_selector={NODE_LABEL: ""})):
        assert nodes_for(cluster, nowhere)[0] not in cluster.machine.nodes


def test_only_a_node_that_is_named_gets_a_class_of_its_own():
    capacity = FreeCapacity(cluster_of(*"a" * 50).machine)
    assert len(capacity.groups_by_class) == 1
    capacity.index_labels([build_request(node_selector={NODE_LABEL: "n2"})])
    assert len(capacity.groups_by_class) == 2
    capacity.index_labels([having(NodeOperator.NOT_IN, "n2", "n3", key=HOSTNAME_LABEL)])
    assert len(capacity.groups_by_class) == 3


def test_a_user_can_override_the_host_name_but_an_agent_cannot_override_the_id():
    node = Node("n1", info=NodeInfo(id="n1", name="box", labels={NODE_LABEL: "n2"}))
    assert node.labels == {NODE_LABEL: "n1", HOSTNAME_LABEL: "box"}
    assert replace(node, spec=NodeSpec(labels={HOSTNAME_LABEL: "Box"})).labels[HOSTNAME_LABEL] == "Box"
