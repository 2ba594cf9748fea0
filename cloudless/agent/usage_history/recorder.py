"""Add a sample to the usage history at the end of every minute, even while no coordinator is reachable.

The history takes at most 10 MB of memory, which is enough for about 1,500 workloads and routes. If several hundred of
them are busy, the newest ones lose their response times. It survives a restart, but a crash loses up to five minutes.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from loguru import logger

from cloudless.agent.usage_history.history_file import load_history, save_history
from cloudless.agent.usage_history.resource_sampler import ResourceSampler
from cloudless.agent.usage_history.route_sampler import RouteSampler
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.response_times import BUCKET_METRICS, find_bucket
from cloudless.core.monitoring.usage_history.series import DAY, MINUTE_MS, SeriesKey
from cloudless.core.network.proxy.log_digest import LONG_POLL_MS
from cloudless.core.network.proxy.pile_ups import is_slowdown
from cloudless.core.network.proxy.request_log import get_route_id, get_route_name
from cloudless.core.network.proxy.served_routes import ServedRoute
from cloudless.ports import Clock

POLL_MS = 5000
"""The interval for reading the proxy's request log. Caddy rotates the log after about 50,000 requests."""
SAVE_MINUTES = 5
"""A crash loses at most this much history."""
_FAST_BUCKETS = slice(find_bucket(LONG_POLL_MS) + 1)


class UsageRecorder:
    def __init__(self, data_dir: Path, resources: ResourceSampler, routes: RouteSampler, clock: Clock) -> None:
        self.history = UsageHistory()
        self._data_dir = data_dir
        self._resources = resources
        self.routes = routes
        self._clock = clock
        self._minute = clock.wall_ms() // MINUTE_MS
        self._has_sampled = False
        self._unsaved_minutes = 0

    async def load(self) -> None:
        self.history = await asyncio.to_thread(load_history, self._data_dir)

    async def run(self) -> None:
        while True:
            await self._clock.sleep((POLL_MS - self._clock.wall_ms() % POLL_MS) / 1000)
            try:
                await self.poll()
            except Exception:  # a failure of the graphs must not stop the agent
                logger.exception("cannot record the usage history")

    async def poll(self) -> None:
        await self.routes.poll()
        previous, self._minute = self._minute, self._clock.wall_ms() // MINUTE_MS
        if self._minute == previous:
            return
        requests = self.routes.sample(is_whole_minute=self._has_sampled and self._minute == previous + 1)
        self._has_sampled = True
        self.history.record(self._minute - 1, await self._resources.sample() | requests)
        self._unsaved_minutes += 1
        if self._unsaved_minutes >= SAVE_MINUTES:
            await self.save()

    def has_been_fast(self, served: ServedRoute) -> bool:
        """Return whether a route has had a fast response since the agent started, or in the last day."""
        if get_route_id(served) in self.routes.fast_route_ids:
            return True
        route = served.owner, get_route_name(served)
        recorded = (self.history.series.get(SeriesKey(*route, metric)) for metric in BUCKET_METRICS[_FAST_BUCKETS])
        return any(max(series.day) > 0 for series in recorded if series is not None)

    def is_slower_than_usual(self, served: ServedRoute) -> bool:
        """Compare a route's response times in the current minute with its history of the last day."""
        route = served.owner, get_route_name(served)
        recorded = [self.history.series.get(SeriesKey(*route, metric)) for metric in BUCKET_METRICS]
        buckets = [series.read(DAY, self._minute) if series else [0.0] * DAY.steps for series in recorded]
        earlier = [[max(count, 0.0) for count in counts] for counts in zip(*buckets, strict=True)]
        return is_slowdown(self.routes.get_unsampled_counts(served).buckets, earlier)

    async def save(self) -> None:
        if self._unsaved_minutes:
            self._unsaved_minutes = 0
            await asyncio.to_thread(save_history, self._data_dir, self.history)
