"""The proxy's log and the store together keep a request through a crash of the agent."""

import os

import pytest

from cloudless.adapters.caddy.request_log_expiry import erase_expired_files
from cloudless.agent.request_log import store
from cloudless.core.network.proxy.request_log import get_route_id
from cloudless.core.network.proxy.task_addresses import TaskAddresses
from cloudless.core.network.service_map import MappedService, MappedTask, ServiceMap
from tests.unit.agent.request_log.storing_node import START_MS, StoringNode
from tests.unit.agent.usage_history.proxy_host import BLOG, SHOP, Host, format_line


class Agent:
    def __init__(self, directory):
        self.proxy, self.node = Host(directory), StoringNode(directory)
        self.node.routes = self.proxy.routes

    async def start(self):
        await self.node.start()
        await self.proxy.start_agent(await self.node.store.find_position())
        for batch in self.proxy.batches:
            await self.node.store.add(batch)
        self.proxy.sampler.on_requests = self.node.store.add

    async def receive(self, *lines):
        self.proxy.write(*lines)
        await self.proxy.sampler.poll()
        await self.node.settle()


@pytest.fixture
async def agent(tmp_path):
    agent = Agent(tmp_path)
    await agent.start()
    yield agent
    agent.proxy.log.close()


async def test_a_flood_of_unlisted_requests_does_not_rotate_away_the_requests_of_another_project(agent, monkeypatch):
    monkeypatch.setattr(store, "FLUSH_LOG_BYTES", 10_000)
    await agent.receive(format_line(START_MS, BLOG))
    asset = format_line(START_MS + 1, SHOP).replace('"page"', '"other"')
    for _ in range(2):
        await agent.receive(asset * 100)
        agent.proxy.rotate(START_MS + 1)
    await agent.start()
    assert await agent.node.list_ids() == [f"id-{START_MS}"]


async def test_the_requests_of_a_removed_route_are_kept(agent):
    await agent.receive(format_line(START_MS, BLOG))
    agent.proxy.routes.remove(BLOG)
    await agent.receive()
    await agent.start()
    assert await agent.node.list_ids() == [f"id-{START_MS}"]
    assert not await agent.node.list_gaps()


async def test_a_project_that_was_removed_during_the_crash_has_a_gap(agent):
    await agent.receive(format_line(START_MS, BLOG))
    await agent.node.flush()
    await agent.receive(format_line(START_MS + 1, BLOG))
    agent.proxy.routes.remove(BLOG)
    await agent.start()
    assert await agent.node.list_gaps("blog") == [("blog", "rotated")]


async def test_a_request_keeps_its_task_if_a_release_has_reused_the_address(agent):
    def run_task(task_id, now_ms):
        task = MappedTask(id=task_id, node_id="n1", host="10.0.0.1", ports={"http": 80})
        service = MappedService(namespace="shop", name="web", tasks=(task,), routes=(SHOP.route,))
        agent.proxy.addresses = agent.proxy.addresses.update(ServiceMap(services=(service,)), now_ms)

    run_task("old", START_MS - 1000)
    await agent.receive(START_MS - 1)
    await agent.receive(START_MS)
    run_task("new", START_MS + 1000)
    await agent.receive()
    agent.proxy.addresses = TaskAddresses()
    run_task("new", START_MS + 2000)
    await agent.start()
    assert [line.task_id for line in (await agent.node.read()).requests] == ["old", "old"]


async def test_a_change_of_the_routes_writes_nothing_while_the_lines_have_no_details(agent):
    agent.proxy.routes.remove(BLOG)
    await agent.receive(f'{{"status":200,"route":"{get_route_id(SHOP)}"}}\n')
    await agent.node.flush()
    assert not agent.node.directory.exists()


async def test_the_expired_files_of_an_idle_proxy_are_erased_without_a_gap(agent):
    proxy = agent.proxy
    await agent.receive(format_line(START_MS, path="/old"))
    proxy.rotate(START_MS)
    await agent.receive(*(format_line(START_MS + number, path="/old") for number in range(1, 400)))
    await agent.node.flush()
    paths, size = list(proxy.path.parent.iterdir()), proxy.path.stat().st_size
    erase_expired_files(proxy.proxy_dir, START_MS / 1000 - 60)
    assert [b"/old" in path.read_bytes() for path in paths] == [True, True]
    for path in paths:
        os.utime(path, (1, 1))
    erase_expired_files(proxy.proxy_dir, 2)
    assert ([b"/old" in path.read_bytes() for path in paths], proxy.path.stat().st_size) == ([False, False], size)
    proxy.write(START_MS + 9000)
    await agent.start()
    assert (len(await agent.node.list_ids()), await agent.node.list_gaps()) == (401, [])
