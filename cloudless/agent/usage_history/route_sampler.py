"""Sample the requests and errors of the routes that this node's proxy serves.

Requests are counted from an access log, because Caddy's metrics cannot distinguish the routes of one host, and cost
about as much CPU time. The log is a rotated file instead of a socket, so the proxy never waits for the agent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence

from cloudless.adapters.caddy.request_log import RequestLog
from cloudless.core.monitoring.usage_history.series import ERRORS, REQUESTS, SeriesKey
from cloudless.core.network.proxy.request_log import get_route_id, get_route_name
from cloudless.core.network.proxy.served_routes import ServedRoute
from cloudless.core.network.requests.request_batch import LogPosition, RequestBatch
from cloudless.core.network.requests.route_counts import RouteCounts
from cloudless.core.network.route_health.traffic import Responses
from cloudless.core.tasks.resource_usage import UNKNOWN


class RouteSampler:
    def __init__(
        self, log: RequestLog, list_routes: Callable[[], Sequence[ServedRoute]], is_logging: Callable[[], bool]
    ) -> None:
        self.on_responses: Callable[[Mapping[str, Responses]], None] = lambda responses: None
        self.on_requests: Callable[[RequestBatch], Awaitable[None]] | None = None
        self.find_position: Callable[[], Awaitable[LogPosition | None]] | None = None
        self.totals: dict[tuple[str, str], RouteCounts] = {}
        self._log = log
        self._list_routes = list_routes
        self._is_logging = is_logging
        self._has_gap = False

    async def poll(self) -> None:
        if self._list_routes():
            self._has_gap |= not self._is_logging()
            await asyncio.to_thread(self._log.poll)
            self.on_responses(self._log.take_responses())

    def sample(self, *, is_whole_minute: bool) -> dict[SeriesKey, float]:
        """Return the requests and errors that `poll` has counted since the previous sample."""
        counts = self._log.take_counts()
        is_known = is_whole_minute and counts.is_complete and not self._has_gap
        self._has_gap = False
        values: dict[SeriesKey, float] = {}
        for served in self._list_routes():
            name, route_id = get_route_name(served), get_route_id(served)
            for metric, counter in ((REQUESTS, counts.requests), (ERRORS, counts.errors)):
                values[SeriesKey(served.owner, name, metric)] = counter[route_id] if is_known else UNKNOWN
        return values
