"""An agent that is too old stays connected and keeps its tasks, but its node is reported and gets no new ones."""

import asyncio

import pytest

from cloudless.core.model.node_condition import AGENT_TOO_OLD
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL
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
