"""Under load, the checks of `forwardAuth` reach only the authentication service."""

import asyncio
import json
import os
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack
from itertools import cycle

import psutil
import pytest
from aiohttp import web

from cloudless.adapters.caddy import process
from cloudless.core.model import ForwardAuth
from tests.processes.proxy import looping_visitors
from tests.processes.proxy.rig import HOST, Node, route, service

pytestmark = [pytest.mark.integration, pytest.mark.slow]

LOAD_S = 30
CHECK_PATH = "/verify"
CLOSES_CONNECTION = cycle((True, False))
"""Each closed connection makes the proxy dial again, which is when the race can occur."""


@pytest.fixture
def contended_threads(monkeypatch):
    """Give Caddy more threads than the machine can run, so that a background dial starts late."""
    monkeypatch.setitem(process._ENVIRONMENT, "GOMAXPROCS", "8")
    with ExitStack() as stack:
        for _ in range(2 * len(os.sched_getaffinity(0))):
            loop = stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
            stack.callback(loop.kill)
        yield


def slow_down_some_threads(pid):
    """A request can then overtake the thread that dials for it."""
    for thread in psutil.Process(pid).threads()[::2]:
        os.setpriority(os.PRIO_PROCESS, thread.id, 10)


async def authenticate(request):
    response = web.Response(status=200 if request.cookies.get("session") == "valid" else 401)
    if next(CLOSES_CONNECTION):
        response.force_close()
    return response


async def visit(node, connections, cookie):
    words = (looping_visitors.__file__, f"http://{HOST}:{node.http}/private", "app.test", connections, LOAD_S, cookie)
    client = await asyncio.create_subprocess_exec(sys.executable, *map(str, words), stdout=subprocess.PIPE)
    output, _ = await client.communicate()
    return json.loads(output)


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
        slow_down_some_threads(node.pid)
        signed_in = (visit(node, connections=5, cookie="session=valid") for _ in range(3))
        anonymous, *_ = await asyncio.gather(visit(node, connections=3, cookie="session=none"), *signed_in)

    print(f"application: {dict(paths)}; anonymous: {anonymous}")
    assert paths[CHECK_PATH] == 0
    assert "200" not in anonymous
    assert anonymous["401"] > 0
    assert paths["/private"] > 0
