"""Error pages and maintenance in a real Caddy."""

import asyncio
import errno
import json
from dataclasses import replace
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio
from aiohttp import web

from cloudless.agent.network.proxy.maintenance_report import PENDING
from cloudless.core.model import ForwardAuth
from cloudless.core.network.error_pages import (
    ID_SLOT,
    PAGE_BYTES_MAX,
    add_id_slot,
    add_reload_script,
    render_error_page,
    render_maintenance_page,
)
from cloudless.core.network.proxy.caddy_config_snippets import PAGES as PAGE_DIRECTORY
from cloudless.core.network.proxy.config import HEALTH_PATH
from cloudless.core.network.proxy.request_log import REQUEST_LOG
from cloudless.core.network.service_map import MappedMaintenance
from tests.processes.proxy.rig import Answer, Node, route, service
from tests.waiting import DEADLINE_S, until

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

BALANCER, OFFICE, OTHER = "127.0.0.2", "127.0.0.3", "127.0.0.4"
HTML = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"
BROWSER = {"Accept": HTML}
CUSTOM = r"<style>p{color:red}</style><p>Grüße {env.HOME} {{.Host}} ${PRICE} \{ $1</p>".ljust(PAGE_BYTES_MAX - 2)
PAGES = {"shop/custom": CUSTOM, "shop/slot": "<h1>Shop</h1><p><!-- message --></p>"}
MESSAGE = "Back at 5 <script>alert(1)</script> & {env.HOME} {file./etc/hostname} \\{"
ESCAPED = "Back at 5 &lt;script&gt;alert(1)&lt;/script&gt; &amp; {env.HOME} {file./etc/hostname} \\{"


async def fail(_):
    return web.Response(status=503, text="the application's own error")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def running_node(tmp_path_factory, chosen_caddy):
    async with Node(tmp_path_factory.mktemp("node")) as node:
        node.network_settings = {"trusted_proxies": (BALANCER,)}
        node.web, node.failing = await node.start_task(), await node.start_task(handler=fail)
        yield node


@pytest_asyncio.fixture(loop_scope="module")
async def node(running_node):
    await apply(running_node)
    return running_node


async def apply(node, maintenance=None, pages=PAGES, **secrets):
    def path(prefix, **fields):
        return route("app.test", prefix, allow_http=True, **fields)

    web_routes = (
        path("/"),
        path("/custom", error_page="custom", strip_path=True, compress=True),
        path("/slot", error_page="slot"),
        path("/office", error_page="slot", allow_from=(f"{OFFICE}/32",)),
        path("/login", error_page="slot", basic_auth="logins"),
        path("/sso", error_page="slot", forward_auth=ForwardAuth(url="http://missing")),
        path("/staff", error_page="slot", forward_auth=ForwardAuth(url="http://other")),
        path("/old", redirect="https://example.test/"),
    )
    down_routes = (
        path("/down"),
        path("/down/custom", error_page="custom", strip_path=True, response_headers={"Cache-Control": "max-age=600"}),
        path("/down/missing", error_page="missing"),
        path("/down/office", error_page="custom", allow_from=(f"{OFFICE}/32",)),
    )
    await node.apply(
        replace(service("web", [node.web], *web_routes), maintenance=maintenance),
        service("down", [], *down_routes),
        service("failing", [node.failing], path("/failing", error_page="custom")),
        service("other", [node.web], path("/other")),
        error_pages=pages,
        **secrets,
    )
    await asyncio.wait_for(node.proxy._settled.wait(), DEADLINE_S)


async def send(node, method, path, headers=BROWSER):
    async with aiohttp.ClientSession() as client:
        answer = await client.request(method, **node.aim(f"https://app.test{path}", headers), allow_redirects=False)
        return remove_script(Answer(answer.status, answer.headers, await answer.text()))


async def browse(node, path, source, *headers):
    return remove_script(await node.send_raw(path, "app.test", f"Accept: {HTML}", *headers, source=source))


def remove_script(answer):
    """A page has the reload script if and only if it has the header. Every page shows the request's ID."""
    script = add_reload_script("", int(answer.headers.get("Refresh", 0)))
    assert answer.text.endswith(script) if "Refresh" in answer.headers else "reload()" not in answer.text
    text = answer.text.removesuffix(script)
    if "text/html" in answer.headers.get("Content-Type", "") and text:
        assert text.count(answer.headers["X-Request-Id"]) == 1
        text = text.replace(answer.headers["X-Request-Id"], ID_SLOT).removesuffix(add_id_slot(""))
    return replace(answer, text=text)


@pytest.mark.parametrize("method", ["GET", "HEAD", "POST", "PUT", "DELETE"])
@pytest.mark.parametrize(
    ("path", "status", "custom_page"),
    [
        ("/down", 503, ""),
        ("/down/missing", 503, ""),
        ("/down/custom/a%2Fb/?c=d", 503, CUSTOM),
        ("/crash", 502, ""),
        ("/custom/crash", 502, CUSTOM),
    ],
    ids=["unready", "missing-page", "unready-custom", "crash", "crash-custom"],
)
async def test_a_browser_gets_a_page_that_reloads_only_after_get(node, method, path, status, custom_page):
    answer = await send(node, method, path)
    assert answer.status == status
    assert answer.text == ("" if method == "HEAD" else custom_page or render_error_page(reloads=method == "GET"))
    assert answer.headers["Content-Type"] == "text/html; charset=utf-8"
    assert answer.headers.getall("Cache-Control") == ["no-store"]
    assert answer.headers["Retry-After"] == "10"
    assert answer.headers.get("Refresh") == ("10" if method == "GET" else None)
    assert not any(name in answer.headers for name in ("Etag", "Last-Modified", "Accept-Ranges"))


@pytest.mark.parametrize(
    "headers",
    [
        {"Range": "bytes=0-9"},
        {"Range": "bytes=999999-"},
        {"If-None-Match": "*"},
        {"If-Match": '"other"'},
        {"If-Modified-Since": "Fri, 01 Jan 2100 00:00:00 GMT"},
        {"If-Unmodified-Since": "Sat, 01 Jan 2000 00:00:00 GMT"},
    ],
)
async def test_a_conditional_or_range_request_gets_the_whole_page(node, headers):
    answer = await send(node, "GET", "/down/custom", BROWSER | headers)
    assert (answer.status, answer.text) == (503, CUSTOM)


@pytest.mark.parametrize(
    ("path", "headers", "status", "text"),
    [
        ("/down/custom", {"Accept": "*/*"}, 503, "503 Service Unavailable: no task is ready\n"),
        ("/custom/crash", {"Accept": "application/json"}, 502, "502 Bad Gateway\n"),
        ("/failing", BROWSER, 503, "the application's own error"),
        ("/login", BROWSER, 401, "401 Unauthorized\n"),
    ],
)
async def test_other_responses_do_not_change(node, path, headers, status, text):
    answer = await send(node, "GET", path, headers)
    assert (answer.status, answer.text) == (status, text)
    assert not any(name in answer.headers for name in ("Refresh", "Retry-After"))


async def test_only_an_admitted_client_gets_the_page_of_a_private_route(node):
    assert (await browse(node, "/down/office", OFFICE)).text == CUSTOM
    assert (await browse(node, "/down/office", OTHER)).text == "403 Forbidden\n"
    without_auth_service = await browse(node, "/sso", OTHER)
    assert (without_auth_service.status, without_auth_service.text) == (503, render_error_page(reloads=True))


@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_maintenance_shows_the_message_as_text(node, method):
    await apply(node, MappedMaintenance(message=MESSAGE))
    built_in, without_slot, with_slot = [await send(node, method, path) for path in ("/", "/custom", "/slot")]
    plain = await send(node, method, "/", {})
    assert ESCAPED in built_in.text
    assert without_slot.text == built_in.text
    assert with_slot.text == f"<h1>Shop</h1><p>{ESCAPED}</p>"
    assert built_in.headers.get("Refresh") == ("30" if method == "GET" else None)
    assert plain.text == f"503 Service Unavailable: down for maintenance\n{MESSAGE}\n"
    assert plain.headers["Content-Type"] == "text/plain; charset=utf-8"
    for answer in (built_in, with_slot, plain):
        assert (answer.status, answer.headers["Retry-After"], answer.headers["Cache-Control"]) == (
            503,
            "30",
            "no-store",
        )


async def test_maintenance_without_a_message_shows_the_routes_page(node):
    await apply(node, MappedMaintenance())
    assert (await send(node, "GET", "/custom")).text == CUSTOM
    assert (await send(node, "GET", "/")).text == render_maintenance_page()


async def test_maintenance_leaves_challenges_health_checks_redirects_and_other_services_alone(node):
    await apply(node, MappedMaintenance(), challenges={"token": "answer"})
    assert (await send(node, "GET", "/.well-known/acme-challenge/token")).text == "answer"
    assert [(await send(node, "GET", path)).status for path in (HEALTH_PATH, "/old", "/other")] == [200, 308, 200]


async def test_allowed_clients_bypass_maintenance_but_not_the_access_checks(node):
    await apply(node, MappedMaintenance(message="private", allow_from=(f"{OTHER}/32", "2001:db8::/32")))
    expected = {
        ("/", OTHER, OFFICE): 200,
        ("/", OFFICE, OTHER): 503,
        ("/", BALANCER, OTHER): 200,
        ("/", BALANCER, "2001:db8::7"): 200,
        ("/", BALANCER, f"{OTHER}, {OFFICE}"): 503,
        ("/office", OTHER, OTHER): 403,
        ("/office", OFFICE, OFFICE): 503,
        ("/office", BALANCER, "192.0.2.1"): 403,
        ("/staff", OTHER, OTHER): 200,
        ("/staff", OFFICE, OFFICE): 503,
        ("/login", OTHER, OTHER): 401,
        ("/login", OFFICE, OFFICE): 401,
    }
    for (path, source, forwarded), status in expected.items():
        answer = await browse(node, path, source, f"X-Forwarded-For: {forwarded}")
        assert (answer.status, "private" in answer.text) == (status, status == 503), (path, source, forwarded)


async def test_an_allowed_address_never_sees_the_page_of_a_new_switch(node):
    switching = asyncio.create_task(apply(node, MappedMaintenance(allow_from=(f"{OTHER}/32",))))
    statuses = set()
    while not switching.done():
        statuses.add((await browse(node, "/", OTHER)).status)
        await asyncio.sleep(0.05)
    assert statuses == {200}
    assert (await browse(node, "/", OFFICE)).status == 503


async def test_a_removed_address_loses_its_access_before_the_reload(node, monkeypatch):
    await apply(node, MappedMaintenance(allow_from=(f"{OTHER}/32",)))
    monkeypatch.setattr("cloudless.adapters.caddy.server.Caddy.reload", lambda *_: asyncio.sleep(0))
    await apply(node, MappedMaintenance(allow_from=(f"{OFFICE}/32",)))
    assert (await browse(node, "/", OTHER)).status == 503


async def test_pages_and_maintenance_change_without_a_reload(node, monkeypatch):
    reloads = []
    monkeypatch.setattr("cloudless.adapters.caddy.server.Caddy.reload", reloads.append)
    await apply(node, MappedMaintenance(message="first"), pages={"shop/custom": "<p>new</p>"})
    assert "first" in (await send(node, "GET", "/")).text
    assert (await send(node, "GET", "/down/custom")).text == "<p>new</p>"
    await apply(node, pages={})
    assert (await send(node, "GET", "/")).status == 200
    assert (await send(node, "GET", "/down/custom")).text == render_error_page(reloads=True)
    assert (reloads, node.told.proxy_fault) == ([], "")


async def test_a_full_disk_leads_to_the_built_in_responses_until_it_has_room(node, monkeypatch):
    def write_only_empty_files(path, content, write_bytes=Path.write_bytes):
        if content:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write_bytes(path, content)

    await apply(node, MappedMaintenance(message="outdated"))
    monkeypatch.setattr(Path, "write_bytes", write_only_empty_files)
    await apply(node, MappedMaintenance(message="current"), pages={"shop/custom": "<p>new</p>"})
    answers = [await send(node, "GET", "/"), await send(node, "POST", "/", {}), await send(node, "GET", "/down/custom")]
    assert [(answer.status, answer.text) for answer in answers] == [
        (503, render_maintenance_page()),
        (503, "503 Service Unavailable: down for maintenance\n"),
        (503, render_error_page(reloads=True)),
    ]
    assert node.told.proxy_fault == ""
    await until(lambda: node.told.maintenance_digest == PENDING)
    monkeypatch.undo()
    await until(lambda: node.told.maintenance_digest != PENDING)
    wanted_names = node.proxy._page_files[PAGE_DIRECTORY].keys()
    await until(lambda: {path.name for path in (node.home.path / PAGE_DIRECTORY).iterdir()} == wanted_names)
    assert (await send(node, "GET", "/down/custom")).text == "<p>new</p>"


async def test_the_request_log_counts_error_pages_but_not_maintenance(node):
    def read_statuses():
        lines = (node.home.path / REQUEST_LOG).read_text().splitlines()
        return [entry["status"] for entry in map(json.loads, lines) if "route" in entry and "closed" not in entry]

    await apply(node, MappedMaintenance())
    earlier = len(read_statuses())
    for path, headers in (("/", BROWSER), ("/", {}), ("/down/custom", BROWSER), ("/down", BROWSER), ("/other", {})):
        await send(node, "GET", path, headers)
    await until(lambda: 200 in read_statuses()[earlier:])
    assert sorted(read_statuses()[earlier:]) == [200, 503, 503]


@pytest.mark.parametrize("maintenance", [MappedMaintenance(), MappedMaintenance(allow_from=(f"{OFFICE}/32",))])
async def test_a_held_request_survives_the_maintenance_of_another_service(node, maintenance):
    def list_services(slow_ports, switch):
        slow = replace(service("slow", slow_ports, route("app.test", "/held")), should_run=True)
        return slow, replace(service("web", [], route("app.test")), should_run=True, maintenance=switch)

    await node.apply(*list_services([node.web], None))
    await asyncio.wait_for(node.proxy._settled.wait(), DEADLINE_S)
    await node.apply(*list_services([], None))
    held = asyncio.create_task(node.ask("https://app.test/held", data="held"))
    await node.apply(*list_services([], maintenance))
    assert "Down for maintenance" in (await send(node, "GET", "/")).text
    await node.apply(*list_services([], None))
    assert not held.done()
    await node.apply(*list_services([node.web], None))
    assert (await held).seen["body"] == "held"


async def test_a_browser_gets_the_routes_page_at_the_end_of_a_hold(node):
    brief = route("app.test", error_page="custom", hold_timeout_s=0.5)
    await node.apply(replace(service("brief", [node.web], brief), should_run=True))
    await asyncio.wait_for(node.proxy._settled.wait(), DEADLINE_S)
    await node.apply(replace(service("brief", [], brief), should_run=True))
    after_get, after_post = await asyncio.gather(send(node, "GET", "/"), send(node, "POST", "/"))
    assert (after_get.status, after_get.text, after_get.headers["Refresh"]) == (503, CUSTOM, "10")
    assert (after_post.status, after_post.text, after_post.headers.get("Refresh")) == (503, CUSTOM, None)
