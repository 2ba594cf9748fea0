"""Merge the histories of several agents in the coordinator's handler."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless.agent.api.usage_history import AgentUsage
from cloudless.coordinator.api.monitoring.usage_history import agent_queries, handler
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.series import CPU, MINUTE_MS, REQUESTS, RESPONSE_SERIES_MAX, SeriesKey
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


async def read_history(time_range=pb.HISTORY_RANGE_HOUR):
    """Read up to minute 100, in which the workload was created."""
    view = SimpleNamespace(
        nodes={name: SimpleNamespace(id=name, info=True, reachable=name != "n4") for name in ("n1", "n2", "n3", "n4")},
        workloads={("shop", "web"): SimpleNamespace(record=SimpleNamespace(name="web", created_at_ms=100 * MINUTE_MS))},
        tasks_of=lambda namespace, name: (),
    )
    clock = SimpleNamespace(wall_ms=lambda: 101 * MINUTE_MS + 30_000)
    access = SimpleNamespace(read_view=AsyncMock(return_value=view), header=lambda: None, clock=clock)
    service = handler.UsageHistoryHandler(SimpleNamespace(access=access, dialer=None))
    return await service.ReadWorkloadHistory(pb.ReadWorkloadHistoryRequest(namespace="shop", range=time_range), None)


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


async def test_a_truncated_response_is_reported_and_keeps_cpu_and_memory(histories):
    routes = {SeriesKey("shop/web", f"{number}.test", REQUESTS): 1 for number in range(RESPONSE_SERIES_MAX)}
    histories["n1"].record(100, routes | {WEB: 1})
    response = await read_history()
    assert (len(response.series), response.series[0].metric) == (RESPONSE_SERIES_MAX, CPU)
    assert response.missing_nodes[0].node_id == "n1"


async def test_an_unknown_range_is_rejected(histories):
    with pytest.raises(InvalidSpec, match="range"):
        await read_history(time_range=9)
