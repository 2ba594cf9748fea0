"""Held requests exhaust neither the proxy nor the name server, and do not delay other routes."""

import asyncio
import json
import resource
import sys
from collections import Counter

import psutil
import pytest

from tests.processes.proxy import visitors
from tests.processes.proxy.hold_fixtures import count_held, start_gap, timed, web
from tests.processes.proxy.rig import HOST, route, service

pytestmark = pytest.mark.integration

SLOW = pytest.mark.slow


@pytest.fixture(autouse=True)
def enough_files():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(limits[0], min(limits[1], 65_536)), limits[1]))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.mark.parametrize(
    ("count", "per_s", "body_bytes", "returns"),
    [
        (1200, 400, 0, False),
        pytest.param(2000, 50, 0, False, marks=SLOW),
        pytest.param(2000, 50, 65_536, False, marks=SLOW),
        pytest.param(2000, 100_000, 0, False, marks=SLOW),
        pytest.param(2000, 100_000, 65_536, False, marks=SLOW),
        pytest.param(950, 200, 0, True, marks=SLOW),
    ],
)
async def test_every_request_gets_its_answer_while_the_proxy_stays_small(node, count, per_s, body_bytes, returns):
    blog = service("blog", [await node.start_task()], route("blog.test", allow_http=True))
    new = await start_gap(node, others=[blog])
    caddy, name_server = psutil.Process(node.pid), psutil.Process(node.name_process.pid)
    dns_cpu_s, others, peak_bytes, peak_held = -sum(name_server.cpu_times()[:2]), [], 0, 0
    words = map(str, (visitors.__file__, f"https://{HOST}:{node.https}/", count, per_s, body_bytes))
    client = await asyncio.create_subprocess_exec(sys.executable, *words, stdout=asyncio.subprocess.PIPE)
    output = asyncio.create_task(client.communicate())
    while not output.done():
        others.append(await timed(node.ask("http://blog.test/")))
        peak_bytes, peak_held = max(peak_bytes, caddy.memory_info().rss), max(peak_held, count_held(node))
        if returns and count_held(node) == count:
            await node.apply(web([new]), blog)
        await asyncio.sleep(0.2)
    dns_cpu_s += sum(name_server.cpu_times()[:2])
    statuses, waits_s = zip(*json.loads(output.result()[0]), strict=True)
    other_wait_s = max(wait_s for _, wait_s in others)
    print(f"{peak_bytes=:_} {peak_held=} {max(waits_s)=:.1f} {other_wait_s=:.2f} {dns_cpu_s=:.2f}")  # shown with -s
    assert Counter(statuses) == {200 if returns else 503: count}
    assert {answer.status for answer, _ in others} == {200}
    assert peak_bytes < 300e6
    assert dns_cpu_s < 2
