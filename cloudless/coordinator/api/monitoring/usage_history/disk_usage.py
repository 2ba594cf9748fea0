"""Collect the disk usage of the nodes, and estimate the usage of the backup targets."""

from __future__ import annotations

import asyncio
from typing import Any

from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import not_found
from cloudless.core.monitoring.disk_usage.items import UsageItem, list_node_items, list_target_items
from cloudless.core.monitoring.disk_usage.measurements import SURVEY_TIMEOUT_S, Measurement
from cloudless.core.state.cluster_view import Node
from cloudless.errors import CloudlessError
from cloudless.rpc.v1 import usage_pb2 as pb
from cloudless.rpc.v1.agent_usage_pb2 import SurveyDisksRequest
from cloudless.rpc.v1.agent_usage_pb2_grpc import AgentUsageServiceStub

AGENT_TIMEOUT_S = SURVEY_TIMEOUT_S + 10


class DiskUsageHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._dialer = context.dialer

    async def ReadDiskUsage(self, request: pb.ReadDiskUsageRequest, context: Any) -> pb.ReadDiskUsageResponse:
        view = await self._access.read_view(request.read, context)
        if unknown := set(request.node_ids) - view.nodes.keys():
            raise not_found("node", repr(min(unknown)[:70]))
        nodes = [view.nodes[node_id] for node_id in sorted(set(request.node_ids or view.nodes))]
        warnings: list[str] = []
        surveys = await asyncio.gather(*(self._survey(node, warnings) for node in nodes))
        if not request.node_ids:
            surveys.append(list_target_items(view, self._access.clock.wall_ms()))
        items = [pb.DiskUsageItem(**item._asdict()) for survey in surveys for item in survey]
        return pb.ReadDiskUsageResponse(header=self._access.header(), items=items, warnings=sorted(warnings))

    async def _survey(self, node: Node, warnings: list[str]) -> list[UsageItem]:
        view = self._access.view
        try:
            async with connect_to_node_agent(view, node.id, self._dialer) as channel:
                stub = AgentUsageServiceStub(channel)  # type: ignore[no-untyped-call]
                response = await stub.SurveyDisks(SurveyDisksRequest(), timeout=AGENT_TIMEOUT_S)
        except CloudlessError as error:
            warnings.append(f"node {node.id} was not measured: {error.message}")
            return []
        measurements = (Measurement(item.kind, item.subject, item.size_bytes) for item in response.items)
        return list_node_items(view, view.nodes.get(node.id, node), measurements, self._access.clock.wall_ms())
