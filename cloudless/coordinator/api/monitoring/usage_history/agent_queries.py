"""Query the usage history of several agents. A node that does not contribute is reported with the reason."""

from __future__ import annotations

import asyncio
from array import array
from collections.abc import Sequence
from dataclasses import dataclass, field

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.core.monitoring.usage_history.series import DAY, HOUR, RESPONSE_SERIES_MAX, SeriesKey
from cloudless.core.state import View
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.agent_usage_pb2 import ReadRecordedUsageRequest, ReadRecordedUsageResponse
from cloudless.rpc.v1.agent_usage_pb2_grpc import AgentUsageServiceStub

NODES_MAX = 200
CONNECTIONS_MAX = 32
TIMEOUT_S = 6.0


@dataclass(slots=True)
class CollectedHistory:
    """`series` contains one sequence of values per node. `missing_nodes` maps node IDs to reasons."""

    series: dict[SeriesKey, list[Sequence[float]]] = field(default_factory=dict)
    missing_nodes: dict[str, str] = field(default_factory=dict)

    def add(self, node_id: str, request: ReadRecordedUsageRequest, response: ReadRecordedUsageResponse) -> None:
        steps = (DAY if request.whole_day else HOUR).steps
        for series in response.series[:RESPONSE_SERIES_MAX]:
            if series.owner in request.owners and len(series.values) == steps:
                key = SeriesKey(series.owner, series.route, series.metric)
                self.series.setdefault(key, []).append(array("f", series.values))
        if response.truncated:
            self.missing_nodes[node_id] = "the node has too many workloads and routes to report all of them"


class AgentQueries:
    def __init__(self, dialer: Dialer) -> None:
        self._dialer = dialer
        self._connections = asyncio.Semaphore(CONNECTIONS_MAX)

    async def collect(self, view: View, node_ids: Sequence[str], request: ReadRecordedUsageRequest) -> CollectedHistory:
        """Query the nodes, which must be sorted with the most relevant node first."""
        collected = CollectedHistory()
        collected.missing_nodes = dict.fromkeys(node_ids[NODES_MAX:], f"a graph covers at most {NODES_MAX} nodes")
        await asyncio.gather(*(self._query(view, node_id, request, collected) for node_id in node_ids[:NODES_MAX]))
        return collected

    async def _query(
        self, view: View, node_id: str, request: ReadRecordedUsageRequest, collected: CollectedHistory
    ) -> None:
        node = view.nodes.get(node_id)
        if node is None or not node.reachable:
            collected.missing_nodes[node_id] = "the node is offline"
            return
        try:
            async with (
                asyncio.timeout(TIMEOUT_S),
                self._connections,
                connect_to_node_agent(view, node_id, self._dialer) as channel,
            ):
                stub = AgentUsageServiceStub(channel)  # type: ignore[no-untyped-call]
                collected.add(node_id, request, await stub.ReadRecordedUsage(request))
        except TimeoutError:
            collected.missing_nodes[node_id] = "the node did not respond in time"
        except CloudlessError as error:
            collected.missing_nodes[node_id] = error.message
