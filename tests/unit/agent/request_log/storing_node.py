"""An agent's request store and its service, with a clock that the test sets."""

import time
import uuid
from collections import Counter
from types import SimpleNamespace

from cloudless.agent.api.request_log import AgentRequestLog
from cloudless.agent.logs.archive import LogArchive
from cloudless.agent.request_log.archive import RequestArchive
from cloudless.agent.request_log.store import RequestStore
from cloudless.core.model import Route
from cloudless.core.network.proxy.served_routes import ServedRoute
from cloudless.core.network.requests.logged_request import LoggedRequest
from cloudless.core.network.requests.request_batch import LogPosition, RequestBatch
from cloudless.rpc.v1.agent_request_log_pb2 import ReadStoredRequestsRequest, StoredRequestFilter

START_MS = int(time.time()) * 1000
DAY_MS = 86_400_000


def build_request(offset_ms, owner="shop/web", **fields):
    request = LoggedRequest(START_MS + offset_ms, str(uuid.uuid4()), owner, "shop.test", "GET", "/", 200, 5.0)
    return request._replace(**fields)


def serve(owner="shop/web", host="shop.test", **options):
    return ServedRoute(owner=owner, route=Route(hosts=(host,), port="http", **options), upstream="")


class StoringNode:
    def __init__(self, directory, name="n1"):
        self.name = name
        self.directory = directory / f"requests-{name}"
        self.offset_ms = 0
        self.routes = [serve()]
        self.unlogged_routes = frozenset()
        self.shortage = (0, 0)
        self.boot_id, self.is_logging = "first", False
        self.clock = SimpleNamespace(
            wall_ms=lambda: START_MS + self.offset_ms, monotonic_s=lambda: self.offset_ms / 1000
        )

    async def start(self, *, bytes_max=64 << 20, is_enabled=True):
        """Start an agent. The previous one, if any, has crashed."""
        files = LogArchive(self.directory, bytes_max=bytes_max, age_max_s=7 * 86_400, reserve_bytes=0)
        files.measure_shortage = lambda: self.shortage
        routes, unlogged_routes = lambda: self.routes, lambda: self.unlogged_routes
        self.store = RequestStore(
            RequestArchive(files),
            routes,
            unlogged_routes,
            self.clock,
            is_enabled=is_enabled,
            is_logging=lambda: self.is_logging,
            boot_id=self.boot_id,
        )
        self.service = AgentRequestLog(
            self.name, self.store, lambda: self.poll(), lambda: "" if is_enabled else "it is off"
        )
        await self.store.load()
        return self

    async def poll(self):
        pass

    async def add(self, requests, dropped=(), lost=()):
        position = LogPosition(requests[-1].time_ms, requests[-1].id)
        await self.store.add(RequestBatch(position, requests, Counter(dropped), list(lost)))

    async def flush(self):
        await self.store.flush()
        await self.settle()

    async def settle(self):
        """Wait for the due writes, however slow the machine is."""
        await self.store._writer.request()

    async def read(self, scope="", *, limit=2000, sequence=0, backward=False, **conditions):
        wanted = StoredRequestFilter(scopes={scope: 0}, **conditions)
        request = ReadStoredRequestsRequest(filter=wanted, limit=limit, sequence=sequence, backward=backward)
        return await self.service.ReadStoredRequests(request, None)

    async def list_ids(self, scope="", **options):
        return [line.id for line in (await self.read(scope, **options)).requests]

    async def list_gaps(self, scope="", **options):
        return [(gap.namespace, gap.reason) for gap in (await self.read(scope, **options)).omissions]

    def list_segments(self):
        return sorted(self.directory.glob("*/*.gz"))

    def measure_bytes(self):
        return sum(-(-path.stat().st_size // 4096) * 4096 for path in self.list_segments())


def get_ids(requests):
    return [request.id for request in requests]
