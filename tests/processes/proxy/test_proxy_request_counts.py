"""Count the requests of each route from the log of a real Caddy."""

import json
from contextlib import closing

import pytest

from cloudless.adapters.caddy.request_log import RequestLog
from cloudless.agent.usage_history.route_sampler import RouteSampler
from cloudless.core.network.proxy.request_log import REQUEST_LOG
from cloudless.core.usage_history.series import ERRORS, REQUESTS
from tests.processes.proxy.rig import route, service

pytestmark = pytest.mark.integration


async def test_requests_and_errors_are_counted_by_route_across_a_reload(node):
    port = await node.start_task()
    web = service("web", [port], route("app.test", allow_http=True), route("*.wild.test", allow_http=True))
    api = service("api", [], route("app.test", "/api", allow_http=True))
    ready = service("ready", [port], route("app.test", "/ready"))
    await node.apply(web, api, ready)
    await node.until_served("https://app.test/ready")
    with closing(RequestLog(node.home.path)) as log:
        sampler = RouteSampler(log, node.proxy.list_routes, lambda: True)
        await sampler.poll()
        log.take_counts()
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
    assert {key: count for key, count in values.items() if key.owner != "shop/ready"} == {
        ("shop/web", "app.test", REQUESTS): 3,
        ("shop/web", "app.test", ERRORS): 1,
        ("shop/web", "*.wild.test", REQUESTS): 2,
        ("shop/web", "*.wild.test", ERRORS): 0,
        ("shop/api", "app.test/api", REQUESTS): 1,
        ("shop/api", "app.test/api", ERRORS): 1,
    }
    lines = (node.home.path / REQUEST_LOG).read_text().splitlines()
    assert {field for line in lines for field in json.loads(line)} == {"status", "route"}
