"""The setup that `test_sessions` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.sessions import Sessions, SessionSettings
from cloudless.core import keys
from cloudless.core.model import (
    ClusterRecord,
    ExecutorKind,
    RegistryLogin,
    SecretVersion,
)
from cloudless.rpc.codec import to_message
from cloudless.rpc.v1 import agent_pb2, objects_pb2
from tests.harness.builders import build_node
from tests.harness.virtual_time import running
from tests.unit.coordinator.leading import CLOCK, Cluster, leading


class Agent:
    """The agent's end of one session, without a network."""

    def __init__(self, sessions: Sessions, node_id: str = "n1", **info: object) -> None:
        self._sessions = sessions
        self._said: asyncio.Queue[agent_pb2.AgentMessage] = asyncio.Queue()
        self.heard: list[str | None] = []
        self.terms: list[int] = []
        self.periods_s: list[float] = []
        self.cut_off: list[bool] = []
        self.cordoned: list[bool] = []
        self.enrolled: list[dict[str, bool]] = []
        self.logins: list[dict[str, str]] = []
        info = to_message(build_node(node_id, **info), objects_pb2.NodeInfo)  # type: ignore[arg-type]
        hello = agent_pb2.AgentHello(info=info, role=agent_pb2.SESSION_ROLE_PRIMARY)
        self.say(agent_pb2.AgentMessage(hello=hello))

    def say(self, message: agent_pb2.AgentMessage) -> None:
        self._said.put_nowait(message)

    def said_first(self, message: agent_pb2.AgentMessage) -> None:
        """Say this in place of the usual hello."""
        self._said = asyncio.Queue()
        self.say(message)

    async def run(self) -> None:
        async for message in self._sessions.Session(self._words(), None):
            self.heard.append(message.WhichOneof("body"))
            if message.WhichOneof("body") in ("welcome", "enrolled"):
                told = message.welcome.enrolled if message.HasField("welcome") else message.enrolled
                self.enrolled.append({record.name: bool(record.revoked_at_ms) for record in told.records})
            if message.WhichOneof("body") == "heartbeat_ack":
                self.cut_off.append(message.heartbeat_ack.cut_off)
                self.cordoned.append(message.heartbeat_ack.cordoned)
            if message.WhichOneof("body") == "welcome":
                self.periods_s.append(message.welcome.heartbeat_period_s)
            if message.heartbeat_ack.heartbeat_period_s:
                self.periods_s.append(message.heartbeat_ack.heartbeat_period_s)
            if message.WhichOneof("body") == "registries":
                self.logins.append({one.registry: one.password for one in message.registries.logins})
            if message.WhichOneof("body") == "assignments":
                self.terms.append(message.assignments.term)

    async def _words(self) -> AsyncIterator[agent_pb2.AgentMessage]:
        while True:
            yield await self._said.get()


@asynccontextmanager
async def serving() -> AsyncIterator[tuple[Cluster, Sessions]]:
    async with leading() as cluster:
        await cluster.put(keys.CLUSTER, ClusterRecord(id="c1"))
        await cluster.add_task("t1", "n1")
        await cluster.replica.linearize(timeout_s=5)
        settings = SessionSettings(coordinator_id="coordinator-1")
        yield cluster, Sessions(cluster.replica, cluster.committer, HeartbeatTable(CLOCK), CLOCK, settings)


@asynccontextmanager
async def with_logins(**passwords: bytes) -> AsyncIterator[tuple[Cluster, Sessions]]:
    """Serve with logins to the registries `PASSWORD.io`; the task t1 has an image of the first."""
    async with serving() as (cluster, _):
        sessions = Sessions(
            cluster.replica,
            cluster.committer,
            HeartbeatTable(CLOCK),
            CLOCK,
            SessionSettings(coordinator_id="coordinator-1"),
            decrypt_secret=lambda version, label: version.sealed,
        )
        await cluster.put(keys.CLUSTER, ClusterRecord(id="c1", feature_level="0.15"))
        for name, password in passwords.items():
            await log_in(cluster, f"{name}.io", password)
        await use_image(cluster, "t1", f"{next(iter(passwords))}.io/team/web")
        async with running(sessions.run(), sessions.maps.run()):
            yield cluster, sessions


async def log_in(cluster: Cluster, registry: str, password: bytes) -> None:
    version = SecretVersion(number=1, sealed=password, sealed_with="k", id=password.decode())
    login = RegistryLogin(namespace="", registry=registry, username="ci", password=version)
    await cluster.put(keys.registry_login("", registry), login)
    await cluster.replica.linearize(timeout_s=5)


async def use_image(cluster: Cluster, task_id: str, image: str) -> None:
    desired = cluster.replica.machine.tasks["t1"].desired
    spec = replace(desired.spec, image=image, executor=ExecutorKind.DOCKER)
    await cluster.put(keys.task_desired(task_id), replace(desired, id=task_id, spec=spec))
    await cluster.replica.linearize(timeout_s=5)
