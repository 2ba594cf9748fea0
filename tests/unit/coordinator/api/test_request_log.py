"""Merge the request logs of several agents in the coordinator's handler."""

import asyncio
from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless import __version__
from cloudless.agent.api import request_log
from cloudless.coordinator.api.request_log import agent_queries, selection
from cloudless.coordinator.api.request_log.handler import RequestLogHandler
from cloudless.coordinator.api.request_log.slow_paths import find_slow_paths
from cloudless.coordinator.identity.request_attributes import find_facts
from cloudless.core.model import RequestLogMode
from cloudless.core.network.requests.path_times import PATHS_MAX, PathTimes
from cloudless.core.versions import level_of
from cloudless.errors import AgentUnreachable, InvalidSpec, NotFound
from cloudless.rpc.v1.common_pb2 import ResponseHeader
from cloudless.rpc.v1.request_log_pb2 import ListRequestsRequest
from tests.unit.agent.request_log.storing_node import START_MS, StoringNode, build_request, get_ids, serve
from tests.unit.coordinator.httpapi.serving import serving


class Cluster:
    def __init__(self, nodes):
        self.nodes = nodes
        self.down = set()
        self.view = SimpleNamespace(
            nodes={name: describe_node(name) for name in nodes},
            workloads={},
            cluster=SimpleNamespace(feature_level=level_of(__version__)),
            entries_of=lambda kind: {},
            quarantined={},
        )
        self.add_workload("shop", "web")

    def add_workload(self, namespace, name, created_at_ms=0, **options):
        spec = SimpleNamespace(service=SimpleNamespace(routes=[serve(**options).route]))
        record = SimpleNamespace(namespace=namespace, name=name, created_at_ms=created_at_ms, spec=spec)
        self.view.workloads[namespace, name] = SimpleNamespace(record=record)

    def connect(self, view, node_id, dialer):
        if node_id in self.down:
            raise AgentUnreachable("no connection")
        service = self.nodes[node_id].service
        methods = ("ReadStoredRequests", "SumPathTimes")
        return nullcontext(SimpleNamespace(**{name: partial(getattr(service, name), context=None) for name in methods}))

    def build_handler(self):
        """Each call goes to a new coordinator."""
        clock = self.nodes["n1"].clock
        access = SimpleNamespace(read_view=AsyncMock(return_value=self.view), header=ResponseHeader, clock=clock)
        return RequestLogHandler(SimpleNamespace(access=access, dialer=None))

    async def list(self, namespace="shop", **fields):
        return await self.build_handler().ListRequests(ListRequestsRequest(namespace=namespace, **fields), None)

    async def list_ids(self, namespace="shop", **fields):
        return get_ids((await self.list(namespace, **fields)).requests)


def describe_node(name, reachable=True):
    info, spec = SimpleNamespace(), SimpleNamespace(labels={})
    return SimpleNamespace(id=name, info=info, spec=spec, reachable=reachable)


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    cluster = Cluster({name: await StoringNode(tmp_path, name).start() for name in ("n1", "n2", "n3")})
    monkeypatch.setattr(agent_queries, "connect_to_node_agent", cluster.connect)
    monkeypatch.setattr(agent_queries, "AgentRequestLogServiceStub", lambda channel: channel)
    return cluster


@pytest.mark.parametrize("limit", [3, 7, 40, 41])
async def test_pages_have_every_request_once_in_both_directions(cluster, limit):
    requests = [build_request(number, ("shop/web", "blog/web")[number % 2]) for number in range(40)]
    for number, request in enumerate(requests):
        node = cluster.nodes["n3" if number in (3, 38) else "n1" if number % 5 < 3 else "n2"]
        await node.add([request])
        if number in (20, 24):
            await node.flush()
    read = partial(cluster.list, "", all_namespaces=True, limit=limit)
    pages = [await read()]
    while pages[-1].has_more:
        pages.append(await read(cursor=pages[-1].next_cursor))
    assert [line.id for page in pages for line in page.requests] == get_ids(requests)
    pages = [await read(tail=True)]
    while pages[0].older_cursor:
        pages.insert(0, await read(cursor=pages[0].older_cursor))
    assert [line.id for page in pages for line in page.requests] == get_ids(requests)
    assert len(pages) == -(-40 // limit)


async def test_a_follower_catches_up_with_nodes_that_were_unreachable_or_restarted(cluster):
    n1, n2, n3 = cluster.nodes.values()
    await n1.add(seen := [build_request(1), build_request(2)])
    await n3.add([build_request(3)])
    n1.offset_ms, cluster.down = 10, {"n3"}
    page = await cluster.list(tail=True, limit=1)
    assert get_ids(page.requests) == get_ids(seen[1:])
    new = [build_request(offset_ms) for offset_ms in (11, 12, 13)]
    await n1.start()
    await n2.add(new[1:2])
    await n3.add(new[2:])
    cluster.down = {"n2", "n3"}
    page = await cluster.list(cursor=page.next_cursor)
    assert (get_ids(page.requests), [item.node_id for item in page.omissions]) == ([], ["n2", "n3"])
    await n1.add([*seen, new[0]])
    cluster.down = set()
    page = await cluster.list(cursor=page.next_cursor)
    assert get_ids(page.requests) == get_ids(new)
    assert await cluster.list_ids(cursor=page.next_cursor) == []


async def test_a_query_first_reads_the_proxys_newest_lines(cluster):
    node, request = cluster.nodes["n2"], build_request(0)
    node.poll = lambda: node.add([request])
    (line,) = (await cluster.list(id=request.id[:8].upper())).requests
    assert (line.id, line.node_id, line.workload, line.HasField("response_ms")) == (request.id, "n2", "web", False)


async def test_a_node_that_cannot_read_the_proxys_log_says_so_and_returns_the_rest(cluster, monkeypatch):
    monkeypatch.setattr(request_log, "POLL_TIMEOUT_S", 0.01)
    await cluster.nodes["n2"].add(requests := [build_request(0)])
    cluster.nodes["n2"].poll = asyncio.Event().wait
    page = await cluster.list()
    assert get_ids(page.requests) == get_ids(requests)
    assert ("unreachable", "n2") in [(item.kind, item.node_id) for item in page.omissions]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"statuses": ["5XX", "404"]}, [1, 2]),
        ({"slower_than_ms": 5}, [2]),
        ({"since_ms": START_MS + 1, "until_ms": START_MS + 3}, [1, 2]),
        ({"workloads": ["web"]}, [0, 1, 2]),
        ({"route": "api.test"}, [3]),
    ],
)
async def test_filters(cluster, fields, expected):
    requests = [
        build_request(0),
        build_request(1, status=404),
        build_request(2, status=502, duration_ms=900.0),
        build_request(3, "shop/api", route="api.test"),
        build_request(2, "shop2/web", status=500, duration_ms=900.0),
    ]
    await cluster.nodes["n1"].add(requests)
    assert await cluster.list_ids(**fields) == [requests[index].id for index in expected]


async def test_a_bound_user_sees_neither_other_namespaces_nor_deleted_workloads(cluster, monkeypatch):
    cluster.add_workload("shop", "web", created_at_ms=START_MS + 5)
    cluster.add_workload("blog", "web")
    await cluster.nodes["n1"].add([build_request(1)], dropped=["shop/web"])
    requests = [build_request(6), build_request(7, "shop/deleted"), build_request(8, "blog/web")]
    await cluster.nodes["n1"].add(requests, dropped=["blog/web"])
    assert len(await cluster.list_ids("", all_namespaces=True)) == 4
    monkeypatch.setattr(selection, "allowed_namespaces", lambda: ("shop",))
    monkeypatch.setattr(selection, "may_see", lambda namespace: namespace == "shop")
    for page in (await cluster.list("", all_namespaces=True), await cluster.list()):
        assert (get_ids(page.requests), list(page.omissions)) == (get_ids(requests[:1]), [])
    facts = find_facts("cloudless.rpc.v1.RequestLogService/ListRequests", ListRequestsRequest(namespace="blog"))
    assert facts.namespaces == ("blog",)


async def test_omissions_name_nodes_and_routes(cluster):
    await cluster.nodes["n1"].add([build_request(0)])
    await cluster.nodes["n2"].start(is_enabled=False)
    cluster.add_workload("shop", "web", request_log=RequestLogMode.OFF)
    cluster.add_workload("blog", "web", request_log=RequestLogMode.OFF)
    cluster.view.nodes |= {"n3": describe_node("n3", reachable=False)}
    page = await cluster.list()
    assert not page.requests
    assert [(item.kind, item.node_id or item.route) for item in page.omissions] == [
        ("node-log-off", "n2"),
        ("unreachable", "n3"),
        ("route-log-off", "shop.test"),
    ]


@pytest.mark.parametrize(
    "fields",
    [
        {"statuses": ["5x"]},
        {"statuses": ["600"]},
        {"id": "1234567"},
        {"limit": 2001},
        {"slower_than_ms": float("nan")},
        {"until_ms": 5, "since_ms": 6},
        {"all_namespaces": True},
        {"namespace": "shop/web"},
        {"cursor": "é"},
        {"cursor": "WzAsMCx7Im4xIjotMX1d"},
    ],
)
async def test_a_bad_request_is_rejected(cluster, fields):
    with pytest.raises(InvalidSpec, match=next(iter(fields))):
        await cluster.list(**fields)


async def test_an_unknown_workload_is_rejected(cluster):
    with pytest.raises(NotFound, match="shop/wbe"):
        await cluster.list(workloads=["wbe"])


async def test_path_times_are_added_across_nodes_and_ids(cluster):
    for number, node in enumerate(cluster.nodes.values()):
        times = {f"/orders/{number}/items": 40.0, "/v2/report": 30.0, "/": 1.0, "/stream": None}
        await node.add([build_request(1, path=path, response_ms=ms) for path, ms in times.items()])
        await node.add([build_request(9, path="/later", response_ms=999.0)])
    cluster.down = {"n3"}
    found = await find_slow_paths(
        cluster.view, None, owner="shop/web", route="shop.test", since_ms=START_MS, until_ms=START_MS + 9, count=2
    )
    assert found.paths == [("/orders/:id/items", 2, 80), ("/v2/report", 2, 60)]
    assert [item.node_id for item in found.omissions] == ["n3"]


def test_a_scan_of_many_paths_does_not_displace_a_slow_path():
    times = PathTimes()
    times.add("/report", 1, 900)
    for number in range(3 * PATHS_MAX):
        times.add(f"/probe-{number}", 1, 1)
    largest = times.list_largest(3 * PATHS_MAX)
    assert (largest[0].path, len(largest) <= PATHS_MAX) == ("/report", True)


async def test_a_time_range_is_read_in_pages_over_http(cluster):
    await cluster.nodes["n1"].add(requests := [build_request(offset_ms) for offset_ms in range(4)])
    query = {"namespace": "shop", "sinceMs": START_MS + 1, "untilMs": START_MS + 3, "limit": 1}
    async with serving() as served:
        served.handlers["ListRequests"] = cluster.build_handler().ListRequests
        _, first, _ = await served.ask("GET", "/v1/requests", params=query)
        _, second, _ = await served.ask("GET", "/v1/requests", params=query | {"cursor": first["nextCursor"]})
        status, _, _ = await served.ask("GET", "/v1/requests", params=query | {"untilMs": START_MS})
    assert [line["id"] for line in first["requests"] + second["requests"]] == get_ids(requests[1:3])
    assert (first["hasMore"], second["hasMore"], status) == (True, False, 400)


async def test_an_offline_node_without_a_proxy_does_not_make_the_result_incomplete(cluster, monkeypatch):
    monkeypatch.setattr(agent_queries, "is_proxy_node", lambda node, network: node.id != "n3")
    cluster.view.nodes |= {name: describe_node(name, reachable=False) for name in ("n2", "n3")}
    assert [item.kind for item in (await cluster.list()).omissions] == ["unreachable", "non-proxy-unreachable"]


@pytest.mark.parametrize(("mode", "client"), [(RequestLogMode.ADDRESSES, "192.0.2.7"), (None, "")])
async def test_a_stored_address_is_shown_only_while_its_route_logs_addresses(cluster, mode, client):
    await cluster.nodes["n1"].add([build_request(0, owner, client="192.0.2.7") for owner in ("shop/web", "shop/gone")])
    cluster.add_workload("shop", "web", request_log=mode)
    assert [line.client for line in (await cluster.list()).requests] == [client, ""]
