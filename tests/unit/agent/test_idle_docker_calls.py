"""An idle agent makes few Docker calls, and still detects changes and failures. Time is virtual."""

import asyncio
import socket
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from unittest import mock

import pytest

from cloudless.adapters.docker import engine, network_settings
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.images.pushed_images import pushed_image_tag
from cloudless.adapters.docker.networks import LABEL_OWNER
from cloudless.adapters.docker.query_schedule import list_interfaces
from cloudless.adapters.nftables.host_change_journal import Footprint
from cloudless.agent.network import docker_network_monitor
from cloudless.agent.network.docker_network_monitor import DockerNetworkMonitor
from cloudless.agent.network.internal_dns.docker_networks import SWEEP_PERIOD_S, ContainerNetworks
from cloudless.agent.network.kernel.host_service_queries import ExternalQueries
from cloudless.agent.network.kernel.rules import RuleTimings
from cloudless.agent.tasks import docker_health
from cloudless.agent.tasks.docker_health import DockerHealth
from cloudless.agent.tasks.docker_monitor import DockerMonitor
from cloudless.core.network.internal_dns.docker_networks import NODE
from tests.harness.virtual_time import VirtualClock, virtually

HOST = "unix:///nonexistent/docker.sock"
SETTINGS = mock.Mock(
    docker="true", docker_host=HOST, container_range="10.219.0.0/16", data_dir=Path("/nonexistent"), disk_reserve_mb=0
)


@dataclass
class Node:
    """A Docker engine that counts its calls, and the interfaces of its host. It has one container in one network."""

    calls: Counter = field(default_factory=Counter)
    interfaces: list = field(default_factory=lambda: [(1, "lo"), (2, "veth0")])
    stored: set = field(default_factory=lambda: {"d1"})
    loaded: set = field(default_factory=lambda: {"d1"})
    has_container: bool = True
    is_hung: bool = False
    is_dead: bool = False
    checks: mock.Mock = field(default_factory=lambda: mock.Mock(check=mock.AsyncMock()))
    health: DockerHealth | None = None

    def info(self):
        return {}

    def containers(self, all=False):
        return [{"NetworkSettings": {"Networks": {"one": {"NetworkID": "n1"}}}}] if self.has_container else []

    def networks(self):
        return [] if self.calls["removal"] else [{"Id": "n1", "Labels": {LABEL_OWNER: NODE}}]

    def remove_network(self, network):
        self.calls["removal"] += 1

    def images(self, **options):
        return [{"RepoTags": [pushed_image_tag("a1", digest)]} for digest in self.loaded]

    def remove_image(self, tag, **options):
        if self.has_container:
            raise EngineApiError(409, "the image is in use")
        self.loaded.clear()

    async def wait_for_preload(self):
        await asyncio.Event().wait()

    async def list_digests(self):
        return set(self.stored)

    def read_settings(self, host, path):
        self.calls["query"] += 1
        return {}

    async def get(self, path, about="", params=None):
        self.calls["query"] += 1
        return []

    async def call(self, work, about=""):
        self.calls["query"] += 1
        return work(self)

    async def request_version(self, host):
        self.calls["version"] += 1
        while self.is_hung:
            await asyncio.sleep(0.1)
        return not self.is_dead

    async def ping(self, client):
        self.calls["ping"] += 1
        await asyncio.sleep(client.limits.probe_timeout_s if self.is_hung else 0)
        client._set_connection_error("no response" if self.is_hung or self.is_dead else "")

    @asynccontextmanager
    async def stream(self, send, parse):
        async def stay_silent():
            yield await asyncio.Future()

        yield stay_silent()


async def poll_addresses():
    queries = ExternalQueries(HOST, "a1", Footprint())
    while True:
        await queries.poll_docker({"t1"})
        await asyncio.sleep(RuleTimings().survey_s)


@asynccontextmanager
async def idle_node():
    """Run every loop of the agent that calls Docker, until the node has been idle for a while."""
    node = Node()

    async def ping(client):
        await node.ping(client)

    async def call_directly(function, *arguments):
        return function(*arguments)

    listening = mock.AsyncMock(return_value=True)
    with (
        mock.patch.multiple(engine.Engine, call=node.call, get=node.get, stream=node.stream),
        mock.patch.multiple(engine.Engine, _ping=ping, is_listening=listening),
        mock.patch.object(docker_health, "request_version", node.request_version),
        mock.patch.object(network_settings, "_get", node.read_settings),
        mock.patch.object(docker_network_monitor, "has_docker_rules", return_value=True),
        mock.patch.object(socket, "if_nameindex", side_effect=lambda: list(node.interfaces)),
        mock.patch.object(asyncio, "to_thread", call_directly),
    ):
        docker = DockerMonitor(SETTINGS, "a1", mock.Mock(add_executor=mock.AsyncMock()), lambda: None, node)
        await docker.connect_at_startup()
        node.health = DockerHealth(docker, node.checks, VirtualClock(), lambda: None)
        networks = ContainerNetworks(SETTINGS, lambda: "c1")
        firewall = DockerNetworkMonitor(HOST, VirtualClock(), lambda: None)
        loops = asyncio.gather(docker.run(), node.health.run(), networks.run(), firewall.run(), poll_addresses())
        await asyncio.sleep(100.5)
        node.calls.clear()
        yield node
        assert not loops.done()
        loops.cancel()
        await asyncio.gather(loops, return_exceptions=True)


@virtually
async def test_an_idle_agent_makes_fewer_than_20_calls_a_minute():
    async with idle_node() as node:
        await asyncio.sleep(600)
        # The queries are for missed events, for volume drivers, and seven others that run once in five minutes.
        assert node.calls == {"version": 150, "query": 20 + 10 + 2 * 7}


@pytest.mark.parametrize("offset_s", [0, 1, 2, 3, 3.51])
@pytest.mark.parametrize("fault", ["is_hung", "is_dead"])
@virtually
async def test_a_failure_without_any_event_is_detected_within_the_documented_times(fault, offset_s):
    async with idle_node() as node:
        await asyncio.sleep(offset_s)
        setattr(node, fault, True)
        await asyncio.sleep(6)
        arguments = node.checks.check.call_args.kwargs
        assert arguments["failing"] or arguments["is_slow"]  # Both start the container checks.
        assert not node.health.list_conditions()
        await asyncio.sleep(9)
        assert node.health.list_conditions()
        setattr(node, fault, False)
        await asyncio.sleep(6)
        assert not node.health.list_conditions()


@virtually
async def test_a_network_is_removed_after_two_sweeps_when_its_last_container_has_stopped():
    async with idle_node() as node:
        node.has_container, node.interfaces = False, [(1, "lo")]
        await asyncio.sleep(2 * SWEEP_PERIOD_S)
        assert node.calls["removal"] == 1


@virtually
async def test_the_image_of_a_deleted_artifact_is_removed_soon_after_its_last_container():
    async with idle_node() as node:
        node.stored.clear()
        await asyncio.sleep(120)
        assert node.loaded == {"d1"}
        node.has_container = False
        await asyncio.sleep(30)
        assert node.loaded == set()


@virtually
async def test_container_addresses_are_queried_twice_after_each_local_change():
    async with idle_node() as node:
        queries, counts = ExternalQueries(HOST, "a1", Footprint()), []
        for containers, interface in [("t1", "veth0")] * 3 + [("t2", "veth0")] * 3 + [("t2", "veth1")] * 3:
            node.interfaces = [(2, interface)]
            node.calls.clear()
            await queries.poll_docker(containers)
            counts.append(node.calls["query"])
        assert counts == [2, 2, 0] * 3


def test_unreadable_interfaces_do_not_stop_the_periodic_queries():
    with mock.patch.object(socket, "if_nameindex", side_effect=OSError(24, "Too many open files")):
        assert list_interfaces() == []
