"""The traffic that ListRoutes adds to each route."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from cloudless.agent.api.usage_history import AgentUsage
from cloudless.coordinator.api.monitoring.usage_history import agent_queries
from cloudless.coordinator.api.network.ingress import IngressHandlers
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.route_traffic import ROUTE_METRICS
from cloudless.core.monitoring.usage_history.series import SeriesKey
from cloudless.core.network.requests.route_counts import RouteCounts
from cloudless.rpc.v1 import network_pb2 as pb
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.claims_fixtures import apply, write
from tests.unit.coordinator.api.network_fixtures import WORKING, add_node
from tests.unit.coordinator.api.privileges_fixtures import BOUND, CONTEXT, be, serving

NAMESPACE = BOUND.namespaces[0]


@pytest.fixture
def histories(monkeypatch):
    """The history of each node. A node without one never responds."""
    histories = {"n1": UsageHistory(), "n2": UsageHistory()}

    @asynccontextmanager
    async def connect(view, node_id, dialer):
        if node_id not in histories:
            await asyncio.Event().wait()
        agent = AgentUsage(histories[node_id], None)
        yield SimpleNamespace(ReadRecordedUsage=lambda request: agent.ReadRecordedUsage(request, None))

    async def call_inline(function, *arguments):
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", call_inline)  # virtual time does not wait for a thread
    monkeypatch.setattr(agent_queries, "connect_to_node_agent", connect)
    monkeypatch.setattr(agent_queries, "AgentUsageServiceStub", lambda channel: channel)
    return histories


class Site:
    def __init__(self, access):
        self._ingress = IngressHandlers(access, None, agent_queries.AgentQueries(None).collect_routes)
        self._last_minute = agent_queries.HistoryQuery(since_ms={}, now_ms=access.clock.wall_ms()).last_minute

    def record(self, history, responses_by_minute, metrics=ROUTE_METRICS):
        """Record the statuses and times of the responses of the last minutes."""
        for minute, responses in enumerate(responses_by_minute, self._last_minute - len(responses_by_minute) + 1):
            counts = RouteCounts()
            for response in responses:
                counts.record(*response)
            values = zip(metrics, (counts.requests, counts.errors, *counts.buckets), strict=False)
            history.record(minute, {SeriesKey(f"{NAMESPACE}/web", "a.test", metric): n for metric, n in values})

    async def list(self, traffic=True):
        return await self._ingress.ListRoutes(pb.ListRoutesRequest(traffic=traffic), CONTEXT)


@asynccontextmanager
async def open_site():
    async with serving("0.14") as made:
        for number in (1, 2):
            await add_node(made, number, WORKING)
        routes = [{"hosts": ["a.test", "b.test"], "tls": "none"}, {"host": "c.test", "tls": "none"}]
        await apply(made.workloads, write("web", NAMESPACE, ingress=routes))
        yield Site(made.workloads._access)


@virtually
async def test_a_busy_route_shows_five_minutes_of_all_proxies_on_each_of_its_hosts(histories):
    async with open_site() as site:
        site.record(histories["n1"], [[(500, 9000)] * 50, *[[(200, 20)] * 9] * 5])
        site.record(histories["n2"], [[(500, 700)]] * 5)
        first, second, unmeasured = (await site.list()).routes
        traffic = first.traffic
        assert (traffic.window_s, traffic.requests_per_minute, traffic.error_percent) == (300, 10, 10)
        assert (round(traffic.p50_ms), round(traffic.p95_ms), traffic.partial) == (18, 750, False)
        assert second.traffic == traffic
        assert not unmeasured.HasField("traffic")
        assert not (await site.list(traffic=False)).routes[0].HasField("traffic")


@virtually
async def test_a_quiet_route_shows_an_hour_and_an_idle_route_has_no_percentiles(histories):
    async with open_site() as site:
        site.record(histories["n1"], [[]] * 60)
        idle = (await site.list()).routes[0].traffic
        assert (idle.requests_per_minute, idle.error_percent, idle.p50_ms) == (0, -1, -1)
        site.record(histories["n2"], [[(200, 30)] * 6, *[[]] * 29])
        quiet = (await site.list()).routes[0].traffic
        assert (quiet.window_s, quiet.requests_per_minute, quiet.p50_ms) == (3600, 0.1, pytest.approx(37.5))


@virtually
async def test_a_proxy_that_does_not_respond_is_named(histories):
    async with open_site() as site:
        site.record(histories["n1"], [[(200, 20)]])
        del histories["n2"]
        response = await site.list()
        assert response.missing_proxies == {"n2": "the node did not respond in time"}
        assert response.routes[0].traffic.partial


@virtually
async def test_missing_response_times_are_partial_only_if_another_proxy_has_some(histories):
    async with open_site() as site:
        site.record(histories["n1"], [[(200, 20)]], metrics=ROUTE_METRICS[:2])
        traffic = (await site.list()).routes[0].traffic
        assert (traffic.requests_per_minute, traffic.p95_ms, traffic.partial) == (1, -1, False)
        site.record(histories["n2"], [[(200, 20)]])
        traffic = (await site.list()).routes[0].traffic
        assert (traffic.requests_per_minute, traffic.partial) == (2, True)


@virtually
async def test_a_bound_user_sees_no_traffic_from_before_the_workload(histories):
    async with open_site() as site:
        site.record(histories["n1"], [[(200, 20)]])
        assert (await site.list()).routes[0].HasField("traffic")
        be(BOUND)
        assert not (await site.list()).routes[0].HasField("traffic")
