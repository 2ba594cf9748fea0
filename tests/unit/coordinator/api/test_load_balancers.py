"""How a coordinator validates and reports load balancer settings, sticky routes and the route for any host."""

import pytest

from cloudless.coordinator.api.network.ingress import IngressHandlers
from cloudless.core import keys
from cloudless.core.model import NodeSpec
from cloudless.core.network.certificates.certificate_catalog import INTERNAL
from cloudless.core.network.certificates.tls_hosts import map_tls_hosts
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import network_pb2 as pb
from tests.harness.builders import build_map
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.claims_fixtures import apply, write
from tests.unit.coordinator.api.network_fixtures import WORKING, add_node, setter
from tests.unit.coordinator.api.privileges_fixtures import BOUND, CONTEXT, be, serving
from tests.unit.coordinator.api.scheduler_fixtures import build_access

ANY = {"host": "*", "allowHttp": True}


@pytest.mark.parametrize("field", ["trusted_proxies", "proxy_protocol_from"])
@virtually
async def test_a_load_balancer_setting_reaches_the_service_map_and_opens_no_private_port(field):
    async with serving("0.15") as made:
        change = setter(made)
        with pytest.raises(InvalidSpec, match=f"{field}: must be addresses or ranges"):
            await change(**{field: ["lb.example.com"]})
        await change(options={"request_id": "set"}, **{field: ["10.1.0.0/24", "fd00::1"]})
        services = build_map(made.cluster.replica.machine)
        assert (getattr(services, field), services.trusted) == (("10.1.0.0/24", "fd00::1"), ())
        await change(options={"request_id": "clear"}, **{f"clear_{field}": True})
        assert getattr(build_map(made.cluster.replica.machine), field) == ()


@virtually
async def test_the_service_map_marks_drained_nodes_but_not_cordoned_nodes():
    async with serving("0.15") as made:
        for number, spec in enumerate((NodeSpec(cordoned=True), NodeSpec(draining=True)), 1):
            await made.cluster.put(keys.node_spec(f"n{number}"), spec)
            await add_node(made, number, WORKING)
        assert [node.draining for node in build_map(made.cluster.replica.machine).nodes] == [False, True]


@virtually
async def test_any_host_belongs_to_one_namespace_and_does_not_reserve_named_hosts():
    async with serving("0.15") as made:
        await apply(made.workloads, write("before", "blog", ingress=["localhost", "*.blog.test"]))
        await apply(made.workloads, write("web", "private", ingress=[ANY]))
        await apply(made.workloads, write("api", "private", ingress=[ANY | {"path": "/api"}]))
        await apply(made.workloads, write("after", "blog", ingress=["a.test"]))
        with pytest.raises(Conflict, match="is routed to workload private/web"):
            await apply(made.workloads, write("second", "private", ingress=[ANY]))
        be(BOUND)
        with pytest.raises(Conflict, match="only one namespace can have routes for any host") as conflict:
            await apply(made.workloads, write("web", BOUND.namespaces[0], ingress=[ANY | {"path": "/other"}]))
        assert "private" not in conflict.value.message


@virtually
async def test_no_certificate_is_ordered_for_any_host_even_from_a_private_acme_server():
    async with serving("0.15") as made:
        await setter(made)(options={"request_id": "acme"}, acme_directory="https://ca.test/directory")
        await apply(made.workloads, write("web", ingress=["*"]))
        tls_hosts = map_tls_hosts(made.cluster.replica.machine)
        assert {host: tls_host.issuer for host, tls_host in tls_hosts.items()} == {"*": INTERNAL}


@virtually
async def test_only_hosts_without_a_route_are_explained_by_the_route_for_any_host():
    async with serving("0.15") as made:
        calls = IngressHandlers(build_access(made.cluster), try_port=None, collect_routes=None)
        await add_node(made, 1, WORKING)
        await apply(made.workloads, write("named", "private", ingress=["a.test"]))
        await apply(made.workloads, write("web", BOUND.namespaces[0], ingress=[ANY]))
        be(BOUND)
        for url in ("*", "b.test/x", "http://10.0.0.1/", "[fd00::1]"):
            (route,) = (await calls.ExplainRoute(pb.ExplainRouteRequest(url=url), CONTEXT)).routes
            assert (route.host, route.url) == ("*", "http://10.0.0.1")
        with pytest.raises(NotFound):
            await calls.ExplainRoute(pb.ExplainRouteRequest(url="a.test"), CONTEXT)
