"""A real name server process, asked as resolvers ask, under agents that come and go."""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import signal
import socket
from pathlib import Path
from unittest import mock

import dns.asyncquery
import dns.flags
import dns.message
import dns.rcode
import psutil
import pytest

from cloudless.adapters.host import procfs
from cloudless.adapters.name_server import SOCKET_NAME
from cloudless.adapters.name_server.forwarding import EXCHANGES_MAX
from cloudless.adapters.name_server.process import NameServerProcess
from cloudless.adapters.name_server.program import USER
from cloudless.agent.network.internal_dns.server import NameServer
from cloudless.core.model import NodeNetwork
from cloudless.core.network.internal_dns.domains import upstream_name
from cloudless.core.network.service_map import ProxySecrets
from tests.free_ports import free_ports
from tests.mock_resolver import map_of, mock_resolver, service
from tests.waiting import DEADLINE_S, stands_still, until

DB = "db.shop.cloudless"


class Node:
    def __init__(self, folder: Path) -> None:
        self.data = folder / ("longer than the path of a socket " * 4)
        self.data.mkdir()
        # In memory: the server's user gets through none of pytest's directories.
        self.resolv_conf = Path(f"/dev/shm/cloudless-test-{os.urandom(6).hex()}")
        self.use_resolvers("127.0.0.1")
        (self.resolver_port,) = free_ports(1)
        self.new_agent()

    def new_agent(self) -> None:
        self.process = NameServerProcess(self.data, "127.0.0.1", self.resolv_conf, self.resolver_port)
        self.names = NameServer(self.process, "n1", None, lambda: None)

    def use_resolvers(self, *hosts: str) -> None:
        self.resolv_conf.write_text("".join(f"nameserver {host} # ours\n" for host in hosts))
        self.resolv_conf.chmod(0o644)

    async def serve(self, *services) -> None:
        await self.names.apply(map_of(*services), ProxySecrets())
        await self.names.ensure_running()

    async def ask(self, name: str, kind="A", by=dns.asyncquery.udp, **options) -> dns.message.Message:
        return await by(dns.message.make_query(name, kind, **options), "127.0.0.1", DEADLINE_S, self.names.port)

    async def find(self, name: str, kind="A", **options) -> list[str]:
        return [str(record) for records in (await self.ask(name, kind, **options)).answer for record in records]


@pytest.fixture
async def node(tmp_path):
    node = Node(tmp_path)
    yield node
    await node.names.tear_down()
    node.resolv_conf.unlink()


def has_ended(pid: int) -> bool:
    return procfs.start_ticks(pid) is None


async def test_no_process_is_started_in_plain_mode_until_the_proxy_needs_it(node):
    await node.names.apply(map_of(service()), ProxySecrets())
    assert not node.process.pid
    await node.names.ensure_running()
    assert set(psutil.Process(node.process.pid).uids()) == {os.getuid() or USER}


async def test_a_map_is_in_effect_when_apply_returns_and_no_miss_may_be_cached(node):
    await node.serve()
    miss = await node.ask(DB)
    assert (miss.rcode(), miss.authority[0].ttl, miss.authority[0][0].minimum) == (dns.rcode.NXDOMAIN, 0, 0)
    await node.names.apply(map_of(service()), ProxySecrets())
    assert await node.find("Db.SHOP.cloudless") == await node.find(DB, by=dns.asyncquery.tcp) == ["10.218.0.2"]
    assert await node.find("2.0.218.10.in-addr.arpa", "PTR") == [f"{DB}."]
    nothing = await node.ask(DB, "AAAA")
    assert (nothing.rcode(), nothing.answer) == (dns.rcode.NOERROR, [])
    await node.names.apply(map_of(), ProxySecrets())
    assert (await node.ask(DB)).rcode() == dns.rcode.NXDOMAIN


async def test_the_proxy_gets_all_tasks_over_tcp_when_they_fit_no_datagram(node):
    await node.serve(service(tasks=100))
    name = upstream_name("cloudless", "shop", "db", "sql")
    plain, larger = await node.ask(name, "SRV"), await node.ask(name, "SRV", payload=4096)
    assert plain.flags & larger.flags & dns.flags.TC
    assert len(plain.wire) <= 512 < len(larger.wire) <= 1232
    whole = await node.ask(name, "SRV", by=dns.asyncquery.tcp)
    assert (len(whole.answer[0]), whole.answer[0].ttl, len(whole.additional)) == (100, 0, 3)
    assert await node.find(str(whole.answer[0][0].target)) == ["10.0.0.1"]


async def test_what_is_no_plain_question_is_refused_and_ends_nothing(node):
    await node.serve(service())
    assert (await node.ask(DB, use_edns=1)).rcode() == dns.rcode.BADVERS
    assert (await node.ask(DB, "AXFR")).rcode() == dns.rcode.REFUSED
    good, draw = dns.message.make_query(DB, "A", use_edns=0).to_wire(), random.Random(1)
    with mock_resolver("127.0.0.1", node.resolver_port, {}), socket.socket(type=socket.SOCK_DGRAM) as client:
        for at in range(len(good)):
            for bad in (good[:at], good[:at] + draw.randbytes(1) + good[at + 1 :]):
                client.sendto(bad, ("127.0.0.1", node.names.port))
        assert await node.find(DB) == ["10.218.0.2"]


async def test_other_names_go_to_the_resolvers_that_the_host_has_now(node):
    await node.serve(service())
    with (
        mock_resolver("127.0.0.1", node.resolver_port, {"a.test": "192.0.2.1"}) as asked,
        mock_resolver("127.0.0.2", node.resolver_port, {"a.test": "192.0.2.2"}),
        socket.socket(type=socket.SOCK_DGRAM) as silent,
    ):
        assert await node.find("a.test") == await node.find("a.test", by=dns.asyncquery.tcp) == ["192.0.2.1"]
        assert await node.find("no.shop.cloudless") == await node.find("db.shop") == []
        assert set(asked) == {"a.test", "db.shop"}
        silent.bind(("127.0.0.3", node.resolver_port))
        node.use_resolvers("127.0.0.3", "no-address", "127.0.0.2")
        assert await node.find("a.test") == ["192.0.2.2"]


async def test_a_silent_resolver_takes_a_bounded_number_of_threads_and_no_name_of_the_cluster(node):
    await node.serve(service())
    with socket.socket(type=socket.SOCK_DGRAM) as silent, socket.socket(type=socket.SOCK_DGRAM) as client:
        silent.bind(("127.0.0.1", node.resolver_port))
        for number in range(EXCHANGES_MAX + 100):
            client.sendto(dns.message.make_query(f"{number}.test", "A").to_wire(), ("127.0.0.1", node.names.port))
            if number % 50 == 0:
                assert await node.find(DB) == ["10.218.0.2"]
        assert psutil.Process(node.process.pid).num_threads() < EXCHANGES_MAX + 50
        assert dns.message.from_wire(client.recv(512)).rcode() == dns.rcode.SERVFAIL


@pytest.mark.slow
async def test_a_question_that_comes_back_is_not_sent_round_again(node):
    await node.serve()
    node.resolver_port = node.names.port
    node.process.close()
    node.new_agent()
    await node.serve()
    assert (await node.ask("loop.test")).rcode() == dns.rcode.SERVFAIL
    await until(lambda: psutil.Process(node.process.pid).num_threads() == 1)


async def test_the_server_outlives_its_agent_and_is_adopted(node):
    await node.serve(service())
    before = node.process.pid, node.names.port
    node.process.close()
    assert await node.find(DB) == ["10.218.0.2"]
    node.new_agent()
    await node.names.apply(map_of(service("web")), ProxySecrets())
    assert (node.process.pid, node.names.port) == before
    assert (await node.find(DB), await node.find("web.shop.cloudless")) == ([], ["10.218.0.2"])


async def test_a_newer_agent_replaces_the_server_and_no_question_is_lost(node):
    await node.serve(service())
    older, port = node.process.pid, node.names.port
    node.process.close()
    with mock.patch("cloudless.__version__", "99.0.0"):
        node.new_agent()
        node.process.port = port
        upgrade = asyncio.create_task(node.serve(service()))
        while not (upgrade.done() and has_ended(older)):
            assert await node.find(DB) == await node.find(DB, by=dns.asyncquery.tcp) == ["10.218.0.2"]
    assert await node.find(DB) == ["10.218.0.2"]
    assert node.names.port == port


async def test_a_server_that_is_replaced_answers_what_it_has_taken(node):
    await node.serve()
    with socket.socket(type=socket.SOCK_DGRAM) as slow:
        slow.bind(("127.0.0.1", node.resolver_port))
        asking = asyncio.create_task(node.ask("slow.test"))
        raw, server = await asyncio.to_thread(slow.recvfrom, 512)
        (node.data / SOCKET_NAME).unlink()
        await until(lambda: asking.done() or "poll" not in Path(f"/proc/{node.process.pid}/wchan").read_text())
        slow.sendto(dns.message.make_response(dns.message.from_wire(raw)).to_wire(), server)
        await asking


@pytest.mark.parametrize("blow", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_question_to_a_dead_or_hung_server_is_answered_by_the_next(node, blow):
    await node.serve(service())
    first = node.process.pid
    os.kill(first, blow)
    await until(lambda: has_ended(first) if blow == signal.SIGKILL else stands_still(first))
    running = asyncio.create_task(node.names.run())
    try:
        assert await node.find(DB) == ["10.218.0.2"]
        await until(lambda: node.names.health.restarts == 1)
    finally:
        running.cancel()
    assert has_ended(first)


async def test_the_server_ends_with_its_data_directory(node):
    await node.serve()
    pid = node.process.pid
    node.process.close()
    shutil.rmtree(node.data)
    await until(lambda: has_ended(pid))


async def test_a_server_that_can_leave_nothing_on_the_disk_answers_while_its_agent_lives(node):
    (node.data / SOCKET_NAME).mkdir()
    await node.serve(service())
    assert await node.find(DB) == ["10.218.0.2"]
    pid = node.process.pid
    node.process.close()
    await until(lambda: has_ended(pid))


async def test_a_server_that_cannot_be_started_is_a_fault_until_it_can(node):
    with mock.patch("sys.executable", "/bin/false"):
        await node.serve(service())
    assert "the name server cannot be started" in node.names.describe(NodeNetwork()).names_fault
    await node.names.ensure_running()
    assert (node.names.fault, await node.find(DB)) == ("", ["10.218.0.2"])


async def test_a_miss_beside_a_starting_task_waits_for_the_workload(node):
    await node.serve()
    async with asyncio.timeout(DEADLINE_S):
        while True:  # a starved machine may take longer than a miss is held back
            await node.names.ensure_running(starting="shop.cloudless")
            asking = asyncio.create_task(node.find(DB))
            await until(lambda asking=asking: asking.done() or psutil.Process(node.process.pid).num_threads() > 1)
            await node.serve(service())
            if await asking == ["10.218.0.2"]:
                return
            await node.serve()
