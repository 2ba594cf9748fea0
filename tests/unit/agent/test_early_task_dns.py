"""A service that started before cluster DNS was available is restarted once."""

from dataclasses import replace
from unittest import mock

import pytest

from cloudless.agent.network.internal_dns.task_dns import TaskDns
from cloudless.core.model import NodeNetwork, RestartCondition, RestartPolicy, TaskState
from cloudless.core.network.service_map import MappedService, ServiceMap
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.ports import StartRequest
from tests.unit.agent.late_executor_fixtures import build_task


class Node:
    def __init__(self):
        self.tasks, self.restarted = {}, []
        self.server = mock.AsyncMock(services=None, fault="", describe=lambda status: status)
        self.server.kernel = mock.Mock(describe=lambda status: status)
        networks = mock.Mock(ensure_bridge=mock.AsyncMock(return_value={}))
        self.dns = TaskDns(self.server, networks, self.tasks, lambda: None, lambda id, _: self.restarted.append(id))

    async def start(self, task_id="t1", condition=RestartCondition.ALWAYS):
        task = build_task(task_id)
        task = replace(task, spec=replace(task.spec, restart_policy=RestartPolicy(condition=condition)))
        self.tasks[task_id] = LocalTask(desired=task, state=TaskState.RUNNING)
        await self.dns.before_start(task, StartRequest(task_id=task_id, attempt=1, spec=task.spec))

    def receive_map(self, **fields):
        task = build_task("t1")
        service = MappedService(namespace=task.namespace, name=task.workload, **fields)
        self.server.find_service.return_value = service
        self.server.services = ServiceMap(name_server="10.218.0.2", services=(service,))

    async def check(self):
        self.restarted = []
        await self.dns.check_tasks()
        return self.restarted


async def test_services_restart_one_at_a_time_when_the_map_arrives():
    node = Node()
    await node.start("t1")
    await node.start("t2")
    assert await node.check() == []
    node.receive_map()
    await node.start("t3")
    assert [await node.check() for _ in range(3)] == [["t1"], ["t2"], []]


async def test_an_unstable_name_server_restarts_a_service_only_once():
    node = Node()
    node.receive_map()
    for expected in (["t1"], []):
        node.server.fault = "the name server cannot be started"
        await node.start()
        assert await node.check() == []
        node.server.fault = ""
        assert await node.check() == expected


@pytest.mark.parametrize("condition", [RestartCondition.NEVER, RestartCondition.ON_FAILURE])
async def test_a_job_is_reported_instead(condition):
    node = Node()
    await node.start(condition=condition)
    node.receive_map()
    assert await node.check() == []
    assert "until they restart: t1" in node.dns.describe(NodeNetwork()).names_fault


async def test_a_workload_that_always_uses_the_host_resolver_keeps_running():
    node = Node()
    await node.start()
    node.receive_map(open_ports=True)
    assert (await node.check(), node.dns.describe(NodeNetwork()).names_fault) == ([], "")
