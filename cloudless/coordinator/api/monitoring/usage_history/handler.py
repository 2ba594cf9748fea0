"""Handle the RPCs for the usage history. Coordinators store no history, so any coordinator can respond."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.monitoring.usage_history.agent_queries import AgentQueries, CollectedHistory
from cloudless.coordinator.api.nodes import find_node
from cloudless.coordinator.api.state_access import paginate
from cloudless.coordinator.api.workloads import find_workload
from cloudless.coordinator.identity.caller import allowed_namespaces
from cloudless.core.monitoring.usage_history.series import ABSENT, DAY, HOUR, MINUTE_MS, NODE, sum_series
from cloudless.core.state import View
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1 import usage_pb2 as pb
from cloudless.rpc.v1.agent_usage_pb2 import ReadRecordedUsageRequest

PAGE_SIZE = 8
SAMPLING_DELAY_MS = 10_000
"""A minute is requested only after the agents have had this much time to record it."""


class UsageHistoryHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._agents = AgentQueries(context.dialer)

    async def ReadNodeHistory(self, request: pb.ReadNodeHistoryRequest, context: Any) -> pb.UsageHistoryResponse:
        view = await self._access.read_view(request.read, context)
        return await self._read(view, [find_node(view, request.node_id).id], {NODE: 0}, request.range)

    async def ReadWorkloadHistory(
        self, request: pb.ReadWorkloadHistoryRequest, context: Any
    ) -> pb.UsageHistoryResponse:
        view = await self._access.read_view(request.read, context)
        namespace = request.namespace or "default"
        if request.workload:
            names, next_token = [request.workload], ""
        else:
            all_names = [name for other, name in view.workloads if other == namespace]
            names, next_token = paginate(all_names, request.page_token, PAGE_SIZE)
        records = [find_workload(view, namespace, name).record for name in names]
        # As with logs, a deleted workload of the same name may have belonged to another team.
        since_ms = {
            f"{namespace}/{record.name}": record.created_at_ms if allowed_namespaces() else 0 for record in records
        }
        response = await self._read(view, _list_nodes(view, namespace, names), since_ms, request.range)
        response.next_token = next_token
        return response

    async def _read(
        self, view: View, node_ids: Sequence[str], since_ms: Mapping[str, int], time_range: int
    ) -> pb.UsageHistoryResponse:
        """`since_ms` maps each requested owner to the time from which the caller may see the owner's history."""
        if time_range not in pb.HistoryRange.values():
            raise InvalidSpec([FieldViolation("range", "must be HISTORY_RANGE_HOUR or HISTORY_RANGE_DAY")])
        resolution = HOUR if time_range == pb.HISTORY_RANGE_HOUR else DAY
        last_minute = (self._access.clock.wall_ms() - SAMPLING_DELAY_MS) // MINUTE_MS - 1
        query = ReadRecordedUsageRequest(owners=list(since_ms), last_minute=last_minute, whole_day=resolution == DAY)
        collected = await self._agents.collect(view, node_ids, query)
        step_ms = resolution.step_minutes * MINUTE_MS
        starts_ms = [step * step_ms for step in resolution.list_steps(last_minute)]
        return pb.UsageHistoryResponse(
            header=self._access.header(),
            start_ms=starts_ms[0],
            step_s=step_ms // 1000,
            series=await asyncio.to_thread(_build_series, collected, starts_ms, since_ms),
            missing_nodes=[
                pb.UsageHistoryResponse.MissingNode(node_id=node_id, reason=reason)
                for node_id, reason in sorted(collected.missing_nodes.items())
            ],
        )


def _list_nodes(view: View, namespace: str, names: Sequence[str]) -> list[str]:
    """Return the nodes that have tasks of the workloads, followed by all other nodes, which may have had some."""
    if not names:
        return []
    current = {view.tasks[task_id].desired.node_id for name in names for task_id in view.tasks_of(namespace, name)}
    joined = [node.id for node in view.nodes.values() if node.info is not None]
    return sorted(joined, key=lambda node_id: (node_id not in current, node_id))


def _build_series(
    collected: CollectedHistory, starts_ms: Sequence[int], since_ms: Mapping[str, int]
) -> list[pb.UsageHistoryResponse.Series]:
    series = []
    for key, values_by_node in sorted(collected.series.items()):
        hidden = [ABSENT for start_ms in starts_ms if start_ms < since_ms[key.owner]]
        visible = [[*hidden, *values[len(hidden) :]] for values in values_by_node]
        if any(max(values) != ABSENT for values in visible):
            sums, partial_indexes = sum_series(visible)
            series.append(
                pb.UsageHistoryResponse.Series(
                    metric=key.metric,
                    workload=key.owner.partition("/")[2],
                    route=key.route,
                    values=sums,
                    partial_indexes=partial_indexes,
                )
            )
    return series
