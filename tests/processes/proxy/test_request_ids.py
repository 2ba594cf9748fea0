"""`X-Request-Id` in requests, responses and error pages of a real Caddy, whose log is off."""

import asyncio
from dataclasses import replace
from uuid import UUID

import aiohttp
import grpc
import pytest
from aiohttp import web

from cloudless.core.model import RouteProtocol
from cloudless.core.network.error_pages import ID_SLOT
from cloudless.core.network.proxy.config import HEALTH_PATH
from tests.processes.proxy import hold_fixtures
from tests.processes.proxy.rig import HOST, route, service

pytestmark = pytest.mark.integration

HEADER = "X-Request-Id"
BROWSER = {"Accept": "text/html"}


def get_own_id(answer):
    (value,) = answer.headers.getall(HEADER)
    return str(UUID(value))


async def test_the_ids_of_clients_applications_and_routes_are_kept(node):
    async def set_id(request):
        return web.Response(headers={HEADER: "from-app"})

    def path(prefix, value):
        return route("app.test", prefix, request_headers={HEADER: value}, response_headers={HEADER: value})

    node.settings = replace(node.settings, proxy_request_log=False)
    await node.start_agent()
    routes = (route("app.test"), path("/fixed", "fixed"), path("/removed", ""))
    own = service("own", [await node.start_task(handler=set_id)], route("app.test", "/own"))
    await node.apply(service("web", [await node.start_task()], *routes), own)
    await node.until_served()
    assert not node.proxy.is_logging_requests()
    for data in (None, "body"):
        answer = await node.ask("https://app.test/", data)
        assert answer.seen[HEADER] == get_own_id(answer)
    answer = await node.ask("https://app.test/", headers={HEADER: "{env.HOME}"})
    assert answer.seen[HEADER] == "{env.HOME}" != get_own_id(answer)
    assert (await node.ask("https://app.test/own")).headers.getall(HEADER) == ["from-app"]
    answer = await node.ask("https://app.test/fixed")
    assert [answer.seen[HEADER]] == answer.headers.getall(HEADER) == ["fixed"]
    answer = await node.ask("https://app.test/removed")
    assert HEADER not in {*answer.seen, *answer.headers}


async def test_the_responses_of_the_proxy_have_an_id(node):
    routes = (
        route("app.test"),
        route("app.test", "/old", redirect="https://example.test/"),
        route("app.test", "/office", allow_from=("192.0.2.0/24",)),
        route("app.test", "/login", basic_auth="logins"),
    )
    await node.apply(
        service("web", [await node.start_task()], *routes), service("down", [], route("app.test", "/down"))
    )
    await node.until_served()
    statuses = {
        "/old": 308,
        "/office": 403,
        "/login": 401,
        "/crash": 502,
        "/down": 503,
        "/a/../b": 400,
        HEALTH_PATH: 200,
    }
    urls = {f"https://app.test{path}": status for path, status in statuses.items()}
    urls |= {"http://app.test/": 308, "http://unrouted.test/": 404}
    answers = {url: await node.ask(url, headers={HEADER: "from-client"}) for url in urls}
    assert {url: answer.status for url, answer in answers.items()} == urls
    assert len(set(map(get_own_id, answers.values()))) == len(urls)
    assert answers["https://app.test/crash"].text == "502 Bad Gateway\n"


async def test_held_requests_websockets_and_grpc_calls_have_an_id(node):
    async def echo_id(request, context):
        return dict(context.invocation_metadata())[HEADER.lower()].encode()

    handlers = {"Id": grpc.unary_unary_rpc_method_handler(echo_id)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Echo", handlers)])
    grpc_route = route("api.test", allow_http=True, protocol=RouteProtocol.GRPC)
    api = service("api", [server.add_insecure_port(f"{HOST}:0")], grpc_route)
    await server.start()
    try:
        port = await hold_fixtures.start_gap(node, others=[api])
        held = await hold_fixtures.hold(node, node.ask("https://app.test/"))
        await node.apply(hold_fixtures.web([port]), api)
        (answer,) = await held
        assert answer.seen[HEADER] == get_own_id(answer)
        async with aiohttp.ClientSession() as client, client.ws_connect(**node.aim("http://app.test/ws")) as socket:
            assert get_own_id(socket._response)
        options = [("grpc.default_authority", "api.test"), ("grpc.enable_http_proxy", 0)]
        async with grpc.aio.insecure_channel(f"{HOST}:{node.http}", options) as channel:
            call = channel.unary_unary("/Echo/Id")(b"")
            assert (await call.initial_metadata()).get_all(HEADER.lower()) == [(await call).decode()]
    finally:
        await server.stop(0)


async def test_a_page_shows_the_own_id_and_stays_literal(node):
    text = '{http.request.uuid} {{placeholder "http.request.uuid"}} \0env "HOME"}}'
    pages = {"shop/slot": f"<p>{text}<b>{ID_SLOT}</b>", "shop/plain": "<p>Sorry</p>"}
    routes = [route("app.test", f"/{name}", error_page=name) for name in ("slot", "plain", "missing")]
    await node.apply(
        service("web", [await node.start_task()], route("app.test")), service("down", [], *routes), error_pages=pages
    )
    await node.until_served()
    headers = BROWSER | {HEADER: "<from-client>"}
    slot, plain, missing = await asyncio.gather(
        *(node.ask(f"https://app.test{r.paths[0]}", "x", headers) for r in routes)
    )
    assert slot.text == f"<p>{text}<b>{get_own_id(slot)}</b>".replace("\0", "\N{REPLACEMENT CHARACTER}")
    assert plain.text.startswith("<p>Sorry</p>")
    for answer in (plain, missing):
        assert (answer.status, "from-client" in answer.text) == (503, False)
        assert get_own_id(answer) in answer.text.partition("Request ID: ")[2]
