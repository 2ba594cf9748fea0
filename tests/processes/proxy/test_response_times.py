"""The percentiles that a coordinator computes from several real proxies match those of the load generator."""

import asyncio
import random
import statistics
import time
from contextlib import AsyncExitStack, closing

import aiohttp
import pytest
from aiohttp import web

from cloudless.adapters.caddy.request_log import RequestLog
from cloudless.agent.api.usage_history import AgentUsage
from cloudless.agent.usage_history.route_sampler import RouteSampler
from cloudless.coordinator.api.monitoring.usage_history.agent_queries import CollectedHistory, HistoryQuery
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.response_times import find_bucket
from cloudless.core.monitoring.usage_history.route_traffic import sum_routes
from cloudless.core.monitoring.usage_history.series import MINUTE_MS
from tests.processes.proxy.rig import Node, route, service
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.integration

DELAYS_MS_BY_PROXY = ([30] * 90, [150] * 90, [150] * 5 + [1500] * 15)
"""Neither the median nor the 95th percentile of all requests is near the average of those of the proxies."""
VISITORS = 10
STREAMS_PER_PROXY = 10
QUERY = HistoryQuery(since_ms={"shop/web": 0}, now_ms=100 * MINUTE_MS, steps=1)


async def start_proxy(stack, data_dir, streams_end):
    """Return the node and its sampler, which has counted no request."""

    async def respond(request):
        if request.path == "/ws":
            await (socket := web.WebSocketResponse()).prepare(request)
            await socket.receive()
            return socket
        if request.path == "/events":
            await (stream := web.StreamResponse(headers={"Content-Type": "text/event-stream"})).prepare(request)
            await stream.write(b"data: first\n\n")
            await streams_end.wait()
            return stream
        await asyncio.sleep(int(request.query.get("ms", 0)) / 1000)
        return web.Response(text="page")

    data_dir.mkdir()
    node = await stack.enter_async_context(Node(data_dir))
    await node.apply(service("web", [await node.start_task(handler=respond)], route("app.test", allow_http=True)))
    await node.until_served()
    log = stack.enter_context(closing(RequestLog(node.home.path)))
    sampler = RouteSampler(log, node.proxy.list_routes, node.proxy.is_logging_requests)
    await node.send_raw("/", "app.test")  # returns after Caddy has written the line
    await sampler.poll()
    sampler.sample(is_whole_minute=True)
    return node, sampler


async def generate_load(client, nodes):
    """Return the response times that the visitors have measured."""
    pending = [(node, ms) for node, delays_ms in zip(nodes, DELAYS_MS_BY_PROXY, strict=True) for ms in delays_ms]
    random.Random(1).shuffle(pending)
    times_ms = []

    async def visit():
        while pending:
            node, delay_ms = pending.pop()
            started_s = time.monotonic()
            async with client.get(**node.aim(f"https://app.test/page?ms={delay_ms}")) as response:
                times_ms.append(1000 * (time.monotonic() - started_s))
                assert await response.text() == "page"

    await asyncio.gather(*(visit() for _ in range(VISITORS)))
    return times_ms


async def read_traffic(samplers, request_counts):
    """Wait until each proxy has logged its requests, and merge the minute as a coordinator does."""
    collected = CollectedHistory()
    for number, (sampler, count) in enumerate(zip(samplers, request_counts, strict=True)):
        async with asyncio.timeout(DEADLINE_S):
            while sampler.totals["shop/web", "app.test"].requests < count:
                await sampler.poll()
                await asyncio.sleep(0.02)
        history = UsageHistory()
        history.record(QUERY.last_minute, sampler.sample(is_whole_minute=True))
        collected.add(f"n{number}", QUERY, await AgentUsage(history, None).ReadRecordedUsage(QUERY.to_request(), None))
    (traffic,) = sum_routes(collected.nodes.values())["shop/web", "app.test"]
    return traffic


@pytest.mark.usefixtures("chosen_caddy")
async def test_percentiles_are_within_one_bucket_of_the_visitors_and_ignore_streams(tmp_path):
    streams_end = asyncio.Event()
    async with AsyncExitStack() as stack:
        nodes, samplers = zip(*[await start_proxy(stack, tmp_path / name, streams_end) for name in "abc"], strict=True)
        earlier = [sampler.totals["shop/web", "app.test"].requests for sampler in samplers]
        client = await stack.enter_async_context(aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)))
        sockets = [await client.ws_connect(**node.aim("https://app.test/ws")) for node in nodes * STREAMS_PER_PROXY]
        streams = [await client.get(**node.aim("https://app.test/events")) for node in nodes * STREAMS_PER_PROXY]
        times_ms = await generate_load(client, nodes)
        streams_end.set()
        await asyncio.gather(*(socket.close() for socket in sockets), *(stream.read() for stream in streams))
        sent = [len(delays_ms) + 2 * STREAMS_PER_PROXY for delays_ms in DELAYS_MS_BY_PROXY]
        traffic = await read_traffic(samplers, list(map(sum, zip(earlier, sent, strict=True))))
    assert (traffic.requests, traffic.errors, traffic.is_partial) == (sum(sent), 0, False)
    assert sum(traffic.buckets) == len(times_ms)
    measured_ms = statistics.quantiles(times_ms, n=100)
    for percent in (50, 95):
        estimate_ms = traffic.estimate_percentile_ms(percent / 100)
        print(
            f"p{percent}: {estimate_ms:.0f} ms, and {measured_ms[percent - 1]:.0f} ms at the visitors"
        )  # shown with -s
        assert abs(find_bucket(estimate_ms) - find_bucket(measured_ms[percent - 1])) <= 1
