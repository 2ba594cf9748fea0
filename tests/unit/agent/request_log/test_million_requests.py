"""A flood through the real parser and archive stays within the size and memory limits, and spares other projects."""

import asyncio
import json
import random
import time
import uuid
from contextlib import closing

import psutil
import pytest

from cloudless.adapters.caddy.request_log import RequestLog
from cloudless.agent.request_log.archive import SIZE_MAX_MB
from cloudless.agent.usage_history.route_sampler import RouteSampler
from cloudless.core.network.proxy.request_log import REQUEST_LOG, get_route_id
from tests.unit.agent.request_log.storing_node import START_MS, StoringNode, serve

pytestmark = pytest.mark.slow

FILE_LINES = 50_000
GROWTH_MB_MAX = 30
"""The part of the agent's 100 MB that an idle agent leaves free."""


def write_log(path, routes, first, count):
    """Replace Caddy's file with 400 requests per second. Return the first ID."""
    route_ids = [get_route_id(served) for served in routes]
    path.unlink(missing_ok=True)
    with path.open("w") as file:
        for number in range(first, first + count):
            end_ns, duration_ns = START_MS * 10**6 + number * 2_500_000, random.randrange(10**6, 10**8)
            entry = {
                "ts": end_ns,
                "start": end_ns - duration_ns,
                "duration": duration_ns,
                "latency": duration_ns - random.randrange(10**5),
                "bytes_read": 0,
                "status": 200,
                "uuid": str(uuid.uuid4()),
                "route": random.choice(route_ids),
                "method": "GET",
                "path": f"/{random.choice(('orders', 'products', 'users'))}/{random.randrange(100_000)}",
                "page": f"{random.getrandbits(32):08x}",
                "task": "10.0.0.1:20001",
            }
            file.write(json.dumps(entry, separators=(",", ":")) + "\n")
            if number == first:
                first_id = entry["uuid"]
    return first_id


async def sample_memory(samples_mb):
    while True:
        samples_mb.append(psutil.Process().memory_info().rss / 2**20)
        await asyncio.sleep(0.05)


async def test_a_million_requests_fit_and_more_evict_only_their_own_project(tmp_path):
    node = await StoringNode(tmp_path).start()
    node.routes = [serve("blog/web", "blog.test"), *(serve(f"shop/web-{n}", f"{n}.shop.test") for n in range(20))]
    path = tmp_path / REQUEST_LOG
    path.parent.mkdir(parents=True)
    samples_mb = []
    sampling = asyncio.create_task(sample_memory(samples_mb))
    with closing(RequestLog(tmp_path)) as log:
        sampler = RouteSampler(log, lambda: node.routes, lambda: True)
        sampler.on_requests = node.store.add
        write_log(path, node.routes[:1], 0, 1000)
        await sampler.poll()
        first_ids = []
        for first in range(1000, 1_600_000, FILE_LINES):
            first_ids.append(write_log(path, node.routes[1:], first, FILE_LINES))
            await sampler.poll()
            await node.settle()
            assert node.measure_bytes() <= SIZE_MAX_MB << 20
            if len(first_ids) * FILE_LINES == 1_000_000:
                print(f"a million requests: {node.measure_bytes() / 2**20:.0f} MiB")
                assert await node.list_ids(id=first_ids[0]) == first_ids[:1]
    for conditions, expected in (({"id": first_ids[-9]}, [first_ids[-9]]), ({"statuses": ["5xx"]}, [])):
        started_s = time.monotonic()
        assert await node.list_ids(**conditions) == expected
        print(f"search for {conditions}: {time.monotonic() - started_s:.1f} s")
    sampling.cancel()
    print(f"memory grew by {max(samples_mb) - samples_mb[0]:.0f} MiB")
    assert (len(await node.list_ids("blog")), await node.list_gaps("blog", limit=1)) == (1000, [])
    assert await node.list_gaps("shop", limit=1) == [("shop", "size")]
    assert max(samples_mb) - samples_mb[0] < GROWTH_MB_MAX
