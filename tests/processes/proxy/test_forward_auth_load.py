"""Under load, the checks of `forwardAuth` reach only the authentication service."""

import asyncio
import os
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack

import aiohttp
import pytest
from aiohttp import web

from cloudless.adapters.caddy import process
from cloudless.core.model import ForwardAuth
from tests.processes.proxy.rig import Node, route, service

pytestmark = [pytest.mark.integration, pytest.mark.slow]

LOAD_S = 30
SIGNED_IN_CLIENTS = 90
ANONYMOUS_CLIENTS = 10
CHECK_PATH = "/verify"


@pytest.fixture
def contended_threads(monkeypatch):
    """Give Caddy more threads than the machine can run, so that a background dial starts late."""
    monkeypatch.setitem(process._ENVIRONMENT, "GOMAXPROCS", "8")
    with ExitStack() as stack:
        for _ in range(2 * len(os.sched_getaffinity(0))):
            loop = stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
            stack.callback(loop.kill)
        yield


async def authenticate(request):
    return web.Response(status=200 if request.cookies.get("session") == "valid" else 401)


async def visit(node, headers):
    statuses = Counter()
    clock = asyncio.get_running_loop()
    deadline = clock.time() + LOAD_S
    async with aiohttp.ClientSession() as client:
        while clock.time() < deadline:
            async with client.get(**node.aim("http://app.test/private", headers)) as response:
                await response.read()
                statuses[response.status] += 1
    return statuses


@pytest.mark.parametrize("run", [1, 2])
async def test_the_application_never_receives_the_check(tmp_path, chosen_caddy, contended_threads, run):
    paths = Counter()

    async def answer_every_path(request):
        paths[request.path] += 1
        return web.Response()

    async with Node(tmp_path) as node:
        application = await node.start_task(handler=answer_every_path)
        sso = await node.start_task(handler=authenticate)
        auth = ForwardAuth(url=f"http://sso{CHECK_PATH}")
        routes = route("app.test", "/"), route("app.test", "/private", allow_http=True, forward_auth=auth)
        await node.apply(service("web", [application], *routes), service("sso", [sso]))
        await node.until_served()
        signed_in = [visit(node, {"Cookie": "session=valid"}) for _ in range(SIGNED_IN_CLIENTS)]
        anonymous = [visit(node, {}) for _ in range(ANONYMOUS_CLIENTS)]
        results = await asyncio.gather(*signed_in, *anonymous)

    anonymous_statuses = sum(results[SIGNED_IN_CLIENTS:], Counter())
    print(f"application: {dict(paths)}; anonymous: {dict(anonymous_statuses)}")
    assert paths[CHECK_PATH] == 0
    assert anonymous_statuses[200] == 0
    assert anonymous_statuses[401] > 0
    assert paths["/private"] > 0
