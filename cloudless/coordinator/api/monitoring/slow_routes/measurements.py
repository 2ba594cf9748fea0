"""Read what a diagnosis needs from the agents. A node that does not respond only makes the results incomplete."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.monitoring.usage_history.agent_queries import AgentQueries, HistoryQuery
from cloudless.coordinator.api.request_log.slow_paths import find_slow_paths
from cloudless.core.model import Bottleneck, WorkloadRecord
from cloudless.core.monitoring.problems.routes.route_facts import RouteFacts, name_of
from cloudless.core.monitoring.problems.slow_routes.bottleneck import find_bottleneck, list_involved_nodes
from cloudless.core.monitoring.problems.slow_routes.readings import READING_METRICS, NodeSeries, Readings
from cloudless.core.monitoring.problems.slow_routes.responses import Responses, list_responses
from cloudless.core.monitoring.problems.slow_routes.slow_period import SlowPeriod
from cloudless.core.monitoring.usage_history.route_traffic import RouteKey
from cloudless.core.monitoring.usage_history.series import HOUR, NODE, Resolution, SeriesKey
from cloudless.core.network.requests.path_times import PathTime
from cloudless.core.state import View


class RouteMeasurements:
    """The measurements before `now_ms`. `missing_nodes` maps the nodes that did not contribute to the reasons."""

    def __init__(self, dialer: Dialer, view: View, now_ms: int) -> None:
        self.missing_nodes: dict[str, str] = {}
        self._dialer = dialer
        self._view = view
        self._now_ms = now_ms
        self._agents = AgentQueries(dialer)
        self._series: dict[str, dict[SeriesKey, Sequence[float]]] = {}

    async def read_responses(
        self, sites: Collection[WorkloadRecord], resolution: Resolution = HOUR, steps: int = 0
    ) -> dict[RouteKey, list[Responses]]:
        since_ms = {name_of(site): site.created_at_ms for site in sites}
        query = HistoryQuery(since_ms=since_ms, now_ms=self._now_ms, resolution=resolution, steps=steps)
        history = await self._agents.collect_routes(self._view, query)
        self.missing_nodes |= history.missing_nodes
        starts_ms, has_all_proxies = query.list_starts_ms(), not history.missing_nodes
        return {
            key: list_responses(starts_ms, traffic, resolution.step_minutes, has_all_proxies=has_all_proxies)
            for key, traffic in history.routes.items()
        }

    async def read_paths(self, route: RouteKey, since_ms: int, until_ms: int, count: int) -> list[PathTime]:
        found = await find_slow_paths(
            self._view,
            self._dialer,
            owner=route.owner,
            route=route.route,
            since_ms=since_ms,
            until_ms=until_ms,
            count=count,
        )
        return list(found.paths)

    async def find_bottleneck(
        self, site: WorkloadRecord, period: SlowPeriod, previous: Bottleneck | None = None
    ) -> Bottleneck:
        facts = RouteFacts(self._view, (), self._now_ms)
        owners = [NODE, *(f"{namespace}/{name}" for namespace, name in self._view.workloads)]
        query = HistoryQuery(since_ms=dict.fromkeys(owners, 0), now_ms=self._now_ms, metrics=READING_METRICS)
        queried = self._series.keys() | self.missing_nodes.keys()
        node_ids = [node_id for node_id in list_involved_nodes(facts, site) if node_id not in queried]
        collected = await self._agents.collect(self._view, node_ids, query)
        self._series |= collected.nodes
        self.missing_nodes |= collected.missing_nodes
        readings = Readings(NodeSeries(query.list_starts_ms()[0], self._series), period)
        return find_bottleneck(facts, site, readings, previous)
