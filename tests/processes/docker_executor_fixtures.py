"""The setup that `test_docker_executor` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from dataclasses import replace
from typing import Any

import pytest

from cloudless.adapters.docker import DockerExecutor, Engine, EngineLimits
from cloudless.core.model import (
    Instance,
    TaskSpec,
)
from cloudless.ports import LogChunk, LogQuery, StartRequest
from tests.docker_engine import IMAGE, DockerDaemon
from tests.waiting import DEADLINE_S

LIMITS = EngineLimits(
    call_timeout_s=5.0, probe_period_s=0.2, probe_timeout_s=0.5, retry_s=0.1, list_period_s=1.0, progress_period_s=0.0
)
"""Only while the engine is frozen."""
PATIENT = replace(LIMITS, call_timeout_s=DEADLINE_S, probe_timeout_s=DEADLINE_S / 4)
"""For an engine that does its best on a busy machine."""
SLEEP = "trap 'exit 143' TERM; echo ready; sleep 600 & wait"


class Agent:
    """One agent's Docker executor across restarts, and the status messages that it reported."""

    def __init__(
        self,
        daemon: DockerDaemon,
        agent_id: str = "agent-1",
        limits: EngineLimits = PATIENT,
        build: Any = DockerExecutor,
    ) -> None:
        self.build = build
        self.limits = limits
        self.daemon = daemon
        self.agent_id = agent_id
        self.told: list[tuple[str, int, str]] = []
        self.executor: DockerExecutor
        self._running: asyncio.Task[None] | None = None
        self.begin()

    def begin(self) -> None:
        self.engine = Engine(self.daemon.host, self.limits)
        self.executor = self.build(self.engine, self.agent_id, report_status=lambda *words: self.told.append(words))
        self._running = asyncio.create_task(self.executor.run())

    async def end(self) -> None:
        if self._running is not None:
            if self._running.done():
                self._running.result()
            self._running.cancel()
            await asyncio.gather(self._running, return_exceptions=True)
            self._running = None

    async def freeze(self) -> None:
        """Freeze the engine, and have that noticed soon."""
        self.engine.limits = LIMITS
        await self.engine.probe()  # the last patient ping has ended
        self.daemon.freeze()

    def thaw(self) -> None:
        self.engine.limits = self.limits
        self.daemon.thaw()

    async def start(self, script: str = SLEEP, *, task_id: str = "t1", attempt: int = 1, **spec: Any) -> Instance:
        ports, given = spec.pop("ports_given", {}), spec.pop("files_given", ())
        kept, login, gpus = spec.pop("kept", {}), spec.pop("login", None), spec.pop("gpus", ())
        made = TaskSpec(**{"image": IMAGE, "command": ("sh", "-c", script), "stop_grace_s": 0.5, **spec})
        own = {"ports": ports, "labels": {"workload": "web"}, "injected_files": given, "volumes": kept, "login": login}
        own |= {"gpus": gpus}
        request = StartRequest(task_id=task_id, attempt=attempt, spec=made, **own)
        async with asyncio.timeout(DEADLINE_S):
            await self.executor.prepare(request)
            instance = await self.executor.start(request)
        if script == SLEEP:
            await self.until_printed("ready", task_id)
        return instance

    async def wait(self, task_id: str = "t1", attempt: int = 1) -> Instance:
        async with asyncio.timeout(DEADLINE_S):
            return await self.executor.wait(task_id, attempt)

    async def read(self, task_id: str = "t1", **options: Any) -> list[LogChunk]:
        asked = {"tail_lines": -1, "follow": False, **options}
        async with asyncio.timeout(DEADLINE_S):
            return [chunk async for chunk in self.executor.read_logs(task_id, LogQuery(**asked))]

    async def text(self, task_id: str = "t1") -> str:
        return b"".join(chunk.data for chunk in await self.read(task_id)).decode()

    async def until_printed(self, word: str, task_id: str = "t1") -> None:
        async with (
            asyncio.timeout(DEADLINE_S),
            aclosing(self.executor.read_logs(task_id, LogQuery(follow=True))) as chunks,
        ):
            async for chunk in chunks:
                if word.encode() in chunk.data:
                    return

    async def until(self, condition: Callable[[], object]) -> None:
        async with asyncio.timeout(DEADLINE_S):
            while not condition():
                await asyncio.sleep(0.02)

    def states(self) -> dict[str, str]:
        return {row["Names"][0].removeprefix("/"): row["State"] for row in self.daemon.containers()}


@pytest.fixture
def limits() -> EngineLimits:
    return PATIENT


@pytest.fixture
async def agent(docker_daemon: DockerDaemon, limits: EngineLimits) -> AsyncIterator[Agent]:
    agent = Agent(docker_daemon, limits=limits)
    yield agent
    await agent.end()
