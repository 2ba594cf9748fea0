"""The proxy reports the requests that it still has in flight to a removed task, and finishes them at a shutdown."""

import asyncio

import aiohttp
import pytest

from cloudless.adapters.caddy.process import find_process
from cloudless.adapters.caddy.versions import TESTED_VERSION
from tests.processes.proxy.hold_fixtures import web
from tests.processes.proxy.rig import HOST, route, service
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.integration

APP = route("app.test", allow_http=True)


async def start_slow_request(node, name="slow", **headers):
    request = asyncio.create_task(node.ask("http://app.test/slow", name, headers))
    await until(lambda: node.bodies[name])
    return request


async def test_a_removed_task_is_busy_with_requests_but_not_with_streams_or_idle_connections(node):
    old, new = await node.start_task(), await node.start_task()
    await node.apply(service("app", [old], APP))
    await node.until_served()
    async with aiohttp.ClientSession() as client:
        websocket = await client.ws_connect(**node.aim("http://app.test/ws"))
        events = await client.get(**node.aim("http://app.test/stream", {"Accept": "text/event-stream"}))
        grpc = await client.post(**node.aim("http://app.test/stream", {"Content-Type": "application/grpc+proto"}))
        await (await client.get(**node.aim("http://app.test/"))).read()
        await node.apply(service("app", [new], APP))
        assert node.proxy.requests.busy_task_ids == set()

        with_deadline = {"Content-Type": "application/grpc", "Grpc-Timeout": "5S"}
        for name, headers, task, other in (("plain", {}, new, old), ("unary", with_deadline, old, new)):
            node.finish_slow.clear()
            await node.apply(service("app", [task], APP))
            request = await start_slow_request(node, name, **headers)
            await node.apply(service("app", [other], APP))
            assert node.proxy.requests.busy_task_ids == {f"app-{task}"}
            node.finish_slow.set()
            assert (await request).seen["port"] == task
            await until(lambda: not node.proxy.requests.busy_task_ids)

        await websocket.send_str("still open")
        assert await websocket.receive_str() == "still open"
        assert await events.content.readline() == await grpc.content.readline() == b"line\n"


async def test_at_a_shutdown_the_proxy_closes_its_ports_and_finishes_its_requests_but_not_its_streams(node):
    async def is_refused():
        try:
            (await asyncio.open_connection(HOST, node.http))[1].close()
        except ConnectionRefusedError:
            return True
        return False

    await node.apply(service("app", [await node.start_task()], APP))
    await node.until_served()
    process = find_process(node.home)
    assert process.read_version(None) == TESTED_VERSION
    assert node.proxy.list_conditions() == []
    process.release()
    async with aiohttp.ClientSession() as client, asyncio.timeout(DEADLINE_S):
        events = await client.get(**node.aim("http://app.test/stream", {"Accept": "text/event-stream"}))
        request = await start_slow_request(node)
        closing = asyncio.create_task(node.proxy.close(3600))
        while not await is_refused():
            await asyncio.sleep(0.05)
        assert not closing.done()
        node.finish_slow.set()
        assert (await request).status == events.status == 200
        await closing
    assert (node.pid, node.told.http_port, node.told.proxy_fault) == (None, 0, "")


async def test_the_last_task_of_a_held_route_is_drained_without_waiting_for_caddys_cache(node, monkeypatch):
    task = await node.start_task()
    await node.apply(web([task]))
    await node.until_served()
    request = await start_slow_request(node)
    monkeypatch.setattr("cloudless.agent.network.proxy.proxy.UPSTREAM_EXPIRY_S", 3600)
    async with asyncio.timeout(DEADLINE_S):
        await node.apply(web([]))
    assert node.proxy.requests.busy_task_ids == {f"web-{task}"}
    held = asyncio.create_task(node.ask("http://app.test/"))
    await until(node.proxy.count_held_requests)
    node.finish_slow.set()
    assert (await request).seen["port"] == task
    successor = await node.start_task()
    await node.tasks.pop(task).cleanup()  # A drained task stops first, so Caddy's cache cannot lead to it.
    await node.apply(web([successor]))
    assert (await held).seen["port"] == successor
