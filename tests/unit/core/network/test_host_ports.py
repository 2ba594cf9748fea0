"""A `hostPort` cannot be a port that cloudless needs on a node where the workload can run."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.core.model import (
    NODE_LABEL,
    CoordinatorRecord,
    IdentityRecord,
    NetworkRecord,
    NodeInfo,
    NodeNetwork,
    NodeSpec,
    Role,
    WorkloadRecord,
)
from cloudless.core.network.external_access.endpoint_reservations import guard_claims
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import Enrolment, Node
from cloudless.errors import Conflict
from tests.unit.core.manifest import samples


class Cluster:
    """The nodes h1, h2 and h3. Coordinator c1 has the address of h1."""

    def __init__(self):
        self.cluster = SimpleNamespace(feature_level="0.14")
        self.coordinators = {
            "c1": CoordinatorRecord(id="c1", api_address="10.0.0.1:8080", raft_address="10.0.0.1:3000")
        }
        self.nodes = {f"h{n}": Node(f"h{n}", info=NodeInfo(id=f"h{n}", address=f"10.0.0.{n}:8090")) for n in (1, 2, 3)}
        self.workloads, self.aliased, self.identities, self.quarantined = {}, {}, {}, {}
        self.network = NetworkRecord()

    def entries_of(self, record_class):
        return {(): SimpleNamespace(record=self.network)} if record_class is NetworkRecord else {}

    def store(self, record):
        self.workloads[record.namespace, record.name] = SimpleNamespace(record=record)

    def apply(self, *records, may_see=True):
        stored = (self.workloads.get((record.namespace, record.name)) for record in records)
        changes = [(before and before.record, after) for before, after in zip(stored, records, strict=True)]
        guard_claims(self, Change(), changes, lambda namespace: may_see)
        for record in records:
            self.store(record)


def workload(port=0, node="", name="web", protocol="tcp", **fields):
    placement = {"placement": {"nodeSelector": {NODE_LABEL: node}}} if node else {}
    ports = [{"name": "http", "hostPort": port, "protocol": protocol}]
    spec, problems = samples.read({"command": ["run"], "ports": ports, **placement, **fields})
    assert problems == []
    return WorkloadRecord(namespace="team", name=name, uid=name, spec=spec)


SITE = workload(name="site", ingress=["a.example.com"])


@pytest.mark.parametrize(
    ("port", "node", "message"),
    [
        (
            8080,
            "",
            r"the API port of coordinator c1\); the workload can be scheduled on node h1, where this port is reserved",
        ),
        (3000, "h1", "the etcd peer port of coordinator c1"),
        (2379, "h1", "the etcd client port"),
        (8070, "h1", "the enrollment port"),
        (8090, "h3", "the port of the agent on h3"),
        (8080, "h9", "no node matches the workload's placement yet"),
    ],
)
def test_a_port_of_cloudless_is_rejected(port, node, message):
    with pytest.raises(Conflict, match=message):
        Cluster().apply(workload(port, node))


def test_a_container_in_the_host_network_is_checked_too():
    with pytest.raises(Conflict, match="port 8080/tcp is reserved"):
        Cluster().apply(workload(8080, executor="docker", image="web", hostNetwork=True))


@pytest.mark.parametrize("record", [workload(8080, "h2"), workload(8080, protocol="udp"), workload(80), workload(5432)])
def test_a_port_that_is_free_on_the_workloads_nodes_is_accepted(record):
    Cluster().apply(record)


def test_a_change_of_placement_cannot_bring_the_port_to_a_coordinator():
    cluster = Cluster()
    cluster.apply(workload(8080, "h2"))
    with pytest.raises(Conflict, match="node h1"):
        cluster.apply(workload(8080))


def test_the_ports_of_a_stopped_coordinator_stay_reserved_until_it_is_revoked():
    cluster, identity = Cluster(), IdentityRecord(name="h2", role=Role.COORDINATOR)
    cluster.identities["coordinator", "h2"] = Enrolment(identity, 1)
    with pytest.raises(Conflict, match="the API port of coordinator h2"):
        cluster.apply(workload(8080, "h2"))
    cluster.apply(workload(8080, "h3"))
    cluster.identities["coordinator", "h2"] = Enrolment(replace(identity, revoked_at_ms=1), 2)
    cluster.apply(workload(8080, "h2"))


def test_a_coordinator_on_its_own_host_reserves_nothing_unless_that_host_could_be_a_node():
    cluster = Cluster()
    cluster.coordinators["c1"] = CoordinatorRecord(id="c1", api_address="control.example.com:8080")
    with pytest.raises(Conflict, match="this node might share a host with the coordinator"):
        cluster.apply(workload(8080, "h2"))
    cluster.coordinators["c1"] = CoordinatorRecord(id="c1", api_address="10.0.0.9:8080")
    cluster.apply(workload(8080))


def test_an_existing_conflict_blocks_no_update_and_no_further_route():
    cluster = Cluster()
    for record in (workload(8080), workload(80, name="old"), SITE):
        cluster.store(record)
    cluster.apply(workload(8080, env={"A": "1"}))
    cluster.apply(workload(8080, "h1"))
    cluster.apply(workload(8080, "h9"))
    cluster.apply(workload(name="blog", ingress=["b.example.com"]))
    with pytest.raises(Conflict, match="port 3000/tcp is reserved"):
        cluster.apply(workload(3000))


def test_the_first_route_is_rejected_until_the_host_port_is_given_up():
    cluster = Cluster()
    cluster.apply(workload(80))
    with pytest.raises(
        Conflict, match=r"team/site: spec.ingress: ingress routes need port 80/tcp .* host port of workload team/web"
    ):
        cluster.apply(SITE)
    with pytest.raises(Conflict, match="host port of a workload that you do not have permission to view"):
        cluster.apply(SITE, may_see=False)
    cluster.apply(SITE, workload(10080))


def test_only_nodes_whose_proxy_uses_port_80_reserve_it():
    cluster = Cluster()
    cluster.network = NetworkRecord(proxy_labels={"edge": "true"})
    for name, network in (("h1", NodeNetwork()), ("h2", NodeNetwork(plain=True))):
        info = replace(cluster.nodes[name].info, network=network)
        cluster.nodes[name] = Node(name, NodeSpec(labels={"edge": "true"}), info)
    cluster.apply(SITE, workload(80, "h2"), workload(80, "h3", name="other"))
    with pytest.raises(Conflict, match="a port of the proxy on h1"):
        cluster.apply(workload(80, "h1"))
