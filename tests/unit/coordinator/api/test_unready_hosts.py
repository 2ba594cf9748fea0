"""A workload's exposure lists its hosts until every working proxy has loaded their routes and certificates."""

from dataclasses import replace

import pytest

from cloudless.coordinator.agents.admission import AgentAdmission
from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, NodeNetwork
from cloudless.core.network.certificates.status import CertificateState, CertificateStatus
from cloudless.core.network.certificates.tls_hosts import CertificateSource
from cloudless.core.network.external_access.host_readiness import map_unready_hosts
from cloudless.core.network.external_access.node_network_status import NetworkNode
from cloudless.core.network.map.service_map_entry_builder import derive_service
from cloudless.core.network.proxy.route_digests import REPORT_LENGTH_MAX, digest_plan
from cloudless.core.network.proxy.served_routes import plan_proxy
from cloudless.core.network.service_map import MappedNode, ProxyCertificate, ProxySecrets, ServiceMap
from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest
from tests.harness.builders import build_node
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.claims_fixtures import apply, write
from tests.unit.coordinator.api.network_fixtures import WORKING, add_node
from tests.unit.coordinator.api.privileges_fixtures import CONTEXT, serving
from tests.unit.coordinator.leading import CLOCK, leading

FIRST = {"host": "a.test", "tls": "none"}
SECOND = {"host": "b.test", "tls": "none"}


def load(made, *certified_hosts):
    """Return the report of a proxy that has loaded the current routes."""
    service = derive_service(made.cluster.replica.machine, "shop", "web").service
    services = ServiceMap(nodes=(MappedNode(id="n1", host="10.0.0.1", proxy=True),), services=(service,))
    secrets = ProxySecrets(certificates=(ProxyCertificate(hosts=certified_hosts, chain="", key=""),))
    return replace(WORKING, loaded_digests=digest_plan(plan_proxy(services, secrets, "n1")))


async def read_unready(made):
    request = GetWorkloadRequest(namespace="shop", name="web", with_exposure=True)
    return dict((await made.workloads.GetWorkload(request, CONTEXT)).exposure.unready_hosts)


@pytest.mark.parametrize(
    ("routes", "host"), [([FIRST, SECOND], "b.test"), ([FIRST | {"allowFrom": ["10.0.0.0/8"]}], "a.test")]
)
@virtually
async def test_a_changed_route_is_loading_until_the_last_proxy_reports_it(routes, host):
    async with serving("0.15") as made:
        await apply(made.workloads, write("web", "shop", ingress=[FIRST]))
        for number in (1, 2):
            await add_node(made, number, load(made))
        assert await read_unready(made) == {}
        await apply(made.workloads, write("web", "shop", ingress=routes))
        for number in (1, 2):
            assert await read_unready(made) == {host: "loading"}
            await add_node(made, number, load(made))
        assert await read_unready(made) == {}


@pytest.mark.parametrize(
    ("network", "expected"),
    [
        (WORKING, {}),
        (replace(WORKING, loaded_digests=""), {"a.test": "loading"}),
        (replace(WORKING, loaded_digests="", proxy_fault="another route was rejected"), {"a.test": "loading"}),
        (NodeNetwork(), {"a.test": "loading"}),
        (NodeNetwork(proxy_fault="no Caddy"), {"a.test": "no-proxy"}),
    ],
)
@virtually
async def test_only_a_proxy_that_will_report_the_route_is_awaited(network, expected):
    async with serving("0.15") as made:
        await add_node(made, 1, network)
        await apply(made.workloads, write("web", "shop", ingress=[FIRST]))
        assert await read_unready(made) == expected


@pytest.mark.parametrize(
    ("source", "fields", "loaded", "expected"),
    [
        ("INTERNAL", {"state": CertificateState.PENDING}, (), "loading"),
        ("ACME", {"state": CertificateState.PENDING}, (), "ordering"),
        ("ACME", {"state": CertificateState.PENDING, "problem": "no proxy is listening"}, (), "no-certificate"),
        ("ACME", {"state": CertificateState.FAILING}, (), "no-certificate"),
        ("OWN", {"state": CertificateState.MISSING}, (), "no-certificate"),
        ("ACME", {"usable": True}, (), "loading"),
        ("ACME", {"usable": True, "state": CertificateState.FAILING}, ("a.test",), None),
    ],
)
@virtually
async def test_a_host_with_tls_needs_a_certificate_that_the_proxy_has_loaded(source, fields, loaded, expected):
    async with serving("0.15") as made:
        await apply(made.workloads, write("web", "shop", ingress=["a.test"]))
        record = made.cluster.replica.machine.workloads["shop", "web"].record
        node = NetworkNode("n1", "10.0.0.1", reachable=True, proxy=True, network=load(made, *loaded))
        status = CertificateStatus(host="a.test", namespace="shop", source=CertificateSource(source), **fields)
        assert map_unready_hosts(record, [node], {"a.test": status}).get("a.test") == expected


@pytest.mark.parametrize(
    ("level", "length", "is_stored"), [("0.15", 8, True), ("0.14", 8, False), ("0.15", REPORT_LENGTH_MAX + 1, False)]
)
@virtually
async def test_a_report_is_stored_whole_or_not_at_all(level, length, is_stored):
    async with leading() as cluster:
        await cluster.put(keys.CLUSTER, ClusterRecord(id="ours", feature_level=level))
        await cluster.replica.linearize(timeout_s=1)
        limits = {"max_concurrent": 1, "min_period_s": 1.0, "require_capacity": lambda: None}
        admission = AgentAdmission(cluster.replica, cluster.committer, HeartbeatTable(CLOCK), CLOCK, **limits)
        network = replace(WORKING, loaded_digests="a" * length)
        await admission.enroll(build_node("n1", network=network))
        assert cluster.replica.machine.nodes["n1"].info.network == (network if is_stored else WORKING)
