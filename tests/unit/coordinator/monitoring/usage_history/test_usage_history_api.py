"""Merge the histories of several agents in the coordinator's handler."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless.agent.api.usage_history import AgentUsage
from cloudless.coordinator.api.monitoring.usage_history import agent_queries, handler
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.response_times import BUCKET_METRICS, find_bucket
from cloudless.core.monitoring.usage_history.series import CPU, ERRORS, MINUTE_MS, REQUESTS, SeriesKey
from cloudless.core.monitoring.usage_history.shortages import IO_PRESSURE
from cloudless.errors import AgentUnreachable, InvalidSpec
from cloudless.rpc.v1 import usage_pb2 as pb

WEB = SeriesKey("shop/web", "", CPU)


@pytest.fixture
def histories(monkeypatch):
    """The history of each node that accepts connections."""
    histories = {"n1": UsageHistory(), "n2": UsageHistory()}

    def connect(view, node_id, dialer):
        if node_id not in histories:
            raise AgentUnreachable("no connection")
        agent = AgentUsage(histories[node_id], None)
        return nullcontext(SimpleNamespace(ReadRecordedUsage=lambda request: agent.ReadRecordedUsage(request, None)))

    monkeypatch.setattr(agent_queries, "connect_to_node_agent", connect)
    monkeypatch.setattr(agent_queries, "AgentUsageServiceStub", lambda channel: channel)
    return histories


async def read_history(time_range=pb.HISTORY_RANGE_HOUR, **fields):
    """Read up to minute 100, in which the workload was created."""
    view = SimpleNamespace(
        nodes={name: SimpleNamespace(id=name, info=True, reachable=name != "n4") for name in ("n1", "n2", "n3", "n4")},
        workloads={("shop", "web"): SimpleNamespace(record=SimpleNamespace(name="web", created_at_ms=100 * MINUTE_MS))},
        tasks_of=lambda namespace, name: (),
    )
    clock = SimpleNamespace(wall_ms=lambda: 101 * MINUTE_MS + 30_000)
    access = SimpleNamespace(read_view=AsyncMock(return_value=view), header=lambda: None, clock=clock)
    service = handler.UsageHistoryHandler(SimpleNamespace(access=access, dialer=None))
    request = pb.ReadWorkloadHistoryRequest(namespace="shop", range=time_range, **fields)
    return await service.ReadWorkloadHistory(request, None)


async def test_nodes_are_added_and_missing_nodes_are_named(histories):
    histories["n1"].record(99, {WEB: 1, SeriesKey("other/web", "", CPU): 50})
    histories["n2"].record(99, {WEB: 2})
    histories["n2"].record(100, {WEB: 2})
    response = await read_history()
    (series,) = response.series
    assert (series.workload, series.values[-3:], series.partial_indexes) == ("web", [-1, 3, 2], [59])
    assert (response.start_ms, response.step_s) == (41 * MINUTE_MS, 60)
    missing = {node.node_id: node.reason for node in response.missing_nodes}
    assert missing == {"n3": "no connection", "n4": "the node is offline"}


async def test_a_bound_user_sees_nothing_of_a_deleted_workload_with_the_same_name(histories, monkeypatch):
    histories["n1"].record(99, {WEB: 1, SeriesKey("shop/web", "old.test", REQUESTS): 5})
    histories["n1"].record(100, {WEB: 2})
    monkeypatch.setattr(handler, "allowed_namespaces", lambda: ("shop",))
    (series,) = (await read_history()).series
    assert series.values[-2:] == [-1, 2]


async def test_a_truncated_response_is_reported_and_keeps_cpu_and_memory(histories, monkeypatch):
    monkeypatch.setattr("cloudless.agent.api.usage_history.RESPONSE_BYTES_MAX", 1000)
    routes = {SeriesKey("shop/web", f"{number}.test", REQUESTS): 1 for number in range(10)}
    histories["n1"].record(100, routes | {WEB: 1})
    response = await read_history()
    assert (len(response.series), response.series[0].metric) == (4, CPU)
    assert response.missing_nodes[0].node_id == "n1"


def build_traffic(*times_ms, route="shop.test", has_buckets=True):
    counts = {REQUESTS: len(times_ms), ERRORS: 0}
    for index, metric in enumerate(BUCKET_METRICS if has_buckets else ()):
        counts[metric] = sum(find_bucket(time_ms) == index for time_ms in times_ms)
    return {SeriesKey("shop/web", route, metric): count for metric, count in counts.items()}


async def test_percentiles_come_from_the_buckets_of_all_nodes_and_only_on_request(histories):
    histories["n1"].record(100, build_traffic(*[5] * 90) | {SeriesKey("shop/web", "", IO_PRESSURE): 40})
    histories["n2"].record(100, build_traffic(*[700] * 10))
    assert {series.metric for series in (await read_history()).series} == {REQUESTS, ERRORS}
    newest = {series.metric: series.values[-2:] for series in (await read_history(response_times=True)).series}
    assert newest == {REQUESTS: [-1, 100], ERRORS: [-1, 0], "response_p50_ms": [-1, 5.6], "response_p95_ms": [-1, 750]}


async def test_requests_without_buckets_make_the_percentiles_partial(histories):
    for minute, old_times_ms in ((99, ()), (100, (700,))):
        histories["n1"].record(minute, build_traffic(20_000))
        histories["n2"].record(minute, build_traffic(*old_times_ms, has_buckets=False))
    p95 = (await read_history(response_times=True)).series[-1]
    assert (p95.metric, p95.values[-2:], p95.partial_indexes) == ("response_p95_ms", [10_000, 10_000], [59])


async def test_a_query_selects_metrics_and_steps(histories):
    for minute in (98, 99, 100):
        histories["n1"].record(minute, build_traffic(*[5] * minute) | {WEB: 1})
    query = agent_queries.HistoryQuery(since_ms={"shop/web": 0}, now_ms=102 * MINUTE_MS, metrics=[REQUESTS], steps=2)
    collected = agent_queries.CollectedHistory()
    collected.add("n1", query, await AgentUsage(histories["n1"], None).ReadRecordedUsage(query.to_request(), None))
    assert {key.metric: list(values) for key, values in collected.nodes["n1"].items()} == {REQUESTS: [99, 100]}


async def test_an_unknown_range_is_rejected(histories):
    with pytest.raises(InvalidSpec, match="range"):
        await read_history(time_range=9)
