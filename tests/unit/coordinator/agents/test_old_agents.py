"""An agent that is too old stays connected and keeps its tasks, but its node is reported and gets no new ones."""

import asyncio

import pytest

from cloudless.coordinator.agents.assignments import _to_assignment
from cloudless.coordinator.api.logs.history import HistoryReader
from cloudless.coordinator.api.logs.source_selection import LogTarget
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.core.model import TaskDesired, TaskSpec
from cloudless.core.model.node_condition import AGENT_TOO_OLD, NodeCondition
from cloudless.core.state import Task
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL
from cloudless.errors import Conflict
from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest
from tests.harness.builders import TestCluster
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.agents.sessions_fixtures import Agent, serving


@pytest.mark.parametrize(("version", "kinds"), [("0.13.0", [AGENT_TOO_OLD]), (f"{OLDEST_SUPPORTED_LEVEL}.0", [])])
@virtually
async def test_an_old_agent_gets_its_assignments_and_a_condition(version, kinds):
    async with serving() as (cluster, sessions), running(sessions.maps.run()):
        agent = Agent(sessions, version=version)
        session = asyncio.create_task(agent.run())
        await eventually(lambda: "assignments" in agent.heard, within_s=5)
        assert [condition.kind for condition in cluster.replica.machine.nodes["n1"].info.conditions] == kinds
        session.cancel()


@pytest.fixture
def old_cluster():
    cluster = TestCluster()
    cluster.add_node("old", conditions=(NodeCondition(kind=AGENT_TOO_OLD, message="too old"),))
    cluster.add_node("new")
    return cluster


@virtually
async def test_an_old_agent_gets_no_access_to_a_backup_repository(old_cluster):
    with pytest.raises(Conflict, match="too old to create, verify or restore backups") as refusal:
        async with Repositories(old_cluster.machine, None, None).grant(None, "old", writable=True):
            pass
    assert refusal.value.hint == "upgrade the agent with `cloudless upgrade old`"


@pytest.mark.parametrize(("node_id", "expected"), [("old", ("app:1@sha256:ab", "")), ("new", ("app:1", "sha256:ab"))])
def test_an_old_agent_gets_the_digest_in_the_image_name(old_cluster, node_id, expected):
    spec = TaskSpec(image="app:1", registry_digest="sha256:ab")
    desired = TaskDesired(
        id="t1",
        namespace="shop",
        workload="web",
        workload_uid="u1",
        task_generation=1,
        slot=0,
        node_id=node_id,
        spec=spec,
    )
    assigned = _to_assignment(old_cluster.machine, Task(desired, 1, 1)).spec
    assert (assigned.image, assigned.registry_digest) == expected


@virtually
async def test_an_old_agent_is_not_asked_for_a_log_with_an_end_time(old_cluster):
    target = LogTarget("shop", "web", "", "u1", "old")
    reader = HistoryReader(old_cluster.machine, None, ReadLogsRequest(until_ms=1), target)
    (response,) = [response async for response in reader.read()]
    assert "the agent on node old is too old to end a log" in str(response)
