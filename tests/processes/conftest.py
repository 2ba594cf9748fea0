"""Fixtures for an agent process and for scripted coordinators."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from cloudless.adapters.host import bind_mounts
from cloudless.adapters.name_server import SOCKET_NAME
from cloudless.adapters.name_server.control_connection import stop_server
from cloudless.agent.tasks.mount_sources import PINS
from tests.processes.agent_process import AgentProcess, Pair
from tests.processes.scripted_coordinator import ScriptedCoordinator


@pytest.fixture(autouse=True)
def _stop_name_servers(tmp_path: Path) -> Iterator[None]:
    """Stop the name servers of the test's data directories, even if the test or another teardown has failed.

    A name server outlives its agent by design, so killing the agent is not enough.
    """
    yield
    for socket in (*tmp_path.glob(SOCKET_NAME), *tmp_path.glob(f"*/{SOCKET_NAME}")):
        stop_server(socket.parent)


@pytest.fixture
async def agent(tmp_path: Path) -> AsyncIterator[AgentProcess]:
    """An agent's data directory; the test starts the agent."""
    agent = AgentProcess(tmp_path / "agent")
    yield agent
    await agent.discard()
    for pin in agent.data_dir.glob(f"{PINS}/*"):  # The agent was killed while it started a task.
        bind_mounts.remove(pin)


@pytest.fixture
async def coordinator() -> AsyncIterator[ScriptedCoordinator]:
    made = ScriptedCoordinator("c1")
    await made.start()
    yield made
    await made.stop()


@pytest.fixture
async def pair() -> AsyncIterator[Pair]:
    """Two coordinators that advertise each other to agents."""
    first, second = ScriptedCoordinator("c1"), ScriptedCoordinator("c2")
    await first.start()
    await second.start()
    first.peers = second.peers = [first.address, second.address]
    yield first, second
    await first.stop()
    await second.stop()
