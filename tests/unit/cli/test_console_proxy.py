"""`cloudless console`: who may use it, and what it does when a coordinator is gone."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field

import aiohttp
import pytest

from cloudless.adapters.http.client import HttpClient
from cloudless.adapters.http.messages import JSON, HttpRequest, HttpResponse, StreamingResponse, WebSocketResponse
from cloudless.adapters.http.server import HttpServer
from cloudless.cli.console import coordinator_pool
from cloudless.cli.console.access_control import RequestAuthorizer
from cloudless.cli.console.coordinator_pool import CoordinatorPool
from cloudless.cli.console.proxy import Proxy
from cloudless.cli.console.server import check_loopback
from cloudless.errors import InvalidSpec
from tests.waiting import DEADLINE_S, NEVER_S, until

TOKEN = "t0ken-of-the-test"
OWN = {"Authorization": f"Bearer {TOKEN}"}


@dataclass
class Upstream:
    """A fake coordinator. While `running` is cleared, it responds neither to requests nor to probes."""

    name: str
    is_ready: bool = True
    probes: int = 0
    running: asyncio.Event = field(default_factory=asyncio.Event)
    status: int = 200
    asked: list[HttpRequest] = field(default_factory=list)
    server: HttpServer | None = None
    broken: asyncio.Event = field(default_factory=asyncio.Event)

    async def start(self) -> str:
        self.running.set()
        self.server = HttpServer("127.0.0.1:0", {}, self.answer)
        await self.server.start()
        return f"127.0.0.1:{self.server.port}"

    async def answer(self, asked: HttpRequest) -> HttpResponse | StreamingResponse:
        self.asked.append(asked)
        await self.running.wait()
        if asked.path == "/v1/exec" and self.status == 200:
            return WebSocketResponse(self._echo, self._closed)
        if asked.path in ("/v1/watch", "/v1/logs"):
            return StreamingResponse("text/event-stream", self._events(), self._closed)
        return HttpResponse(self.status, f'{{"by": "{self.name}"}}', JSON, {"ETag": '"7"', "Set-Cookie": "a=b"})

    async def _echo(self, socket):
        try:
            while (text := await socket.receive()) is not None:
                await socket.send(f"{self.name}: {text}")
        finally:
            self.broken.set()

    async def _events(self) -> AsyncIterator[bytes]:
        yield f"data: {self.name}\n\ndata: la".encode()
        await self.broken.wait()
        yield b"st\n\n"

    async def _closed(self) -> None:
        return


@dataclass
class Rig:
    """A proxy before two coordinators."""

    base: str
    gate: RequestAuthorizer
    first: Upstream
    second: Upstream
    coordinators: CoordinatorPool
    session: aiohttp.ClientSession
    addresses: list[str]

    async def ask(self, verb: str, path: str, **headers: str) -> tuple[int, str]:
        given = {**OWN, **{name.replace("_", "-"): value for name, value in headers.items()}}
        async with self.session.request(verb, self.base + path, headers=given) as answer:
            return answer.status, await answer.text()


@contextlib.asynccontextmanager
async def rig(count: int = 2) -> AsyncIterator[Rig]:
    first, second = Upstream("first"), Upstream("second")
    addresses = [await first.start(), await second.start()]
    async with contextlib.AsyncExitStack() as stack:
        for upstream in (first, second):
            assert upstream.server is not None
            stack.push_async_callback(upstream.server.stop)
        calls = await stack.enter_async_context(HttpClient(None, ""))

        async def probe(address: str) -> bool | None:
            upstream = first if address == addresses[0] else second
            upstream.probes += 1
            await upstream.running.wait()
            return upstream.is_ready

        coordinators = CoordinatorPool(probe)
        coordinators.update_addresses(addresses[:count])
        handler: list[Callable[[HttpRequest], object]] = []

        async def answer(asked: HttpRequest) -> HttpResponse | StreamingResponse:
            return await handler[0](asked)  # type: ignore[misc,no-any-return]

        server = HttpServer("127.0.0.1:0", {}, answer)
        await server.start()
        stack.push_async_callback(server.stop)
        gate = RequestAuthorizer("127.0.0.1", server.port, TOKEN)
        handler.append(Proxy(gate, calls, coordinators).handle_request)
        session = await stack.enter_async_context(aiohttp.ClientSession())
        base = f"http://127.0.0.1:{server.port}"
        stack.callback(asyncio.create_task(coordinators.watch(lambda: True)).cancel)
        yield Rig(base, gate, first, second, coordinators, session, addresses)


# --- who may ---


@pytest.mark.parametrize(
    ("headers", "status", "code"),
    [
        ({"Authorization": ""}, 401, "no-token"),
        ({"Authorization": "Bearer of another"}, 401, "no-token"),
        ({"Authorization": "Bearer tökén"}, 401, "no-token"),
        ({"Cookie": f"token={TOKEN}", "Authorization": ""}, 401, "no-token"),
        ({"Host": "evil.example"}, 403, "denied"),
        ({"Host": "127.0.0.1.evil.example:80"}, 403, "denied"),
        ({"Origin": "http://evil.example"}, 403, "denied"),
        ({"Origin": "null"}, 403, "denied"),
        ({"Origin": "http://127.0.0.1:1"}, 403, "denied"),
        ({"Sec-Fetch-Site": "cross-site"}, 403, "denied"),
        ({"Sec-Fetch-Site": "same-site"}, 403, "denied"),
    ],
)
async def test_only_the_page_itself_may_ask(headers: dict[str, str], status: int, code: str) -> None:
    async with rig() as at:
        for verb in ("GET", "DELETE"):
            async with at.session.request(verb, at.base + "/v1/nodes", headers={**OWN, **headers}) as answer:
                assert (answer.status, (await answer.json(content_type=None))["code"]) == (status, code)
        assert at.first.asked == at.second.asked == []


@pytest.fixture(autouse=True)
def _extend_connect_timeout(monkeypatch):
    monkeypatch.setattr("cloudless.adapters.http.client.CONNECT_MAX_S", DEADLINE_S)


async def test_the_page_may_ask_and_takes_neither_token_nor_cookie_nor_origin_along() -> None:
    async with rig() as at:
        headers = {"Origin": at.base, "Cookie": "a=b", "Sec-Fetch-Site": "same-origin", "Idempotency_Key": "k"}
        assert await at.ask("GET", "/v1/nodes?limit=2", **headers) == (200, '{"by": "first"}')
        (asked,) = at.first.asked
        assert (asked.path, asked.query, asked.headers["idempotency-key"]) == ("/v1/nodes", "limit=2", "k")
        assert not {"authorization", "cookie", "origin"} & asked.headers.keys()
        async with at.session.get(at.base + "/v1/nodes", headers=OWN) as answer:
            assert answer.headers["ETag"] == '"7"'
            assert "Set-Cookie" not in answer.headers


async def test_the_files_need_no_token_but_the_right_name_and_nothing_else_is_there() -> None:
    async with rig() as at:
        async with at.session.get(at.base + "/console/") as answer:
            assert answer.status == 200
            assert "frame-ancestors 'none'" in answer.headers["Content-Security-Policy"]
        async with at.session.get(at.base + "/console/", headers={"Host": "evil.example"}) as answer:
            assert answer.status == 403
        for path in ("/metrics", "/livez", "/console/nothing.js", "/v1"):
            assert (await at.ask("GET", path))[0] == 404
        assert (await at.ask("POST", "/console/main.js"))[0] == 405
        assert at.first.asked == []


def test_the_address_has_the_token_where_no_server_sees_it_and_tokens_differ() -> None:
    assert RequestAuthorizer("127.0.0.1", 80, TOKEN).url == f"http://127.0.0.1:80/console/#token={TOKEN}"
    urls = {RequestAuthorizer("127.0.0.1", 80).url for _ in range(3)}
    assert len(urls) == 3
    assert all(len(url.partition("#token=")[2]) >= 43 for url in urls)


@pytest.mark.parametrize(
    "address", ["0.0.0.0:0", "10.0.0.1:80", "[::]:80", ":80", "example.org:80", "127.0.0.1", "[::1"]
)
def test_an_address_that_others_reach_is_refused(address: str) -> None:
    with pytest.raises(InvalidSpec, match="--listen"):
        check_loopback(address)


def test_loopback_is_taken() -> None:
    assert check_loopback("127.0.0.1:0") == "127.0.0.1:0"
    assert check_loopback("[::1]:8000") == "[::1]:8000"
    assert check_loopback("localhost:8000") == "127.0.0.1:8000"


# --- when a coordinator is gone ---


async def test_a_coordinator_that_is_gone_is_passed_over_and_not_asked_first_again() -> None:
    async with rig() as at:
        assert at.first.server is not None
        await at.first.server.stop()
        assert await at.ask("GET", "/v1/nodes") == (200, '{"by": "second"}')
        assert at.coordinators.current == at.addresses[1]
        assert await at.ask("DELETE", "/v1/workloads/default/web") == (200, '{"by": "second"}')


async def test_one_that_cannot_now_is_passed_over_for_what_may_be_repeated() -> None:
    async with rig() as at:
        at.first.status = 503
        assert await at.ask("GET", "/v1/nodes") == (200, '{"by": "second"}')
        at.coordinators.switch(at.addresses[1], at.addresses[0])
        assert (await at.ask("POST", "/v1/cluster/transfer-leader"))[0] == 503
        assert (await at.ask("POST", "/v1/nodes/n/drain", Idempotency_Key="k"))[0] == 200


@pytest.fixture
def quick_probes(monkeypatch):
    """Probe frequently, and never abandon a coordinator."""
    monkeypatch.setattr(coordinator_pool, "PROBE_PERIOD_S", 0.01)
    monkeypatch.setattr(coordinator_pool, "HEAD_START_S", 0.02)
    monkeypatch.setattr(coordinator_pool, "READY_TIMEOUT_S", NEVER_S)


@pytest.fixture
def quick_timeout(quick_probes, monkeypatch):
    monkeypatch.setattr(coordinator_pool, "READY_TIMEOUT_S", 0.1)


async def send_to_frozen(at, path, **headers):
    """Freeze both coordinators, and return the task of a POST request that the first one has received."""
    at.first.running.clear()
    at.second.running.clear()
    request = asyncio.create_task(at.ask("POST", path, **headers))
    await until(lambda: at.first.asked)
    return request


@pytest.mark.parametrize("count", [1, 2])
async def test_late_probes_abort_nothing_if_no_other_coordinator_is_ready(quick_timeout, count):
    async with rig(count) as at, at.session.get(at.base + "/v1/logs", headers=OWN) as logs:
        at.first.asked.clear()
        write = await send_to_frozen(at, "/v1/cluster/transfer-leader")
        probes = at.first.probes
        await until(lambda: at.first.probes > probes + 2)
        at.first.running.set()
        at.first.broken.set()
        assert await write == (200, '{"by": "first"}')
        assert await logs.read() == b"data: first\n\ndata: last\n\n"


async def test_a_write_and_a_log_finish_on_a_slow_coordinator_that_was_replaced(quick_probes):
    async with rig() as at, at.session.get(at.base + "/v1/logs", headers=OWN) as logs:
        at.first.asked.clear()
        write = await send_to_frozen(at, "/v1/cluster/transfer-leader")
        at.second.running.set()
        await until(lambda: at.coordinators.current == at.addresses[1])
        at.first.running.set()
        at.first.broken.set()
        assert await write == (200, '{"by": "first"}')
        assert await logs.read() == b"data: first\n\ndata: last\n\n"
        assert at.second.asked == []


@pytest.mark.parametrize("headers", [{"Cloudless_Read_Only": "true"}, {"Idempotency_Key": "k"}])
async def test_a_repeatable_request_and_the_watch_leave_a_frozen_coordinator_at_once(quick_probes, headers):
    async with rig() as at, at.session.get(at.base + "/v1/watch", headers={**OWN, "Last-Event-ID": "7"}) as watch:
        at.first.asked.clear()
        request = await send_to_frozen(at, "/v1/workloads/default/web/edit", **headers)
        at.second.running.set()
        async with asyncio.timeout(DEADLINE_S):
            assert await request == (200, '{"by": "second"}')
            assert await watch.read() == b"data: first\n\n"


async def test_a_request_moves_only_once_between_slow_coordinators(quick_probes):
    async with rig() as at:
        request = await send_to_frozen(at, "/v1/workloads/default/web/edit", Cloudless_Read_Only="true")
        at.coordinators.switch(*at.addresses)
        await until(lambda: at.second.asked)
        at.coordinators.switch(*reversed(at.addresses))
        at.second.running.set()
        assert await request == (200, '{"by": "second"}')
        assert (len(at.first.asked), len(at.second.asked)) == (1, 1)


@pytest.mark.parametrize("has_quorum", [True, False])
async def test_a_write_and_a_log_end_with_a_reason_if_their_coordinator_stays_frozen(quick_timeout, has_quorum):
    async with rig() as at, at.session.get(at.base + "/v1/logs", headers=OWN) as logs:
        at.first.asked.clear()
        write = await send_to_frozen(at, "/v1/cluster/transfer-leader")
        at.second.is_ready = has_quorum
        at.second.running.set()
        async with asyncio.timeout(DEADLINE_S):
            status, text = await write
            line, problem, rest = (await logs.text()).split("\n\n")
        assert (status, json.loads(text)["code"]) == (504, "commit-uncertain")
        assert at.second.asked == []
        assert (line, rest) == ("data: first", "")
        assert "stopped responding" in json.loads(problem.removeprefix("event: problem\ndata: "))["detail"]


@pytest.mark.parametrize(
    ("headers", "code"),
    [({"Cloudless_Read_Only": "true"}, "unavailable"), ({"Idempotency_Key": "k"}, "commit-uncertain")],
)
async def test_only_a_write_may_have_taken_effect_when_the_only_coordinator_stops(headers, code):
    async with rig(count=1) as at:
        request = await send_to_frozen(at, "/v1/workloads/default/web/edit", **headers)
        await at.first.server.stop()
        assert json.loads((await request)[1])["code"] == code


async def test_the_first_request_waits_until_the_coordinators_are_discovered(monkeypatch):
    async with rig(count=0) as at:
        monkeypatch.setattr("cloudless.cli.console.proxy.ROUNDS_MAX", 1)
        asyncio.get_running_loop().call_later(0.1, at.coordinators.update_addresses, at.addresses)
        assert await at.ask("GET", "/v1/nodes") == (200, '{"by": "first"}')


async def test_without_any_coordinator_it_says_so() -> None:
    async with rig() as at:
        for upstream in (at.first, at.second):
            assert upstream.server is not None
            await upstream.server.stop()
        status, text = await at.ask("GET", "/v1/nodes")
        assert (status, "no coordinator is responding" in text) == (503, True)


# --- WebSockets ---

PROTOCOLS = ("cloudless.v1", f"cloudless.token.{TOKEN}")


@pytest.mark.parametrize(
    ("options", "status"),
    [
        ({}, 401),
        ({"protocols": ("cloudless.v1", "cloudless.token.wrong")}, 401),
        ({"protocols": PROTOCOLS, "origin": "http://evil.example"}, 403),
    ],
)
async def test_a_websocket_needs_the_token_and_the_origin_of_the_page(options, status):
    async with rig() as at:
        with pytest.raises(aiohttp.WSServerHandshakeError) as rejection:
            await at.session.ws_connect(at.base + "/v1/exec", **options)
        assert rejection.value.status == status
        assert at.first.asked == []


async def test_a_websocket_handshake_fails_over_and_does_not_forward_the_token():
    async with rig() as at, asyncio.timeout(DEADLINE_S):
        at.first.status = 503
        async with at.session.ws_connect(at.base + "/v1/exec", protocols=PROTOCOLS) as socket:
            await socket.send_str("hello")
            assert (socket.protocol, await socket.receive_str()) == ("cloudless.v1", "second: hello")
        await at.second.broken.wait()
        assert TOKEN not in str(at.second.asked[0].headers)
