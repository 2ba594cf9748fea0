"""No request is lost, and no WebSocket closed, while tasks, routes and certificates change."""

import asyncio
import socket
import ssl

import aiohttp
import pytest

from cloudless.adapters.caddy.admin_client import read_metadata
from cloudless.core.network.proxy import config
from tests.free_ports import free_ports
from tests.processes.proxy.proxy_changes_fixtures import APP, load
from tests.processes.proxy.rig import HOST, certificate, route, service

pytestmark = pytest.mark.integration


@pytest.mark.parametrize(
    ("reloads", "handover_s"), [(2, 5), pytest.param(50, config.HANDOVER_S, marks=pytest.mark.slow)]
)
async def test_new_tasks_routes_and_certificates_lose_nothing(node, monkeypatch, reloads, handover_s):
    # A client that gets no CPU time for a whole handover loses its connection, so CI uses a longer handover.
    monkeypatch.setattr(config, "HANDOVER_S", handover_s)
    chat = service("chat", [await node.start_task()], route("app.test", "/ws"))
    ports = [await node.start_task(), await node.start_task()]
    await node.apply(chat, service("web", ports[:1], APP))
    await node.until_served()
    ends = await change_under_load(node, chat, ports, range(reloads))
    print(dict(ends))  # shown with -s
    assert {end for _, end in ends} == {200}, ends


async def change_under_load(node, chat, ports, turns):
    """Reload the proxy once per turn while clients send requests. Return how the requests ended."""
    node.bodies.clear()
    async with aiohttp.ClientSession() as client:
        sockets = [await client.ws_connect(**node.aim("https://app.test/ws"))]
        async with load(node) as ends:
            for turn in turns:
                ports.reverse()
                renewed = certificate("app.test", f"new{turn}.test")
                web = service(f"web{turn % 2 or ''}", ports[:1], APP, route(f"new{turn}.test"))  # moves too
                await node.apply(chat, web, certificates=(renewed,))
                await node.until_served(f"https://new{turn}.test/")
                sockets.append(await client.ws_connect(**node.aim("https://app.test/ws")))
            await read_metadata(node.home, 200)  # the last handover has ended
        for opened in sockets:
            await opened.send_str("still there")
            assert await opened.receive_str() == "still there"
        trust = ssl.create_default_context(cadata=renewed.chain)
        assert (await client.get(**node.aim("https://app.test/") | {"ssl": trust})).status == 200
    assert {count for body, count in node.bodies.items() if body.isdigit()} == {1}
    return ends


async def test_tasks_and_challenges_have_changed_when_apply_returns_without_a_reload(node):
    first, second = await node.start_task(), await node.start_task()
    await node.apply(service("web", [first], APP))
    await node.until_served()
    note = await read_metadata(node.home, 200)
    await node.apply(service("web", [second], APP), challenges={"token": "answer"})
    assert (await node.ask("http://app.test/")).seen["port"] == second
    assert (await node.ask("http://any.test/.well-known/acme-challenge/token")).text == "answer"
    await node.apply(service("web", [], APP), challenges={})
    assert (await node.ask("http://app.test/")).status == 503
    assert (await node.ask("http://any.test/.well-known/acme-challenge/token")).status == 404
    await node.apply(service("web", [first], APP))
    assert (await node.ask("http://app.test/")).seen["port"] == first
    assert await read_metadata(node.home, 200) == note


async def test_a_post_goes_to_another_task_if_one_refuses_or_is_silent(node):
    # With its backlog full, a socket answers as little as a node that has died.
    with socket.create_server((HOST, 0), backlog=0) as silent, socket.create_connection(silent.getsockname()):
        good = [await node.start_task() for _ in range(4)]
        await node.apply(service("web", [*good, *free_ports(1), silent.getsockname()[1]], APP))
        await node.until_served()
        answers = await asyncio.gather(*(node.ask("http://app.test/", str(number)) for number in range(30)))
    assert [answer.seen["body"] for answer in answers] == [str(number) for number in range(30)]


async def test_a_post_waits_for_a_name_server_that_restarts(node):
    await node.apply(service("web", [await node.start_task()], APP))
    await node.until_served()
    await node.names.tear_down()  # the proxy has it started again
    assert (await node.ask("http://app.test/", "late")).seen["body"] == "late"
