"""The traffic in `ingress list` and in the Python client."""

import json

import pytest

import cloudless
from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import network_pb2 as pb
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    yield made
    made.stop()


def build_route(host, *figures, window_s=300, **more):
    route = pb.IngressRoute(url=f"https://{host}", state="READY", namespace="shop", workload="web", port="tcp-8080")
    route.certificate_source, route.certificate_state = "ACME", "VALID"
    if figures:
        named = dict(zip(("requests_per_minute", "error_percent", "p50_ms", "p95_ms"), figures, strict=True))
        route.traffic.CopyFrom(pb.RouteTraffic(route=host, window_s=window_s, **named, **more))
    return route


ROUTES = [
    build_route("checkout.shop.example.com", 12345.6, 0.01, 5, 999.7),
    build_route("quiet.example.com", 0.25, 100, 180, 10_000, window_s=3600, partial=True),
    build_route("idle.example.com", 0, -1, -1, -1, window_s=3600),
    build_route("new.example.com"),
]


def test_the_table_states_its_period_and_names_a_missing_proxy(coordinator):
    response = pb.ListRoutesResponse(routes=ROUTES, missing_proxies={"n2": "the node is offline"})
    coordinator.answer(rpc_catalog.LIST_ROUTES, response)
    result = run(coordinator, "ingress", "list")
    assert [line.split()[-4:] for line in result.stdout.splitlines()] == [
        ["REQ/MIN", "5XX", "P50", "P95"],
        ["12346", "<0.1%", "<10ms", "1.0s"],
        ["~0.2*", "100%", "180ms", ">10s"],
        ["0*", "-", "-", "-"],
        ["-", "-", "-", "-"],
    ]
    assert max(map(len, result.stdout.splitlines())) <= 120
    assert "the proxy on n2 are not included: the node is offline" in result.stderr
    assert "the last 5 minutes, or the last hour for a quiet route (*)" in result.stderr


def test_a_route_without_traffic_data_has_no_note_and_no_figures(coordinator):
    coordinator.answer(rpc_catalog.LIST_ROUTES, pb.ListRoutesResponse(routes=ROUTES[-1:]))
    assert run(coordinator, "ingress", "list").stderr == ""
    assert json.loads(run(coordinator, "ingress", "list", "-o", "json").stdout)[0]["traffic"] is None


def test_the_python_client_returns_none_for_what_is_unknown(coordinator):
    coordinator.answer(rpc_catalog.LIST_ROUTES, pb.ListRoutesResponse(routes=ROUTES))
    with cloudless.connect(coordinators=[coordinator.address]) as client:
        busy, _, idle, new = (route.traffic for route in client.routes.list())
    assert coordinator.requests[-1].traffic
    assert (busy.window_s, busy.p50_ms, idle.requests_per_minute, idle.p50_ms, new) == (300, 5, 0, None, None)
