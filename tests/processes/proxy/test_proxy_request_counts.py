"""Count the requests of each route from the log of a real Caddy."""

import os
from contextlib import closing
from dataclasses import replace

import aiohttp
import pytest

from cloudless.adapters.caddy.admin_client import read_metadata
from cloudless.adapters.caddy.request_log import RequestLog
from cloudless.agent.usage_history.route_sampler import RouteSampler
from cloudless.core.model import RequestLogMode
from cloudless.core.monitoring.usage_history.series import ERRORS, REQUESTS
from cloudless.core.network.proxy.request_log import REQUEST_LOG, REQUEST_LOG_MB
from tests.processes.proxy.rig import route, service
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.integration


async def test_requests_and_errors_are_counted_by_route_across_a_reload(node):
    port = await node.start_task()
    web = service("web", [port], route("app.test", allow_http=True), route("*.wild.test", allow_http=True))
    api = service("api", [], route("app.test", "/api", allow_http=True))
    ready = service("ready", [port], route("app.test", "/ready"))
    await node.apply(web, api, ready)
    await node.until_served("https://app.test/ready")
    with closing(RequestLog(node.home.path)) as log:
        sampler = RouteSampler(log, node.proxy.list_routes, node.proxy.is_logging_requests)
        await sampler.poll()
        sampler.sample(is_whole_minute=False)
        # `send_raw` waits until the connection is closed, which happens after Caddy has logged the request.
        statuses = [(await node.send_raw(path, "app.test")).status for path in ("/", "/crash", "/api/private")]
        assert statuses == [200, 502, 503]
        await node.apply(web, api, service("ready", [port], route("new.test", allow_http=True)))
        await node.until_served("http://new.test/")
        for host in ("a.wild.test", "b.wild.test", "unrouted.test"):
            await node.send_raw("/", host)
        await node.send_raw("/", "app.test", tls=True)
        await sampler.poll()
        values = sampler.sample(is_whole_minute=True)
    counts = {key: count for key, count in values.items() if key.metric in (REQUESTS, ERRORS)}
    assert {key: count for key, count in counts.items() if key.owner != "shop/ready"} == {
        ("shop/web", "app.test", REQUESTS): 3,
        ("shop/web", "app.test", ERRORS): 1,
        ("shop/web", "*.wild.test", REQUESTS): 2,
        ("shop/web", "*.wild.test", ERRORS): 0,
        ("shop/api", "app.test/api", REQUESTS): 1,
        ("shop/api", "app.test/api", ERRORS): 1,
    }


async def serve(node):
    await node.apply(service("web", [await node.start_task()], route("app.test", allow_http=True)))
    await node.until_served()


async def test_the_log_can_be_turned_off_without_closing_a_websocket(node):
    await serve(node)
    async with aiohttp.ClientSession() as client, client.ws_connect(**node.aim("http://app.test/ws")) as socket:
        await until(node.proxy.is_logging_requests)
        metadata = await read_metadata(node.home, DEADLINE_S)
        await node.start_agent()
        await serve(node)
        assert await read_metadata(node.home, DEADLINE_S) == metadata
        node.settings = replace(node.settings, proxy_request_log=False)
        await node.start_agent()
        await serve(node)
        assert not node.proxy.is_logging_requests()
        assert not (node.home.path / REQUEST_LOG).exists()
        await socket.send_str("open")
        assert await socket.receive_str() == "open"


@pytest.mark.parametrize("block", [os.mkfifo, lambda path: path.touch(0o400)], ids=["fifo", "read-only"])
async def test_a_log_that_cannot_be_opened_does_not_stop_the_proxy(node, block):
    node.home.prepare()
    block(node.home.path / REQUEST_LOG)
    await serve(node)
    assert not node.proxy.is_logging_requests()
    (node.home.path / REQUEST_LOG).unlink()
    await until(node.proxy.is_logging_requests)


async def test_the_files_of_a_proxy_without_an_agent_stay_bounded(node, monkeypatch):
    monkeypatch.setattr("cloudless.agent.network.proxy.proxy._find_user", lambda: None)
    monkeypatch.setattr("cloudless.adapters.caddy.process.FILE_BYTES_MAX", 2000)
    await node.start_agent()
    log = node.home.path / REQUEST_LOG
    node.home.prepare_log(REQUEST_LOG)
    os.truncate(log, REQUEST_LOG_MB << 20)
    (previous := log.with_name("requests-2026-01-01T00-00-00.000-size.log")).touch()
    await serve(node)
    await node.stop_agent()
    # The lowered limit also makes the writes to the new log fail.
    assert {(await node.send_raw("/", "app.test")).status for _ in range(100)} == {200}
    assert log.stat().st_size == (node.home.path / "output").stat().st_size == 2000
    await until(lambda: not previous.exists())


async def test_a_former_proxy_deletes_its_log_when_a_route_turns_its_log_off(node):
    await serve(node)
    log = node.home.path / REQUEST_LOG
    await node.apply(*node.map.services, chosen=False)
    await until(lambda: node.pid is None)
    assert log.exists()
    await node.apply(service("web", [], route("app.test", request_log=RequestLogMode.OFF)), chosen=False)
    await until(lambda: not list(log.parent.glob("requests*")))
    assert node.proxy.get_unlogged_routes() == {("shop/web", "app.test")}
    await serve(node)
    await until(node.proxy.is_logging_requests)
    await node.send_raw("/again", "app.test")
    assert "/again" in log.read_text()
