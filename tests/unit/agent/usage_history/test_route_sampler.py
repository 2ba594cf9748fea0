"""Hand the lines of the proxy's log to the archive across rotations, restarts and floods."""

import asyncio
import json
import os
from types import SimpleNamespace

import pytest

from cloudless.adapters.caddy.request_log import RequestLog
from cloudless.agent.usage_history.route_sampler import RouteSampler
from cloudless.core.model import Route
from cloudless.core.monitoring.usage_history.series import REQUESTS
from cloudless.core.network.proxy.log_digest import LINES_PER_S_MAX
from cloudless.core.network.proxy.request_log import REQUEST_LOG, get_route_id
from cloudless.core.network.proxy.served_routes import ServedRoute
from cloudless.core.network.proxy.task_addresses import TaskAddresses
from cloudless.core.network.requests.request_batch import LogPosition, LostLines
from cloudless.core.network.service_map import MappedService, MappedTask, ServiceMap
from cloudless.core.tasks.resource_usage import UNKNOWN

SHOP, BLOG = (ServedRoute(owner=f"{n}/web", route=Route(hosts=(f"{n}.test",)), upstream=n) for n in ("shop", "blog"))
MS = 1_000_000


def format_line(time_ms, served=SHOP, **fields):
    """Return a line as Caddy writes it. The ID is derived from the time."""
    times = {"ts": time_ms * MS, "start": (time_ms - 30) * MS, "duration": 30 * MS, "latency": 20 * MS}
    request = {"uuid": f"id-{time_ms}", "method": "GET", "path": "/", "page": "8a5edab2", "bytes_read": 0}
    response = {"status": 200, "route": get_route_id(served), "task": "10-0-0-1._host.cloudless.:80", "events": ""}
    return json.dumps(times | request | response | fields, separators=(",", ":")) + "\n"


class Host:
    def __init__(self, proxy_dir):
        self.proxy_dir, self.path = proxy_dir, proxy_dir / REQUEST_LOG
        self.path.parent.mkdir()
        self.path.touch()
        self.log, self.routes, self.addresses, self.rotations = RequestLog(proxy_dir), [SHOP, BLOG], TaskAddresses(), 0

    async def start_agent(self, position=None):
        async def find_position():
            return position

        async def store(batch):
            self.batches.append(batch)

        self.log.close()
        self.log, self.batches, self.responses = RequestLog(self.proxy_dir), [], []
        self.sampler = RouteSampler(self.log, lambda: self.routes, lambda: True, get_addresses=lambda: self.addresses)
        self.sampler.on_requests, self.sampler.find_position = store, find_position
        self.sampler.on_responses = self.responses.extend
        await self.sampler.poll()

    def write(self, *lines):
        with self.path.open("a") as log:
            log.writelines(line if isinstance(line, str) else format_line(line) for line in lines)

    def rotate(self, at_ms):
        for previous in self.path.parent.glob("requests-*"):
            previous.unlink()
        self.rotations += 1
        os.utime(self.path, ns=(at_ms * MS, at_ms * MS))
        self.path.rename(self.path.with_name(f"requests-{self.rotations}-size.log"))
        self.path.touch()

    def list_requests(self):
        return [request for batch in self.batches for request in batch.requests]

    def list_times(self):
        return [request.time_ms for request in self.list_requests()]

    def list_losses(self):
        return [lost for batch in self.batches for lost in batch.lost]

    def sample(self):
        values = self.sampler.sample(is_whole_minute=True)
        return {key.metric: value for key, value in values.items() if key.owner == SHOP.owner and value}


@pytest.fixture
def host(tmp_path):
    host = Host(tmp_path)
    yield host
    host.log.close()


@pytest.mark.parametrize(
    ("position", "times", "losses"),
    [
        (None, [100, 102, 101, 103], []),
        (LogPosition(102, "id-102"), [101, 103], []),
        (LogPosition(101, "id-101"), [103], []),
        (LogPosition(103, "id-103"), [], []),
        (LogPosition(102), [103], []),
        (LogPosition(50, "id-50"), [100, 102, 101, 103], [LostLines(50, 100)]),
    ],
)
async def test_earlier_lines_are_delivered_once_but_not_counted(host, position, times, losses):
    host.write(100, 102)
    host.rotate(102)
    host.write(101, 103)
    await host.start_agent(position)
    assert (host.list_times(), host.list_losses()) == (times, losses)
    assert not host.responses
    assert not host.sampler.totals["shop/web", "shop.test"].requests
    assert host.sample()[REQUESTS] == UNKNOWN
    host.write(104)
    await host.sampler.poll()
    assert (host.list_times(), host.batches[-1].position) == ([*times, 104], (104, "id-104"))
    assert host.sample() == {REQUESTS: 1, "responses_to_25ms": 1}


@pytest.mark.parametrize(
    ("files", "times", "losses"),
    [
        ([1000, 1001], [1000, 1001, 9000], []),
        ([1000, 1001, 5000], [1000, 5000, 9000], [LostLines(1000, 5000)]),
    ],
)
async def test_only_a_third_rotation_between_two_polls_loses_lines(host, files, times, losses):
    await host.start_agent()
    for time_ms in files:
        host.write(time_ms)
        host.rotate(time_ms)
    host.write(9000)
    await host.sampler.poll()
    assert (host.list_times(), host.list_losses()) == (times, losses)
    assert host.sample()[REQUESTS] == (UNKNOWN if losses else 3)


async def test_a_full_disk_is_reported_as_a_loss(host, monkeypatch):
    await host.start_agent()
    monkeypatch.setattr(os, "statvfs", lambda path: SimpleNamespace(f_bavail=0))
    await host.sampler.poll()
    assert len(host.list_losses()) == 1


async def test_a_flood_is_counted_and_displaces_neither_other_workloads_nor_its_own_errors(host):
    await host.start_agent()
    host.write(format_line(1000) * 6000, format_line(1001, BLOG), format_line(1002, status=500), 2000)
    await host.sampler.poll()
    assert host.list_times() == [1000] * LINES_PER_S_MAX + [1001, 1002, 2000]
    assert len(host.batches) > 1
    assert sum(batch.dropped[SHOP.owner] for batch in host.batches) == 6000 - LINES_PER_S_MAX
    assert host.sample()[REQUESTS] == 6002
    total = host.sampler.totals["shop/web", "shop.test"]
    assert (total.by_class, total.total_ms) == ({2: 6001, 5: 1}, 6002 * 20)


async def test_concurrent_and_canceled_polls_deliver_each_line_once(host):
    await host.start_agent()
    host.write(100)
    canceled = asyncio.create_task(host.sampler.poll())
    await asyncio.sleep(0)
    canceled.cancel()
    host.write(101)
    await asyncio.gather(host.sampler.poll(), host.sampler.poll())
    assert host.list_times() == [100, 101]


async def test_damaged_lines_and_a_removed_route_lose_no_other_line(host):
    await host.start_agent()
    damaged = ("[]\n", "\n", format_line(1, status="x"), format_line(2, ts=None), format_line(3, cause="new"))
    host.write(*damaged, "\0" * 70_000 + "\n", 100)
    host.routes = []
    await host.sampler.poll()
    assert host.list_times() == [100]


async def test_two_holds_of_one_request_are_added(host):
    await host.start_agent()
    holds = f',"held_from":0,"held_until":{2 * MS},"held_from":{4 * MS},"held_until":{9 * MS}}}'
    host.write(format_line(100, path='/"held_from":1').replace("}", holds))
    await host.sampler.poll()
    assert [(request.held_ms, request.response_ms) for request in host.list_requests()] == [(7, 20)]


async def test_a_reused_address_belongs_to_the_task_that_had_it_when_the_request_was_sent(host):
    for task_id, now_ms in (("old", 1000), ("new", 2000)):
        task = MappedTask(id=task_id, node_id="n1", host="10.0.0.1", ports={"http": 80})
        service = MappedService(namespace="shop", name="web", tasks=(task,), routes=(SHOP.route,))
        host.addresses = host.addresses.update(ServiceMap(services=(service,)), now_ms)
    host.write(500, 2010, format_line(2011, held_from=0, held_until=25 * MS), 3000, format_line(3001, BLOG))
    await host.start_agent()
    assert [request.task_id for request in host.list_requests()] == ["old", "old", "new", "new", ""]


async def test_the_workloads_of_a_project_share_a_limit(host):
    flooded = [ServedRoute(owner=f"shop/{n}", route=Route(hosts=(f"{n}.test",)), upstream=n) for n in "abcd"]
    host.routes = [*flooded, BLOG]
    await host.start_agent()
    host.write(*(format_line(1000, served) * LINES_PER_S_MAX for served in flooded), format_line(1001, BLOG))
    await host.sampler.poll()
    assert host.list_times() == [1000] * 2 * LINES_PER_S_MAX + [1001]
    assert sum(batch.dropped.total() for batch in host.batches) == 2 * LINES_PER_S_MAX


async def test_the_lines_of_a_route_that_was_removed_while_the_agent_was_down_are_reported_as_lost(host):
    host.write(100, format_line(200, BLOG), 300, format_line(400, BLOG))
    host.routes = [SHOP]
    await host.start_agent()
    assert (host.list_times(), host.list_losses()) == ([100, 300], [LostLines(200, 400)])
