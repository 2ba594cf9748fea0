"""NetworkService, and what apply and plan say of how a workload is reached."""

from dataclasses import replace

import pytest

from cloudless.coordinator.api.network.ingress import IngressHandlers
from cloudless.coordinator.api.nodes import NodeHandlers
from cloudless.core import keys
from cloudless.core.model import NodeNetwork, TaskDesired, TaskObserved, TaskSpec, TaskState
from cloudless.core.network.certificates.status import CertificateState, CertificateStatus
from cloudless.core.network.certificates.tls_hosts import CertificateSource
from cloudless.core.network.external_access.node_network_status import NetworkNode
from cloudless.core.network.external_access.route_checks import PortTrial, Verdict, check_certificate, check_firewalls
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import network_pb2 as pb
from cloudless.rpc.v1 import node_pb2
from cloudless.rpc.v1.workload_pb2 import ExplainWorkloadRequest, PlanWorkloadRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.claims_fixtures import apply, write
from tests.unit.coordinator.api.network_fixtures import WORKING, add_node, setter
from tests.unit.coordinator.api.privileges_fixtures import BOUND, CONTEXT, be, serving
from tests.unit.coordinator.api.scheduler_fixtures import build_access

PLAIN = NodeNetwork(plain=True, kernel_fault="it is not root", http_port=8880, https_port=8443)
EXPOSED = write("web", port={"port": 80, "publish": 8000}, ingress=["app.localhost"])


async def add_ready_task(made, task_id, node_id):
    record = made.cluster.replica.machine.workloads["default", "web"].record
    desired = TaskDesired(
        id=task_id, namespace="default", workload="web", workload_uid=record.uid, task_generation=1, slot=0,
        node_id=node_id, spec=TaskSpec(command=("run",), ports=record.spec.ports),
    )  # fmt: skip
    seen = TaskObserved(
        task_id=task_id, node_id=node_id, sequence=1, state=TaskState.RUNNING, host="10.0.0.1", ports={"http": 20001}
    )
    await made.cluster.put(keys.task_desired(task_id), desired)
    await made.cluster.put(keys.task_observed(task_id), seen)
    await made.cluster.replica.linearize(timeout_s=1)


async def store_workload_with_open_ports(made):
    await apply(made.workloads, write("web"))
    record = made.cluster.replica.machine.workloads["default", "web"].record
    await made.cluster.put(keys.workload("default", "web"), replace(record, defaults_level="0.2"))
    await made.cluster.replica.linearize(timeout_s=1)


@virtually
async def test_settings_change_one_by_one_and_new_addresses_have_to_be_confirmed():
    async with serving("0.14") as made:
        change = setter(made)
        first = {"trusted_ranges": ["10.1.0.0/24", "fd00::1"], "acme_email": "a@example.com"}
        await change(options={"request_id": "first"}, **first)
        await change(clear_trusted_ranges=True)
        settings = (await change(options={"request_id": "first"}, **first)).settings
        assert (list(settings.trusted_ranges), settings.acme_email) == ([], "a@example.com")
        await apply(made.workloads, EXPOSED)
        with pytest.raises(Conflict, match="new address"):
            await change(service_range="10.9.0.0/16")
        assert (await change(service_range="10.9.0.0/16", readdress=True)).settings.service_range == "10.9.0.0/16"


@pytest.mark.parametrize(
    ("field", "value", "said"),
    [
        ("service_range", "fd00::/64", "IPv4 range"),
        ("service_range", "10.9.0.1/16", "written as 10.9.0.0/16"),
        ("service_range", "10.9.0.0/30", "between /12 and /24"),
        ("service_range", "192.0.2.0/24", "must be within a private IP range"),
        ("service_range", "172.16.0.0/12", "Docker"),
        ("service_range", "10.0.0.0/16", "node n1"),
        ("trusted_ranges", ["lan"], "addresses or ranges"),
        ("trusted_ranges", ["fe80::1%eth0"], "is not in canonical form"),
        ("proxy_labels", {"a b": "c"}, "must be a string of 1 to 253"),
        ("acme_directory", "http://ca.test/directory", "https URL"),
        ("acme_email", "nobody", "a single email address"),
        ("acme_roots", "größe", "PEM"),
        ("acme_roots", "a PRIVATE KEY", "private key"),
    ],
)
@virtually
async def test_a_bad_setting_is_refused_by_name(field, value, said):
    async with serving("0.14") as made:
        await add_node(made, 1, WORKING)
        with pytest.raises(InvalidSpec, match=f"{field}: .*{said}"):
            await setter(made)(**{field: value})


@pytest.mark.parametrize("dry_run", [False, True])
@virtually
async def test_apply_reports_name_published_address_and_url(dry_run):
    async with serving("0.14") as made:
        await add_node(made, 1, WORKING)
        exposure = (await apply(made.workloads, EXPOSED, dry_run=dry_run)).exposure
        assert [one.address for one in exposure.entries] == ["web:80", "10.0.0.1:8000", "https://app.localhost"]
        assert not exposure.faults


@virtually
async def test_apply_names_the_rule_for_its_own_blocked_port():
    async with serving("0.14") as made:
        for number in (1, 2):
            await add_node(made, number, NodeNetwork(firewall_cures=("ufw allow 5432/tcp", "ufw allow 8000/tcp")))
        assert (await apply(made.workloads, write("web", port={"publish": 8000}))).exposure.faults == [
            "the firewall of n1, n2 blocks port 8000/tcp of service default/web. If no external client needs port "
            "8000/tcp, stop publishing it. To admit one client, run `ufw allow proto tcp from CLIENT_ADDRESS to any "
            "port 8000` as root on n1, n2. `ufw allow 8000/tcp` would open default/web to everyone, including the "
            "internet."
        ]


@virtually
async def test_apply_reports_missing_prerequisites_only_for_requested_features():
    async with serving("0.14") as made:
        await add_node(made, 1, PLAIN)
        exposure = (await apply(made.workloads, EXPOSED)).exposure
        assert [one.address for one in exposure.entries] == ["https://app.localhost:8443"]
        for said in ("no port is published on n1: it is not root", "8880/8443 on n1"):
            assert said in "\n".join(exposure.faults)
        assert not (await apply(made.workloads, write("quiet", port={"hostPort": 7000}))).exposure.ListFields()
        assert (
            "port http has no port number, so clients cannot reach it through the workload's DNS name"
            in (await apply(made.workloads, write("db", aliases=["pg"]))).exposure.faults[-1]
        )


@virtually
async def test_a_stored_workloads_open_port_that_gets_published_or_routed_causes_no_warning():
    for manifest in (write("web", port={"publish": 8000}), write("web", ingress=["app.localhost"])):
        async with serving("0.14") as made:
            await store_workload_with_open_ports(made)
            assert "unreachable" not in str((await apply(made.workloads, manifest)).warnings)


@virtually
async def test_plan_and_apply_say_that_the_open_ports_of_a_stored_workload_close():
    async with serving("0.14") as made:
        await store_workload_with_open_ports(made)
        (planned,) = (await made.workloads.PlanWorkload(PlanWorkloadRequest(manifest=write("web")), CONTEXT)).workloads
        changes = {field.path: (field.before, field.after) for field in planned.fields}
        assert changes["ports (open to)"] == ("anybody", "the cluster")
        assert "ports from outside the cluster: http" in (await apply(made.workloads, write("web"))).warnings[0]


@virtually
async def test_a_renamed_port_is_warned_of_only_where_old_tasks_cannot_serve_it():
    async with serving("0.14") as made:
        await apply(made.workloads, EXPOSED)
        assert not (await apply(made.workloads, write("web", port={"name": "www", "publish": 8000}))).warnings
        two = write("web", ports=[{"name": "a", "publish": 8000}, {"name": "b"}])
        (warning,) = (await apply(made.workloads, two)).warnings
        assert "traffic to port a" in warning
        assert "running tasks do not declare the port" in warning


@virtually
async def test_the_faults_of_a_workload_and_a_route_name_other_namespaces_only_to_unrestricted_users():
    async with serving("0.14") as made:
        faults = {"proxy_fault": "rejected payroll.test", "names_fault": "task payroll-a1"}
        await add_node(made, 1, NodeNetwork(http_port=80, port_faults={"8000/tcp": "task payroll-b2"}, **faults))
        namespace = BOUND.namespaces[0]
        manifest = write("web", namespace, port={"port": 80, "publish": 8000}, ingress=["app.localhost"])
        await apply(made.workloads, manifest)
        ingress = IngressHandlers(build_access(made.cluster), try_port=None, collect_routes=None)

        async def count_names():
            request = ExplainWorkloadRequest(namespace=namespace, name="web")
            exposure = (await made.workloads.ExplainWorkload(request, CONTEXT)).exposure
            route = await ingress.ExplainRoute(pb.ExplainRouteRequest(url="app.localhost"), CONTEXT)
            assert "8000/tcp is not published on n1" in str(exposure)
            return str(exposure).count("payroll"), str(route).count("payroll")

        assert await count_names() == (3, 1)
        be(BOUND)
        assert await count_names() == (0, 0)


@virtually
async def test_a_url_is_explained_by_the_route_that_it_takes():
    async with serving("0.14") as made:
        calls = IngressHandlers(build_access(made.cluster), try_port=None, collect_routes=None)

        async def explain(url):
            return await calls.ExplainRoute(pb.ExplainRouteRequest(url=url), CONTEXT)

        await add_node(made, 1, NodeNetwork(proxy_fault="port 80 is in use"))
        routes = [{"host": "*.shop.test", "paths": ["/a", "/a/b"], "tls": "own"}]
        await apply(made.workloads, write("web", "shop", ingress=routes))
        answer = await explain("https://X.shop.test:8443/a/b/c?d")
        assert [(one.path, one.state) for one in answer.routes] == [("/a/b", "NO_PROXY")]
        proxy, certificate, route = (one.text for one in answer.checks if one.verdict == "problem")
        assert "port 80 is in use" in proxy
        assert "MISSING" in certificate
        assert "no task is ready" in route
        assert len((await explain("x.shop.test")).routes) == 2
        assert not (await calls.ListRoutes(pb.ListRoutesRequest(namespace="default"), CONTEXT)).routes
        for url, error in (("x.shop.test/ab", NotFound), ("x.y.shop.test", NotFound), ("a b", InvalidSpec)):
            with pytest.raises(error):
                await explain(url)
        be(BOUND)
        with pytest.raises(NotFound) as hidden:
            await explain("x.shop.test")
        assert "shop" not in hidden.value.hint


@pytest.mark.parametrize(
    ("second", "verdicts"),
    [
        (PortTrial("t2", "nothing listens", "listen"), ["problem"]),
        (PortTrial("t2"), ["warning", "ok"]),
        (PortTrial("t2", "its agent did not respond", made=False), ["warning", "warning"]),
    ],
)
@virtually
async def test_ready_tasks_are_probed_and_the_firewalls_of_their_nodes_are_reported(second, verdicts):
    async def try_port(view, endpoint):
        return second if endpoint.task_id == "t2" else PortTrial("t1", "nothing listens", "listen")

    async with serving("0.14") as made:
        await setter(made)(options={"request_id": "no-proxies"}, proxy_labels={"edge": "true"})
        await apply(made.workloads, write("web", ingress=[{"host": "app.test", "paths": ["/a", "/b"], "tls": "none"}]))
        for number in (1, 2, 3):
            await add_node(made, number, NodeNetwork(firewall_cures=(f"ufw allow from 10.0.0.{number}",)))
        for number in (1, 2):
            await add_ready_task(made, f"t{number}", f"n{number}")
        calls = IngressHandlers(build_access(made.cluster), try_port, None)
        checks = (await calls.ExplainRoute(pb.ExplainRouteRequest(url="app.test"), CONTEXT)).checks
    tasks = sorted((one for one in checks if one.subject == "task"), key=lambda one: "t1" not in one.text)
    assert [one.verdict for one in tasks] == verdicts
    assert tasks[0].hint == "listen"
    assert [one.text for one in checks if one.subject == "firewall"] == [
        f"a firewall blocks ports that cloudless needs; to open the ports, "
        f"run these commands on n{number}: `ufw allow from 10.0.0.{number}` (only the listed addresses gain access)"
        for number in (1, 2)
    ]


def test_the_firewall_of_a_proxy_node_is_reported_though_it_has_no_task():
    node = NetworkNode("n1", "10.0.0.1", True, True, NodeNetwork(http_port=80, firewall_cures=("ufw allow 80/tcp",)))
    (check,) = check_firewalls([node], frozenset())
    assert check.verdict is Verdict.WARNING
    assert check.text.endswith("on n1: `ufw allow 80/tcp` (everyone can then reach the proxy on 80/tcp)")


def test_a_failing_certificate_is_reported_with_the_error_message_of_the_ca():
    status = CertificateStatus(
        host="a",
        namespace="n",
        source=CertificateSource.ACME,
        state=CertificateState.FAILING,
        problem="CAA forbids it",
        next_try_ms=60_000,
    )
    check = check_certificate(status, 0)
    assert (check.verdict, check.text) == (Verdict.PROBLEM, "FAILING (ACME), next attempt in 1m00s: CAA forbids it")


@virtually
async def test_the_node_api_omits_the_commands_that_would_expose_a_service():
    async with serving("0.14") as made:
        await add_node(made, 1, NodeNetwork(http_port=80, firewall_cures=("ufw allow 80/tcp", "ufw allow 5432/tcp")))
        handlers = NodeHandlers(build_access(made.cluster), lambda _: None)
        (node,) = (await handlers.ListNodes(node_pb2.ListNodesRequest(), CONTEXT)).nodes
        assert node.info.network.firewall_cures == ["ufw allow 80/tcp"]
