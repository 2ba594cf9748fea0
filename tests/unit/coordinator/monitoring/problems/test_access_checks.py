"""Detect the outages in which no request reaches a proxy."""

import socket
from dataclasses import replace

import pytest

from cloudless.adapters.seeds.dns_lookup import SystemResolver
from cloudless.coordinator.monitoring.problems.proxy_port_check import (
    FAILURES_MIN,
    RETENTION_S,
    ProxyPortCheck,
    can_connect,
)
from cloudless.coordinator.monitoring.problems.route_dns_check import (
    CONFIRMATIONS_MIN,
    LOOKUP_PERIOD_S,
    MOVED_WARNING_S,
    RouteDnsCheck,
)
from cloudless.core.model import NodeNetwork, RouteTls
from cloudless.core.model.network.encryption import NodeTunnel
from cloudless.core.monitoring.problem_groups.grouping import ProblemGroup
from cloudless.core.monitoring.problems.routes.access_problems import ACCESS_KINDS
from tests.unit.core.monitoring.problems.route_problems_fixtures import HOST, build_site

PROXY = "192.0.2.3"
AGENT_PORT = 7000


class Site:
    """A cluster with a mock clock and network."""

    def __init__(self, tls=RouteTls.NONE):
        self.shop, self.now_s, self.blocked = build_site(tls), 0.0, ()
        self.shop.update_node("h3", address=f"{PROXY}:{AGENT_PORT}")
        self.ports = ProxyPortCheck(
            own_id="h1", clock=self, get_view=lambda: self.shop.view, is_linked=lambda _: False, connect=self.connect
        )
        self.dns = RouteDnsCheck(clock=self, get_view=lambda: self.shop.view, lookup=self, ignored_suffixes=())
        self.queries = []

    async def resolve(self, name, kind):
        self.queries.append(name)
        return await SystemResolver(self.getaddrinfo).resolve(name)

    def getaddrinfo(self, *_, **__):
        if isinstance(self.answer, int):
            raise socket.gaierror(self.answer, "failed")
        return [(0, 0, 0, "", (self.answer, 0))]

    async def set_dns(self, answer, rounds=CONFIRMATIONS_MIN):
        self.answer = answer
        self.now_s += LOOKUP_PERIOD_S
        return await self.run(self.dns, rounds)

    def monotonic_s(self):
        return self.now_s

    async def connect(self, host, port):
        return host != PROXY or port not in self.blocked

    async def block(self, *ports, rounds=FAILURES_MIN):
        self.blocked = ports
        return await self.run(self.ports, rounds)

    async def run(self, check, rounds):
        for _ in range(rounds):
            await check.check()
        self.shop.observed = replace(self.shop.observed, self_reported=tuple(check.problems))
        return self.list_problems()

    def list_problems(self, *namespaces):
        return [problem for problem in self.shop.problems(*namespaces).values() if problem.kind in ACCESS_KINDS]


async def test_a_port_is_reported_only_if_it_was_reachable_and_stays_blocked():
    site = Site()
    assert not await site.block(80, 443)
    assert not await site.block()
    assert not await site.block(80, 443, rounds=FAILURES_MIN - 1)
    [problem] = await site.block(80, 443, rounds=1)
    assert (problem.id, problem.routes) == ("proxy-port-blocked/h3", (f"http://{HOST}",))
    assert "a firewall probably blocks ports 80 and 443 of h3" in problem.message
    assert ProblemGroup(problem).headline == problem.message
    assert not site.list_problems("other")
    assert not await site.block(rounds=1)
    assert await site.block(80)
    site.now_s += RETENTION_S
    assert not await site.block(80)


@pytest.mark.parametrize(
    ("tls", "ports", "severities"),
    [
        (RouteTls.NONE, [80], ["critical"]),
        (RouteTls.NONE, [443], []),
        (RouteTls.INTERNAL, [80], ["error"]),
        (RouteTls.INTERNAL, [443], ["critical"]),
        (RouteTls.INTERNAL, [80, 443, AGENT_PORT], []),
    ],
)
async def test_the_severity_depends_on_the_blocked_ports(tls, ports, severities):
    site = Site(tls)
    await site.block()
    assert [problem.severity for problem in await site.block(*ports)] == severities


@pytest.mark.parametrize(
    "interrupt",
    [
        lambda shop: shop.cut_power("h3"),
        lambda shop: shop.cluster.set_node_spec("h3", draining=True),
        lambda shop: shop.set_condition("h3", "shutting-down", "the host reboots"),
        lambda shop: shop.set_condition("h3", "proxy-down", "the proxy has exited", warning=True),
        lambda shop: shop.update_node("h3", restarting=True),
        lambda shop: shop.update_node("h3", network=NodeNetwork()),
        lambda shop: shop.update_node(
            "h3", network=NodeNetwork(https_port=443, tunnel=NodeTunnel(faults={"h2": "blocked"}))
        ),
    ],
)
async def test_a_proxy_that_is_out_of_service_is_not_reported(interrupt):
    site = Site()
    await site.block()
    interrupt(site.shop)
    assert not await site.block(80, 443)


async def test_only_a_listening_port_is_reachable():
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        assert not await can_connect(*server.getsockname())
        server.listen()
        assert await can_connect(*server.getsockname())


@pytest.mark.parametrize("missing", [socket.EAI_NONAME, socket.EAI_NODATA])
async def test_a_name_is_missing_only_if_it_has_resolved_and_the_resolver_works(missing):
    site = Site()
    for answer in (missing, "198.51.100.1", socket.EAI_AGAIN):
        assert not await site.set_dns(answer)
    assert site.queries == [f"{HOST}."] * 3
    assert not await site.set_dns(missing, CONFIRMATIONS_MIN - 1)
    [problem] = await site.set_dns(missing, 1)
    assert (problem.id, problem.severity) == (f"route-dns-missing/shop/{HOST}", "critical")
    assert not site.list_problems("other")
    assert await site.set_dns(socket.EAI_AGAIN) == [problem]
    assert not await site.set_dns(PROXY, 1)


async def test_the_warning_about_a_moved_name_expires():
    site = Site()
    assert not await site.set_dns(PROXY)
    [problem] = await site.set_dns("198.51.100.1")
    assert (problem.kind, problem.severity) == ("route-dns-moved", "warning")
    site.now_s += MOVED_WARNING_S
    assert not await site.set_dns("198.51.100.1")


async def test_reserved_names_are_resolved_only_on_request_and_may_be_missing():
    site = Site()
    dns = RouteDnsCheck(clock=site, get_view=lambda: site.shop.view, lookup=site)
    await dns.check()
    assert not site.queries
    site.answer = socket.EAI_NONAME
    assert await dns.resolve_routes() == {}
    site.answer = PROXY
    assert await dns.resolve_routes() == {HOST: [PROXY]}


async def test_a_name_that_points_only_to_an_offline_node_is_an_outage():
    site = Site()
    assert not await site.set_dns(PROXY)
    assert await site.dns.resolve_routes() == {HOST: [PROXY]}
    site.shop.cut_power("h3")
    (problem,) = await site.run(site.dns, 1)
    assert (problem.kind, problem.severity, problem.causes) == ("route-dns-offline", "critical", ("node-offline/h3",))
