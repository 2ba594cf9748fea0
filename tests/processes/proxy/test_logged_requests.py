"""Read `LoggedRequest` from the log of a real Caddy."""

import asyncio
import time
from dataclasses import replace

import aiohttp
import pytest
from aiohttp import web

from cloudless.adapters.caddy.admin_client import read_metadata
from cloudless.adapters.caddy.request_log import RequestLog
from cloudless.agent.usage_history.route_sampler import RouteSampler
from cloudless.core.model import ForwardAuth, RequestLogMode
from cloudless.core.monitoring.usage_history.response_times import BUCKET_METRICS
from cloudless.core.monitoring.usage_history.series import ERRORS, REQUESTS
from cloudless.core.network.proxy.caddy_config_snippets import OWN
from cloudless.core.network.proxy.config import HANDOVER_S
from cloudless.core.network.proxy.log_lines import UPLOAD_BYTES
from cloudless.core.network.requests.logged_request import Cause
from cloudless.core.network.service_map import MappedMaintenance
from tests.free_ports import free_ports
from tests.processes.proxy import hold_fixtures
from tests.processes.proxy.hold_fixtures import APP
from tests.processes.proxy.rig import route, service
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.integration

PAUSE_MS = 200
MASKED = {
    "/reset/MQ/c3x9ab-0f1e2d3c4b5a69788796a5b4c3d2e1f0/": "/reset/MQ/***/",
    "/password/reset/" + "5d41402abc4b2a76" * 4: "/password/reset/***",
    "/users/confirm/xK9_mPq2-RtY7vBn4LsW": "/users/confirm/***",
    "/blobs/eyJfcmFpbHMiOnsiZGF0YSI6MX19--a94a8fe5ccb19ba61c4c/report.pdf": "/blobs/***/report.pdf",
    "/index.php/s/kTwpdmFaygseQrx/download": "/index.php/s/***/download",
    "/bot123456:ABC-DEF1234ghIkl-zyx57W2v1u123ew11/hook": "/***/hook",
    "/t/eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxMjM0In0.dBjftJeZ4CVP-mB92K27uhbUJU1p1r": "/t/***.***.***",
    "/orders/123e4567-e89b-12d3-a456-426614174000": "/orders/***",
    "/unsubscribe/jo.doe%2Bnews%40example.org/now": "/unsubscribe/***/now",
    "/cart;jsessionid=secret": "/cart;***",
    "/cart%3Fkey=secret": "/cart?***",
    "/caf%C3%A9/%1B%0A%22": '/café/\x1b\n"',
    "/" + "long/" * 20_000: "/" + "long/" * 39 + "long…",
}
READABLE = (
    "/blog/2024/how-to-deploy-k8s-on-2nd-hand-servers",
    "/orders/1234567/items",
    "/files/IMG_20240101_123456.pdf",
    "/helloworld.Greeter/GetUserProfileById",
    "/wiki/List_of_HTTP_status_codes",
    "/@alice/logo@2x.pdf",
)


class Reader:
    """A sampler whose archive is a list."""

    def __init__(self, node, position=None):
        async def find_position():
            return position

        proxy, self.log, self.batches = node.proxy, RequestLog(node.home.path), []
        self.sampler = RouteSampler(
            self.log, proxy.list_routes, proxy.is_logging_requests, get_addresses=proxy.get_task_addresses
        )
        self.sampler.on_requests, self.sampler.find_position = self._store, find_position

    @property
    def requests(self):
        return [request for batch in self.batches for request in batch.requests]

    async def find(self, path):
        async with asyncio.timeout(DEADLINE_S):
            while not (found := [request for request in self.requests if request.path == path]):
                await self.sampler.poll()
        (request,) = found
        return request

    def sample(self, name):
        return {key.metric: n for key, n in self.sampler.sample(is_whole_minute=True).items() if key.route == name}

    async def _store(self, batch):
        self.batches.append(batch)


@pytest.fixture
def start_reader(node):
    async def start(position=None):
        readers.append(reader := Reader(node, position))
        await reader.sampler.poll()
        reader.sampler.sample(is_whole_minute=False)
        return reader

    readers = []
    yield start
    for reader in readers:
        reader.log.close()


async def serve(node, *services):
    await node.apply(*services)
    await node.until_served()


def read_files(node):
    return b"".join(path.read_bytes() for path in (node.home.path / OWN).iterdir() if path.is_file()).decode()


async def test_a_line_has_the_request_but_nothing_private(node, start_reader):
    port = await node.start_task()
    routes = (
        APP,
        route("app.test", "/api", strip_path=True),
        route("app.test", "/off", request_log=RequestLogMode.OFF, allow_http=True),
        route("app.test", "/known", request_log=RequestLogMode.ADDRESSES, allow_http=True),
    )
    await serve(node, service("web", [port], *routes))
    reader, before_ms = await start_reader(), time.time() * 1000 - 1
    headers = {"Cookie": "a=secret", "X-Request-Id": "secret", "User-Agent": "secret"}
    answer = await node.ask("https://app.test/api/orders?key=secret", "secret", headers)
    request = await reader.find("/api/orders")
    assert request.id == answer.headers["X-Request-Id"]
    assert (request.owner, request.route, request.method, request.status) == ("shop/web", "app.test/api", "POST", 200)
    assert (request.task_id, request.cause, request.held_ms, request.client) == (f"web-{port}", Cause.NONE, 0, "")
    assert 0 < request.response_ms < request.duration_ms
    assert before_ms <= request.time_ms <= time.time() * 1000

    for path in ("/off/secret", "/app.css", "/anonymous"):
        await node.send_raw(path, "app.test", source="127.0.0.77")
    await node.send_raw("/known", "app.test", source="127.0.0.88")
    assert (await reader.find("/known")).client == "127.0.0.88"
    assert [request.path for request in reader.requests[-3:]] == ["/api/orders", "/anonymous", "/known"]
    values = reader.sample("app.test/off")
    assert values[REQUESTS] == sum(values[metric] for metric in BUCKET_METRICS) == 1
    assert reader.sampler.totals["shop/web", "app.test/off"].by_class == {2: 1}
    assert not [text for text in ("secret", "127.0.0.77", "json") if text in read_files(node)]


async def test_caddy_masks_tokens_before_it_writes_a_path(node, start_reader):
    await serve(node, service("web", [await node.start_task()], APP))
    reader = await start_reader()
    for path in (*MASKED, *READABLE):
        await node.send_raw(path, "app.test")
    await reader.find(READABLE[-1])
    paths = [request.path for request in reader.requests if request.path != "/"]
    assert paths == [*MASKED.values(), *READABLE]
    assert "eyJ" not in read_files(node)


async def test_proxy_errors_have_a_cause_and_maintenance_is_not_counted(node, start_reader):
    port, (closed_port,) = await node.start_task(), free_ports(1)
    await serve(
        node,
        service("web", [port], APP, route("app.test", "/login", basic_auth="logins")),
        service("down", [], route("app.test", "/down")),
        service("deaf", [closed_port], route("app.test", "/deaf")),
        replace(service("closed", [port], route("app.test", "/closed")), maintenance=MappedMaintenance()),
    )
    reader = await start_reader()
    expected = {
        "/crash": (502, Cause.CONNECTION_LOST, f"web-{port}", True),
        "/login": (401, Cause.NONE, "", False),
        "/down/text": (503, Cause.NO_TASK, "", False),
        "/down/html": (503, Cause.NO_TASK, "", False),
        "/down/app.css": (503, Cause.NO_TASK, "", False),
        "/deaf": (502, Cause.CONNECT_FAILED, f"deaf-{closed_port}", False),
        "/closed/html": (503, Cause.MAINTENANCE, "", False),
    }
    for path, outcome in expected.items():
        answer = await node.ask(f"https://app.test{path}", headers={"Accept": f"text/{path.rpartition('/')[2]}"})
        request = await reader.find(path)
        assert (request.status, request.cause, request.task_id, request.response_ms is not None) == outcome, path
        assert request.id == answer.headers["X-Request-Id"]
    values = reader.sample("app.test/closed")
    assert values[REQUESTS] == values[ERRORS] == 0


async def test_a_client_that_gives_up_counts_with_its_wait(node, start_reader):
    port = await node.start_task()
    await serve(node, service("web", [port], APP))
    reader = await start_reader()
    waiting = asyncio.create_task(node.send_raw("/slow", "app.test", "X-Request-Id: own"))
    await until(lambda: node.bodies["/slow"])
    await asyncio.sleep(PAUSE_MS / 1000)
    waiting.cancel()
    request = await reader.find("/slow")
    assert (request.status, request.cause, request.task_id) == (499, Cause.CLIENT_LEFT, f"web-{port}")
    assert request.response_ms >= PAUSE_MS


async def test_streams_uploads_and_broken_responses_have_no_response_time(node, start_reader):
    async def respond(request):
        if not request.path.startswith("/parts"):
            return await node._answer(request)
        media_type = "text/event-stream" if request.path == "/parts/events" else "text/plain"
        await (stream := web.StreamResponse(headers={"Content-Type": media_type})).prepare(request)
        await stream.write(b"line\n")
        await asyncio.sleep(PAUSE_MS / 1000)
        if request.path == "/parts/broken":
            request.transport.abort()
        return stream

    port = await node.start_task(handler=respond)
    await serve(node, service("web", [port], APP))
    reader = await start_reader()
    async with aiohttp.ClientSession() as client:
        await (await client.ws_connect(**node.aim("http://app.test/ws"))).close()
        (await client.get(**node.aim("http://app.test/stream", {"Accept": "text/event-stream"}))).close()
    await node.ask("http://app.test/upload", "x" * (UPLOAD_BYTES + 1))
    for path in ("/parts/events", "/parts/broken", "/parts/download"):
        await node.send_raw(path, "app.test")
    for path in ("/ws", "/stream", "/upload", "/parts/events"):
        request = await reader.find(path)
        assert (request.response_ms, request.cause) == (None, Cause.NONE), path
    assert (await reader.find("/ws")).task_id == f"web-{port}"
    broken, download = await reader.find("/parts/broken"), await reader.find("/parts/download")
    assert (broken.status, broken.cause, broken.response_ms) == (200, Cause.INTERRUPTED, None)
    assert min(broken.duration_ms, download.duration_ms) >= PAUSE_MS
    assert download.response_ms < download.duration_ms


async def test_a_held_request_names_its_task_and_its_hold_is_not_response_time(node, start_reader):
    private = replace(APP, forward_auth=ForwardAuth(url="http://sso"))
    sso = hold_fixtures.web([await node.start_task()], route("sso.test"), name="sso")
    port = await hold_fixtures.start_gap(node, private, others=[sso])
    reader = await start_reader()
    held = await hold_fixtures.hold(node, node.ask("https://app.test/held"))
    left = await hold_fixtures.hold(node, node.send_raw("/left", "app.test"))
    await asyncio.sleep(PAUSE_MS / 1000)
    left.cancel()
    request = await reader.find("/left")
    assert (request.status, request.cause, request.task_id, request.response_ms) == (499, Cause.CLIENT_LEFT, "", None)
    assert request.held_ms >= PAUSE_MS
    await node.apply(hold_fixtures.web([port], private), sso)
    await held
    await node.apply(hold_fixtures.web([await node.start_task()], private), sso)
    request = await reader.find("/held")
    assert (request.status, request.cause, request.task_id) == (200, Cause.NONE, f"web-{port}")
    assert PAUSE_MS <= request.held_ms <= request.duration_ms - request.response_ms


async def test_a_request_that_forward_authentication_rejects_has_no_task(node, start_reader):
    async def authenticate(request):
        return web.Response(status=403 if request.headers["X-Forwarded-Uri"] == "/denied" else 200)

    sso = service("sso", [await node.start_task(handler=authenticate)])
    await serve(
        node, service("web", [await node.start_task()], replace(APP, forward_auth=ForwardAuth(url="http://sso"))), sso
    )
    reader = await start_reader()
    answer = await node.ask("https://app.test/denied")
    request = await reader.find("/denied")
    assert (request.status, request.task_id, request.response_ms) == (403, "", None)
    assert request.id == answer.headers["X-Request-Id"]


async def test_the_log_continues_across_a_restart_of_the_agent(node, start_reader):
    site = service("web", [await node.start_task()], APP)
    await serve(node, site)
    reader = await start_reader()
    await node.send_raw("/before", "app.test")
    await reader.find("/before")
    await asyncio.sleep(HANDOVER_S + 1)
    metadata = await read_metadata(node.home, DEADLINE_S)
    await node.stop_agent()
    await node.send_raw("/meanwhile", "app.test")
    await node.start_agent()
    await serve(node, site)
    assert await read_metadata(node.home, DEADLINE_S) == metadata
    successor = await start_reader(reader.batches[-1].position)
    assert (await successor.find("/meanwhile")).task_id == site.tasks[0].id
    assert {request.path for request in successor.requests} <= {"/meanwhile", "/"}
    assert not any(batch.lost for batch in successor.batches)
