"""Containers that start together share one network query, but a new bridge is in the rules before a container runs."""

import asyncio
import socket
from dataclasses import replace
from unittest import mock

import pytest

from cloudless.agent.network.internal_dns import docker_networks
from cloudless.agent.network.internal_dns.docker_networks import BRIDGE_MAX_AGE_S, ContainerNetworks
from cloudless.agent.network.kernel import rules
from cloudless.core.model import Port, TaskState
from cloudless.core.network.internal_dns.docker_networks import bridge_name
from cloudless.core.network.kernel.host_network import Host, Link
from cloudless.core.network.service_map import ProxySecrets, ServiceMap
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.ports import StartRequest
from tests.harness.virtual_time import virtually
from tests.unit.agent.late_executor_fixtures import build_task

SERVICES = ServiceMap(service_range="10.218.0.0/16", name_server="10.218.0.2")
TASK = build_task("t1")


@virtually
async def test_a_network_is_queried_again_when_its_bridge_has_changed_or_after_a_few_seconds():
    with (
        mock.patch.object(docker_networks.Networks, "ensure", side_effect=["n1", "n2", "n3", "n4"]),
        mock.patch.object(socket, "if_nametoindex", return_value=7) as find_index,
    ):
        networks = ContainerNetworks(mock.Mock(), lambda: "c1")
        assert [await networks.ensure_bridge(SERVICES, "shop") for _ in range(3)] == [{"n1": ()}] * 3
        assert await networks.ensure_bridge(SERVICES, "blog") == {"n2": ()}
        find_index.return_value = 8
        assert await networks.ensure_bridge(SERVICES, "shop") == {"n3": ()}
        await asyncio.sleep(BRIDGE_MAX_AGE_S)
        assert await networks.ensure_bridge(SERVICES, "shop") == {"n4": ()}


class Node:
    """The kernel rules of a node on which a first container has started. Docker and the kernel are mocks."""

    def __init__(self, data_dir):
        self.tasks = {}
        self.queries = mock.Mock(refresh_docker=mock.AsyncMock(), firewalld=None, look_up=mock.Mock(return_value=[]))
        bridge = Link(name=bridge_name(TASK.namespace), kind="bridge", addresses=("10.219.0.1/24",))
        self.writer = mock.Mock(host=Host(node_id="a", bridges=(bridge,)), own=(), members=())
        settings = mock.Mock(data_dir=data_dir, advertise_address="10.0.0.1:8090")
        with mock.patch.multiple(rules, ExternalQueries=lambda *_: self.queries, RuleWriter=lambda *_: self.writer):
            self.rules = rules.KernelRules(settings, "a1", self.tasks, lambda: None)

    async def start(self, network):
        """Prepare a container, and return whether Docker was queried and whether the host was scanned."""
        self.queries.refresh_docker.reset_mock()
        request = StartRequest(task_id=TASK.id, attempt=1, spec=TASK.spec, networks={network: ()})
        await self.rules.before_start(TASK, request)
        return self.queries.refresh_docker.called, self.writer.write.call_args.kwargs["rescan"]


@pytest.fixture
async def node(tmp_path):
    node = Node(tmp_path)
    await node.rules.apply(SERVICES, ProxySecrets())
    await node.rules.redirect_dns(5353)
    assert await node.start("n1") == (True, True)
    return node


async def test_a_further_container_without_ports_needs_no_query_and_no_scan(node):
    assert await node.start("n1") == (False, False)


async def test_a_network_that_was_created_again_is_queried_and_scanned(node):
    assert await node.start("n2") == (True, True)
    assert await node.start("n2") == (False, False)


async def test_a_bridge_that_is_missing_from_the_rules_is_queried_and_scanned(node):
    node.writer.host = replace(node.writer.host, bridges=())
    assert await node.start("n1") == (True, True)


async def test_a_failed_write_for_a_new_network_is_repeated_by_the_next_start(node):
    node.writer.write.side_effect = [OSError("busy"), None]
    assert [await node.start("n2") for _ in range(2)] == [(True, True)] * 2


async def test_docker_is_queried_while_a_rule_refers_to_a_container_address(node):
    spec = replace(TASK.spec, ports=(Port(name="http"),))
    desired = replace(TASK, id="t2", spec=spec)
    node.tasks["t2"] = LocalTask(desired=desired, state=TaskState.RUNNING, attempt=1, ports={"http": 20001})
    assert await node.start("n1") == (True, False)
