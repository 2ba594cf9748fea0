"""`network` and `ingress`, and the addresses that other commands print."""

import json
import socket
from types import SimpleNamespace

import pytest

from cloudless.client.operations.network import route_probe
from cloudless.client.operations.polling import wait_exposed
from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import network_pb2 as pb
from cloudless.rpc.v1 import workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator
from tests.waiting import DEADLINE_S


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    yield made
    made.stop()


@pytest.fixture
def explain(coordinator, monkeypatch):
    """Explains a route whose proxy has its HTTPS port open and its HTTP port shut; DNS says what the test wants."""
    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as shut:
        shut.bind(("127.0.0.1", 0))
        proxy = pb.ProxyNode(
            node_id="n1", hosts=["127.0.0.1"], http_port=shut.getsockname()[1], https_port=listening.getsockname()[1]
        )

        def explain(addresses, source, *words):
            monkeypatch.setattr(route_probe, "resolve_host", lambda host: addresses if host == "app.test" else [host])
            answer = pb.ExplainRouteResponse(host="app.test", routes=[{"certificate_source": source}], proxies=[proxy])
            coordinator.answer(rpc_catalog.EXPLAIN_ROUTE, answer)
            return run(coordinator, "ingress", "explain", "app.test", *words)

        yield explain


@pytest.mark.parametrize(("source", "verdict", "code"), [("ACME", "problem", 1), ("INTERNAL", "warning", 0)])
def test_a_shut_http_port_is_a_problem_where_the_authority_needs_it(explain, source, verdict, code):
    result = explain(["127.0.0.1"], source, "-o", "json")
    assert [one["verdict"] for one in json.loads(result.stdout)["checks"]] == ["ok", verdict, "ok"]
    assert result.exit_code == code
    assert "open the port in the node's firewall" in json.loads(result.stdout)["checks"][1]["hint"]


@pytest.mark.parametrize(
    ("addresses", "said"),
    [
        ([], "does not resolve to an IP address"),
        (["127.0.0.1", "::1"], "::1; that IP address does not belong to a proxy node"),
    ],
)
def test_dns_that_points_nowhere_or_also_elsewhere_is_a_problem(explain, addresses, said):
    result = explain(addresses, "INTERNAL")
    assert result.exit_code == 1
    assert said in result.stdout
    assert "point the DNS record to a proxy node: 127.0.0.1" in result.stdout
    assert explain(addresses, "INTERNAL", "--no-probe").exit_code == 0


@pytest.mark.parametrize(
    ("resolved", "verdict", "text"),
    [
        (["192.0.2.1"], "warning", "depends on node h1"),
        (["192.0.2.1", "192.0.2.2"], "ok", "belongs to proxy node h2"),
        (["192.0.2.1", "192.0.2.3"], "problem", "node h3 is offline"),
        (["192.0.2.9"], "warning", "not checked"),
    ],
)
def test_a_name_is_reported_if_it_depends_on_one_node_or_points_to_a_dead_one(resolved, verdict, text):
    proxies = {f"192.0.2.{n}": pb.ProxyNode(node_id=f"h{n}", http_port=80, offline=n == 3) for n in (1, 2, 3)}
    *_, check = route_probe._check_dns("app.test", resolved, proxies)
    assert check.verdict == verdict
    assert text in check.text


@pytest.mark.parametrize(("host", "code"), [("good.app.test", 0), ("bad.app.test", 2)])
def test_dns_adopt_fails_if_the_records_cannot_be_updated(coordinator, host, code):
    names = [{"name": "good.app.test", "state": "MANAGED"}, {"name": "bad.app.test", "state": "FAILING"}]
    coordinator.answer(rpc_catalog.ADOPT_DNS_NAME, pb.DnsZoneResponse())
    zones = pb.ListDnsZonesResponse(zones=[{"name": "app.test", "names": names}])
    coordinator.answer(rpc_catalog.LIST_DNS_ZONES, zones)
    result = run(coordinator, "dns", "adopt", host)
    assert (result.exit_code, "FAILING" in result.stdout) == (code, True)


def test_network_set_sends_only_what_was_given(coordinator):
    coordinator.answer(rpc_catalog.SET_NETWORK, pb.SetNetworkResponse(settings={"proxy_labels": {"edge": "true"}}))
    result = run(coordinator, "network", "set", "--trusted-ranges", "", "--acme-email", "")
    sent = {field.name for field, _ in coordinator.requests[-1].ListFields()}
    assert sent == {"options", "clear_trusted_ranges", "acme_email"}
    assert "cloudless node label NODE edge=true" in result.stdout
    for words in ((), ("--yes",)):
        run(coordinator, "network", "set", "--service-range", "10.9.0.0/16", *words)
        assert coordinator.requests[-1].readdress == bool(words)
    run(coordinator, "network", "set", "--acme-roots", "-", stdin="roots")
    assert coordinator.requests[-1].acme_roots == "roots"
    assert run(coordinator, "network", "set").exit_code == 2


def test_load_balancer_ranges_are_set_and_cleared(coordinator):
    arguments = ("network", "set", "--trusted-proxies", "10.0.0.1,10.1.0.0/24", "--proxy-protocol-from", "")
    coordinator.answer(rpc_catalog.SET_NETWORK, pb.SetNetworkResponse(settings={"trusted_proxies": ["10.0.0.1"]}))
    assert "10.0.0.1" in run(coordinator, *arguments).stdout
    request = coordinator.requests[-1]
    assert (list(request.trusted_proxies), request.clear_proxy_protocol_from) == (["10.0.0.1", "10.1.0.0/24"], True)


def test_no_host_name_is_resolved_for_the_route_for_any_host(monkeypatch):
    monkeypatch.setattr(route_probe, "resolve_host", pytest.fail)
    assert route_probe.probe_route(pb.ExplainRouteResponse(host="*", routes=[{}])) == []


def test_apply_prints_addresses_and_keeps_its_one_line_for_scripts(coordinator):
    exposure = pb.Exposure(entries=[{"kind": "url", "address": "https://app.test"}], faults=["no proxy"])
    result = workload_pb2.ApplyResult(namespace="default", name="web", action="created", exposure=exposure)
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, workload_pb2.ApplyWorkloadResponse(results=[result]))
    said = run(coordinator, "workload", "apply", "-f", "example:ingress", "--no-wait")
    assert said.stdout == "workload/web created\n"
    assert said.stderr == "  url        https://app.test\n  warning:   no proxy\n"


def test_a_deployment_waits_for_the_proxies_but_not_for_a_public_certificate():
    reasons = iter(["loading", "loading", "ordering", "loading"])

    def call(method, request):
        return workload_pb2.GetWorkloadResponse(exposure={"unready_hosts": {"app.test": next(reasons)}})

    exposure = wait_exposed(SimpleNamespace(call=call), workload_pb2.ApplyResult(name="web"), DEADLINE_S)
    assert dict(exposure.unready_hosts) == {"app.test": "ordering"}


def test_a_route_that_the_proxies_do_not_load_in_time_is_reported():
    response = workload_pb2.GetWorkloadResponse(exposure={"unready_hosts": {"app.test": "loading"}})
    client = SimpleNamespace(call=lambda method, request: response)
    for _ in range(2):
        (fault,) = wait_exposed(client, workload_pb2.ApplyResult(name="web"), 0).faults
        assert fault.startswith("not every proxy serves app.test yet")


def test_plan_shows_only_the_routes_that_change(coordinator):
    stays, new = {"hosts": ["a.test", "b.test"], "port": "http"}, {"host": "c.test", "path": "/api", "port": "http"}
    field = {"path": "ingress", "before": json.dumps([stays]), "after": json.dumps([new, stays])}
    planned = {"namespace": "default", "name": "web", "action": "changed", "fields": [field]}
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=[planned]))
    lines = run(coordinator, "workload", "plan", "-f", "example:ingress").stdout.splitlines()
    assert lines[1:-1] == ['  ingress c.test/api: none -> {"port": "http"}']
