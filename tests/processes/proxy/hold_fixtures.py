"""The setup that the tests of held requests share."""

import asyncio
import time
from dataclasses import replace

from tests.processes.proxy.rig import route, service
from tests.waiting import until

APP = route("app.test", allow_http=True)
NO_TASK = "503 Service Unavailable: no task is ready\n"


def web(ports, *routes, name="web", **more):
    return replace(service(name, ports, *(routes or [APP])), should_run=True, **more)


async def start_gap(node, *routes, others=()):
    """Serve a task and remove it. Return the port of its successor."""
    await node.apply(web([await node.start_task()], *routes), *others)
    await node.until_served()
    await node.apply(web([], *routes), *others)
    return await node.start_task()


def count_held(node):
    return node.proxy.count_held_requests().total()


async def hold(node, *requests):
    """Start requests, and return their future once they all wait."""
    expected = count_held(node) + len(requests)
    future = asyncio.gather(*requests)
    await until(lambda: count_held(node) == expected or future.done())
    assert not future.done(), future.result()
    return future


async def timed(request):
    started_s = time.monotonic()
    return await request, time.monotonic() - started_s
