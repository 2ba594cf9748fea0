"""A proxy's log that the test writes, and the sampler that reads it."""

import json
import os

from cloudless.adapters.caddy.request_log import RequestLog
from cloudless.agent.usage_history.route_sampler import RouteSampler
from cloudless.core.model import Route
from cloudless.core.network.proxy.request_log import REQUEST_LOG, get_route_id
from cloudless.core.network.proxy.served_routes import ServedRoute
from cloudless.core.network.proxy.task_addresses import TaskAddresses

SHOP, BLOG = (ServedRoute(owner=f"{n}/web", route=Route(hosts=(f"{n}.test",)), upstream=n) for n in ("shop", "blog"))
MS = 1_000_000


def format_line(time_ms, served=SHOP, **fields):
    """Return a line as Caddy writes it. The ID is derived from the time."""
    times = {"ts": time_ms * MS, "start": (time_ms - 30) * MS, "duration": 30 * MS, "latency": 20 * MS}
    request = {"uuid": f"id-{time_ms}", "method": "GET", "path": "/", "page": "8a5edab2", "bytes_read": 0}
    response = {"status": 200, "route": get_route_id(served), "task": "10-0-0-1._host.cloudless.:80", "events": ""}
    return json.dumps(times | request | response | fields, separators=(",", ":")) + "\n"


class Host:
    def __init__(self, proxy_dir):
        self.proxy_dir, self.path = proxy_dir, proxy_dir / REQUEST_LOG
        self.path.parent.mkdir()
        self.path.touch()
        self.log, self.routes, self.addresses, self.rotations = RequestLog(proxy_dir), [SHOP, BLOG], TaskAddresses(), 0

    async def start_agent(self, position=None):
        async def find_position():
            return position

        async def store(batch):
            self.batches.append(batch)

        self.log.close()
        self.log, self.batches, self.responses = RequestLog(self.proxy_dir), [], []
        self.sampler = RouteSampler(self.log, lambda: self.routes, lambda: True, get_addresses=lambda: self.addresses)
        self.sampler.on_requests, self.sampler.find_position = store, find_position
        self.sampler.on_responses = self.responses.extend
        await self.sampler.poll()

    def write(self, *lines):
        with self.path.open("a") as log:
            log.writelines(line if isinstance(line, str) else format_line(line) for line in lines)

    def rotate(self, at_ms):
        for previous in self.path.parent.glob("requests-*"):
            previous.unlink()
        self.rotations += 1
        os.utime(self.path, ns=(at_ms * MS, at_ms * MS))
        self.path.rename(self.path.with_name(f"requests-{self.rotations}-size.log"))
        self.path.touch()

    def list_requests(self):
        return [request for batch in self.batches for request in batch.requests]

    def list_times(self):
        return [request.time_ms for request in self.list_requests()]

    def list_losses(self):
        return [lost for batch in self.batches for lost in batch.lost]

    def sample(self):
        values = self.sampler.sample(is_whole_minute=True)
        return {key.metric: value for key, value in values.items() if key.owner == SHOP.owner and value}
