"""How holds begin and end around crashes, dependencies, reloads, restrictions and restarts of the agent."""

import asyncio
import errno
import os
import time
from dataclasses import replace
from pathlib import Path

import pytest
from aiohttp import web as http
from aiohttp.web import Response

from cloudless.adapters.caddy.admin_client import read_metadata
from cloudless.adapters.caddy.update_request import UpdateMethod, UpdateOutcome, has_request, request_update
from cloudless.agent.network.proxy import request_holder
from cloudless.core.model import ForwardAuth
from cloudless.core.network.proxy import reverse_proxy_handlers
from cloudless.core.network.proxy.holds import REQUEST_BYTES
from cloudless.core.network.service_map import MappedMaintenance, MappedPort
from tests.processes.proxy.hold_fixtures import APP, NO_TASK, count_held, hold, start_gap, timed, web
from tests.processes.proxy.rig import route, service
from tests.waiting import until

pytestmark = pytest.mark.integration

URL = "http://app.test/"
STAFF = replace(APP, forward_auth=ForwardAuth(url="http://sso/verify", copy_headers=("User",)), body_bytes_max=1 << 20)
SESSION = {"Cookie": "session=valid"}


async def authenticate(request):
    return http.Response(headers={"User": "ada"}) if request.cookies.get("session") else http.Response(status=401)


async def assert_not_held(node, url=URL):
    answer, duration_s = await timed(node.ask(url))
    assert (answer.status, duration_s < 5) == (503, True)


async def test_a_new_service_is_held_but_a_stopped_service_and_maintenance_are_not(node):
    await node.apply(web([]))
    await until(lambda: node.told.http_port)
    for closed in (replace(web([]), should_run=False), web([], maintenance=MappedMaintenance())):
        await node.apply(web([]))
        held = await hold(node, node.ask(URL))
        await node.apply(closed)
        assert [(answer.status, answer.text) for answer in await held] == [(503, NO_TASK)]
        await assert_not_held(node)


async def test_no_request_fails_or_reaches_a_drained_task_at_the_edges_of_a_gap(node):
    async def post(client):
        for number in range(10**6):
            statuses.append((await node.ask(URL, f"{client}-{number}")).status)
            if is_over:
                return

    statuses, is_over = [], False
    port = await node.start_task()
    await node.apply(web([port]))
    await node.until_served()
    clients = asyncio.gather(*map(post, range(8)))
    for _ in range(8):
        await asyncio.sleep(0.1)
        await node.apply(web([]))
        await until(lambda: not node.proxy.requests.busy_task_ids and count_held(node) == 8)
        await node.tasks.pop(port).cleanup()
        port = await node.start_task()
        await node.apply(web([port]))
    is_over = True
    await clients
    assert set(statuses) == {200}
    assert [count for body, count in node.bodies.items() if "-" in body] == [1] * len(statuses)


@pytest.mark.parametrize("crashed", ["web", "sso"])
async def test_a_request_that_arrives_between_a_crash_and_its_gap_is_held(node, monkeypatch, crashed):
    def list_services(ports):
        return web(ports["web"], STAFF), replace(service("sso", ports["sso"]), should_run=True)

    monkeypatch.setitem(reverse_proxy_handlers._RETRIES, "try_duration", "3s")
    handlers = {"web": None, "sso": authenticate}
    ports = {name: [await node.start_task(handler=handler)] for name, handler in handlers.items()}
    await node.apply(*list_services(ports))
    await until(lambda: node.told.http_port)
    await node.tasks.pop(ports[crashed][0]).cleanup()
    bodies = ["small", "x" * 200_000]
    requests = asyncio.gather(*(node.ask(URL, body, SESSION) for body in bodies))
    await asyncio.sleep(0.5)
    await node.apply(*list_services(ports | {crashed: []}))
    await until(lambda: count_held(node) == 2 or requests.done())
    await node.apply(*list_services(ports | {crashed: [await node.start_task(handler=handlers[crashed])]}))
    assert [(answer.seen["body"], answer.seen["User"]) for answer in await requests] == [(b, "ada") for b in bodies]
    assert node.bodies == dict.fromkeys(bodies, 1)


async def test_a_request_waits_for_the_authentication_service_and_is_then_checked(node):
    sso, app = await node.start_task(handler=authenticate), await node.start_task()
    await node.apply(web([], STAFF), replace(service("sso", []), should_run=True))
    await until(lambda: node.told.http_port)
    stranger = await hold(node, node.ask(URL, "stranger", {"User": "root"}))
    member = await hold(node, node.ask(URL, "member", SESSION))
    await node.apply(web([], STAFF), service("sso", [sso]))
    assert [answer.status for answer in await stranger] == [401]
    await node.apply(web([app], STAFF), service("sso", [sso]))
    assert [answer.seen["User"] for answer in await member] == ["ada"]
    assert node.bodies == {"member": 1}


@pytest.mark.parametrize("end", ["ready", "timeout", "limit"])
async def test_a_site_that_awaits_a_dependency_is_drained_and_then_gets_its_requests(node, monkeypatch, end):
    monkeypatch.setattr(request_holder, "HELD_BYTES_MAX", 2 * REQUEST_BYTES)
    routes = (
        replace(APP, hold_timeout_s=4 if end == "timeout" else 300),
        replace(APP, hosts=("b.test",), hold_timeout_s=0),
    )
    port = await node.start_task()
    await node.apply(web([port], *routes))
    await node.until_served()
    slow = asyncio.create_task(node.ask(f"{URL}slow"))
    await until(lambda: node.bodies["/slow"])
    await node.apply(web([port], *routes, awaits_dependency=True))
    assert node.proxy.requests.busy_task_ids == {f"web-{port}"}
    held = await hold(node, node.ask(URL, "first"), node.ask(URL, "second"))
    assert (await node.ask("http://b.test/")).status == 200
    if end == "ready":
        await node.apply(web([port], *routes))
    elif end == "limit":
        assert (await node.ask(URL)).status == 200
    assert [answer.seen["body"] for answer in await held] == ["first", "second"]
    await until(lambda: not node.proxy.requests.busy_task_ids)
    node.finish_slow.set()
    assert (await slow).status == 200


async def test_a_request_that_awaited_a_dependency_is_refused_if_its_own_task_has_left(node):
    brief, port = replace(APP, hold_timeout_s=4), await node.start_task()
    await node.apply(web([port], brief))
    await node.until_served()
    await node.apply(web([port], brief, awaits_dependency=True))
    held = await hold(node, node.ask(URL))
    await node.apply(web([], brief, awaits_dependency=True))
    assert [(answer.status, answer.text) for answer in await held] == [(503, NO_TASK)]


async def test_the_requests_of_an_allowed_address_are_held_during_maintenance(node):
    switch = MappedMaintenance(allow_from=("127.0.0.0/8",))
    await node.apply(web([await node.start_task()], maintenance=switch))
    await node.until_served()
    await node.apply(web([], maintenance=switch))
    held = await hold(node, node.ask(URL))
    await node.apply(web([await node.start_task()], maintenance=replace(switch, message="soon")))
    assert [answer.status for answer in await held] == [200]


async def test_held_requests_are_delivered_gradually(node):
    async def record_arrival(request):
        arrivals_s.append(time.monotonic())
        return Response()

    arrivals_s = []
    await start_gap(node)
    held = await hold(node, *(node.ask(URL) for _ in range(30)))
    await node.apply(web([await node.start_task(handler=record_arrival)]))
    assert {answer.status for answer in await held} == {200}
    assert arrivals_s[-1] - arrivals_s[0] > 0.5


async def test_a_reload_and_an_update_wait_for_held_requests_for_a_limited_time(node, monkeypatch):
    monkeypatch.setattr(request_holder, "POSTPONEMENT_MAX_S", 4)
    new = await start_gap(node)
    held = await hold(node, node.ask(URL, "post"))
    note, other = await read_metadata(node.home, 60), await node.start_task()
    update = asyncio.create_task(asyncio.to_thread(request_update, node.home, UpdateMethod.HANDOVER))
    for turn in range(3):
        blog = service("blog", [other], route(f"blog{turn}.test", allow_http=True))
        await node.apply(blog, web([]))
        await asyncio.sleep(0.7)
    assert (await read_metadata(node.home, 60), has_request(node.home)) == (note, True)
    await node.until_served("http://blog2.test/")
    assert (await update)[0] is UpdateOutcome.KEPT
    await node.apply(blog, web([new]))
    assert [answer.seen["body"] for answer in await held] == ["post"]


@pytest.mark.parametrize(
    ("restricted", "status"),
    [
        (web([], replace(APP, allow_from=("192.0.2.0/24",))), 403),
        (web([], APP, replace(APP, paths=("/admin",), basic_auth="logins")), 401),
        (web([], STAFF), 503),
        (web([], maintenance=MappedMaintenance(allow_from=("192.0.2.0/24",))), 503),
    ],
    ids=["allowFrom", "basicAuth", "forwardAuth", "maintenance"],
)
async def test_a_restriction_reloads_at_once_and_no_held_request_skips_it(node, restricted, status):
    blog = web([], route("blog.test", allow_http=True), name="blog")
    new = await start_gap(node, others=[blog])
    unrelated = await hold(node, node.ask("http://blog.test/", "unrelated"))
    held = await hold(node, node.ask(f"{URL}admin", "unchecked"))
    note = await read_metadata(node.home, 60)
    await node.apply(blog, restricted)
    assert [answer.status for answer in await held] == [503]
    async with asyncio.timeout(20):
        while await read_metadata(node.home, 60) == note:
            await asyncio.sleep(0.1)
    await node.apply(web([new], *blog.routes, name="blog"), replace(restricted, tasks=web([new]).tasks))
    assert (await node.ask(f"{URL}admin", "unchecked")).status == status
    assert [answer.status for answer in await unrelated] == [200]
    assert not node.bodies["unchecked"]


async def test_a_release_that_changes_the_route_and_its_port_in_a_gap_fails_no_request(node, monkeypatch):
    async def prepare_slowly(*, has_gaps):
        await asyncio.sleep(0.2)

    def release(ports):
        changed = web(ports, replace(APP, port="next", request_headers={"Release": "2"}))
        tasks = tuple(replace(task, ports={"next": task.ports["http"]}) for task in changed.tasks)
        return replace(changed, ports=(MappedPort(name="next", numbers=(81,)),), tasks=tasks)

    new = await start_gap(node)
    before = await hold(node, node.ask(URL, "before"))
    monkeypatch.setattr(node.proxy._holder, "prepare", prepare_slowly)
    applying = asyncio.create_task(node.apply(release([])))
    during = []
    while not applying.done():
        during.append(asyncio.create_task(node.ask(URL, "during")))
        await asyncio.sleep(0.05)
    await until(lambda: count_held(node) == 1 + len(during) or any(request.done() for request in during))
    assert [request.result() for request in during if request.done()] == []
    after = await hold(node, node.ask(URL, "after"))
    await node.apply(release([new]))
    assert {answer.seen["port"] for answer in (*await before, *await asyncio.gather(*during))} == {new}
    assert [answer.seen["Release"] for answer in await after] == ["2"]


async def test_held_requests_outlast_a_restart_of_the_agent(node):
    new = await start_gap(node)
    held = await hold(node, node.ask(URL, "before"))
    await node.stop_agent()
    during = asyncio.create_task(node.ask(URL, "during"))
    await asyncio.sleep(0.5)
    await node.start_agent()
    await node.apply(web([]))
    await until(lambda: count_held(node) == 2)
    await node.apply(web([new]))
    assert [answer.seen["body"] for answer in (*await held, await during)] == ["before", "during"]


@pytest.mark.parametrize("awaits_dependency", [False, True])
async def test_neither_a_dead_agent_nor_its_successor_prolongs_a_hold(node, awaits_dependency):
    brief, port = replace(APP, hold_timeout_s=3), await node.start_task()
    await node.apply(web([port], brief))
    await node.until_served()
    gap = web([port] * awaits_dependency, brief, awaits_dependency=awaits_dependency)
    await node.apply(gap)
    await node.stop_agent()
    await asyncio.sleep(3)
    for _ in range(3):
        answer, duration_s = await timed(node.ask(URL))
        assert (answer.status, duration_s < 2) == (200 if awaits_dependency else 503, True)
        await node.start_agent()
        await node.apply(gap)


async def test_requests_are_held_on_a_disk_with_room_only_for_empty_files(node, monkeypatch):
    def refuse_content(write):
        def write_if_empty(path, content, **options):
            if content:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return write(path, content, **options)

        return write_if_empty

    await node.apply(web([await node.start_task()]))
    await node.until_served()
    for method in ("write_bytes", "write_text"):
        monkeypatch.setattr(Path, method, refuse_content(getattr(Path, method)))
    await node.apply(web([]), challenges={"token": "answer"})
    held = await hold(node, node.ask(URL))
    await node.apply(web([await node.start_task()]))
    assert [answer.status for answer in await held] == [200]
    assert not any((node.home.path / "holding").iterdir())


async def test_a_shutdown_answers_held_requests_without_waiting_for_their_hold(node):
    await start_gap(node, replace(APP, hold_timeout_s=300))
    held = await hold(node, node.ask(URL))
    _, duration_s = await timed(node.proxy.close(300))
    assert [(answer.status, answer.text) for answer in await held] == [(503, NO_TASK)]
    assert (node.pid, duration_s < 15) == (None, True)
