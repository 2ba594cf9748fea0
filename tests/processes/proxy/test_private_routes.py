"""Address allowlists, forward authentication and compression in a real Caddy."""

import asyncio
import json
from dataclasses import replace
from unittest.mock import AsyncMock

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web

from cloudless.core.model import ForwardAuth
from tests.processes.proxy.rig import Node, route, service
from tests.waiting import DEADLINE_S, until

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

BALANCER, OFFICE, OTHER = "127.0.0.2", "127.0.0.3", "127.0.0.4"
SSO = ForwardAuth(url="http://sso/verify", copy_headers=("Team-User", "Team-Role"))
SESSION = {"Cookie": "session=valid"}


async def authenticate(request):
    if request.cookies.get("session") == "valid":
        return web.Response(text="approved", headers={"Team-User": "{env.HOME}"})
    return web.json_response({"path": request.raw_path, **request.headers}, status=302, headers={"Location": "/login"})


async def send_events(request):
    await (stream := web.StreamResponse(headers={"Content-Type": "text/event-stream"})).prepare(request)
    if request.query:
        await stream.write(b"data: " + b"x" * 1000 + b"\n\n")
    await asyncio.Event().wait()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory, chosen_caddy):
    async with Node(tmp_path_factory.mktemp("node")) as node:
        node.network_settings = {"trusted_proxies": (BALANCER,)}
        node.web, node.sso, node.events = [await node.start_task(handler=h) for h in (None, authenticate, send_events)]
        await node.apply(*list_services(node, [node.sso]))
        await node.until_served()
        yield node


def list_services(node, sso_ports):
    def path(prefix, **fields):
        return route("app.test", prefix, allow_http=True, **fields)

    routes = (
        path("/", compress=True),
        path("/office", allow_from=(f"{OFFICE}/32",)),
        path("/staff", forward_auth=SSO, strip_path=True, compress=True),
        *(path(f"/{name}", forward_auth=ForwardAuth(url=f"http://{name}")) for name in ("open", "open.it", "own.it")),
    )
    return (
        service("web", [node.web], *routes),
        service("events", [node.events], path("/events", compress=True)),
        service("sso", sso_ports),
        replace(service("open", [node.sso]), namespace="it"),
        replace(service("own", [node.sso]), namespace="it", networks=("default",)),
    )


@pytest.mark.parametrize(
    ("source", "forwarded", "status"),
    [(OFFICE, OTHER, 200), (OTHER, OFFICE, 403), (BALANCER, OFFICE, 200), (BALANCER, f"{OFFICE}, {OTHER}", 403)],
)
async def test_only_a_trusted_proxy_can_report_an_allowed_address(node, source, forwarded, status):
    headers = (f"X-Forwarded-For: {forwarded}", f"X-Real-Ip: {OFFICE}")
    assert (await node.send_raw("/office", "app.test", *headers, source=source)).status == status


@pytest.mark.parametrize(("name", "status"), [("office", 403), ("staff", 302)])
async def test_no_other_spelling_of_a_private_path_reaches_the_public_route(node, name, status):
    for path in (f"/{name.upper()}", f"//{name}", f"/{name};x/a", f"/;x/{name}", f"/{name}%2Fa", f"/%5C{name}"):
        assert (await node.send_raw(path.replace("f", "%66"), "APP.test:80")).status == status, path
    for suffix in (".json", ".", "%20", "%00"):
        assert (await node.send_raw(f"/{name}{suffix}", "app.test")).status == status, suffix
    for path in (f"/a/../{name}", f"/a/%2e%2e/{name}", f"/a/..;/{name}", f"/./{name}"):
        assert (await node.send_raw(path, "app.test")).status == 400, path


async def test_the_authentication_service_gets_the_true_request_and_answers_the_client(node):
    forged = [f"{name}: forged" for name in ("X-Forwarded-Host", "X-Forwarded-Uri", "X-Original-Url", "Team-User")]
    answer = await node.send_raw(
        "/staff/a?b", "app.test", f"X-Forwarded-For: forged, {OTHER}", *forged, source=BALANCER
    )
    seen = json.loads(answer.text)
    assert (answer.status, answer.headers["Location"], seen["path"]) == (302, "/login", "/verify")
    assert [seen[f"X-Forwarded-{name}"] for name in ("Host", "Uri", "For")] == ["app.test", "/staff/a?b", OTHER]
    assert "forged" not in answer.text
    assert json.loads((await node.ask("https://app.test/staff", "body")).text)["X-Forwarded-Method"] == "POST"


@pytest.mark.parametrize(("prefix", "user"), [("/staff", "{env.HOME}"), ("", None)])
async def test_identity_headers_come_only_from_the_authentication_service(node, prefix, user):
    forged = dict.fromkeys(("team-user", "Team-Role", "Team_Role", "Team.Role", "Remote-User"), "forged")
    forged["Connection"] = "Team-User"
    seen = (await node.ask(f"https://app.test{prefix}/a?b", "body", SESSION | forged)).seen
    assert (seen.get("Team-User"), seen.get("Team-Role"), seen["path"], seen["body"]) == (user, None, "/a?b", "body")
    assert "forged" not in seen.values()


async def test_a_websocket_is_authenticated(node):
    async with aiohttp.ClientSession() as client:
        socket = await client.ws_connect(**node.aim("http://app.test/staff/ws", SESSION))
        await socket.send_str("hello")
        assert await socket.receive_str() == "hello"
        await socket.close()


@pytest.mark.parametrize(("name", "status"), [("open", 503), ("open.it", 200), ("own.it", 503)])
async def test_a_service_of_another_namespace_must_be_named_in_full_and_be_reachable(node, name, status):
    assert (await node.ask(f"https://app.test/{name}", headers=SESSION)).status == status


async def test_a_stopped_authentication_service_closes_the_route(node):
    await node.apply(*list_services(node, []))
    assert (await node.ask("https://app.test/staff", "stopped", SESSION)).status == 503
    await node.tasks[crashed := await node.start_task()].cleanup()
    await node.apply(*list_services(node, [crashed]))
    assert (await node.ask("https://app.test/staff", "stopped", SESSION)).status == 502
    await node.apply(*list_services(node, [node.sso]))
    assert (await node.ask("https://app.test/staff", headers=SESSION)).status == 200
    assert not node.bodies["stopped"]


@pytest.mark.parametrize(("headers", "encoding"), [({}, "gzip"), ({"Range": "bytes=0-"}, None)])
async def test_text_is_compressed(node, headers, encoding):
    answer = await node.ask("https://app.test/staff", "x" * 5000, {"Accept-Encoding": "gzip"} | SESSION | headers)
    assert (answer.headers.get("Content-Encoding"), answer.seen["body"]) == (encoding, "x" * 5000)


async def test_compression_does_not_delay_an_event_stream(node):
    async with aiohttp.ClientSession() as client, asyncio.timeout(DEADLINE_S):
        async with client.get(**node.aim("http://app.test/events", {"Accept": "text/event-stream"})) as silent:
            assert silent.status == 200
        async with client.get(**node.aim("http://app.test/events?first=1")) as unannounced:
            assert (await unannounced.content.readline()).startswith(b"data: x")


async def test_a_new_restriction_that_cannot_be_loaded_closes_the_route(node, monkeypatch):
    monkeypatch.setattr(node.proxy._supervisor._validator, "check", AsyncMock(side_effect=OSError("out of memory")))
    await node.apply(service("web", [node.web], route("app.test", allow_from=(f"{OFFICE}/32",))))
    await until(lambda: node.told.proxy_fault)
    assert (await node.ask("https://app.test/")).status == 503
    await node.apply(*list_services(node, [node.sso]))
    await node.until_served()
