"""The node's Docker engine as an executor: taken in when it is there or comes later, withdrawn while it is away.

::

    looking ──engine answers, containers adopted──► serving ◄──answers──► away (not offered for new tasks)

An agent without an engine runs all the same, with processes only; its containers of before are then neither ended nor
started anew: their state is unknown until the engine is back. An engine that is away for `AWAY_AFTER_S` is no longer
among the node's executors, so that nothing more is placed here for it; its tasks stay.

An agent that shall no longer use the engine still looks after the tasks that it has there, and offers it for no others:
they would run on unseen beside their replacements. If no engine listens, they are gone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress

from loguru import logger

from cloudless.adapters.docker import DockerExecutor, Engine
from cloudless.adapters.docker.drives import find_drivers
from cloudless.agent.tasks.image_volumes.state import ImageVolumeState
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.tasks.local_task import LocalTask
from cloudless.errors import ExecutorError
from cloudless.ports import Artifacts
from cloudless.settings import AgentSettings

LOOK_PERIOD_S = 5.0
DRIVERS_PERIOD_S = 60.0
FIRST_LOOK_S = 5.0
AWAY_AFTER_S = 30.0
NAME = DockerExecutor.name


class DockerSupply:
    """See the module. `offered`: whether tasks may be placed here for it; `runtimes`: what the engine runs them with;
    `volume_drivers`: what it mounts their volumes with.

    `on_change` is called when one of these changes.
    """

    def __init__(
        self,
        settings: AgentSettings,
        agent_id: str,
        runner: TaskRunner,
        on_change: Callable[[], None],
        artifacts: Artifacts | None = None,
        image_volumes: ImageVolumeState | None = None,
    ) -> None:
        self.offered = False
        self.runtimes: frozenset[str] = frozenset()
        self.volume_drivers: tuple[str, ...] = ()
        self._enabled = self._accepts = settings.docker != "false"
        self._expected = settings.docker == "true"
        self._host = settings.docker_host
        self._agent_id = agent_id
        self._runner = runner
        self._artifacts = artifacts
        self._image_volumes = image_volumes
        self._on_change = on_change
        self._engine: Engine | None = None
        self._executor: DockerExecutor | None = None
        self._running: asyncio.Task[None] | None = None
        self._said = ""

    async def find_awaited(self, tasks: Iterable[LocalTask]) -> frozenset[str]:
        """Return the executors that may still come, given the tasks of the agent's earlier life."""
        left = sum(task.desired.spec.executor.value == NAME for task in tasks)
        if left and not self._accepts and await Engine(self._host).is_listening():
            self._enabled = True
            logger.warning(
                "{} tasks are left in the Docker engine, which is turned off here: no others are taken", left
            )
        return frozenset({NAME} if self._enabled else ())

    async def look_first(self) -> None:
        """Take the engine in if it is there already; a slow one is not waited for."""
        if self._enabled:
            try:
                async with asyncio.timeout(FIRST_LOOK_S):
                    await self._look()
            except TimeoutError:
                self._say(f"the Docker engine at {self._host} is slow to answer; the agent goes on without it")

    async def run(self) -> None:
        """Look for the engine until it is there, then offer it whenever it answers. Ends by being cancelled."""
        if not self._enabled:
            await asyncio.Event().wait()
        try:
            while self._running is None:
                await asyncio.sleep(LOOK_PERIOD_S)
                await self._look()
            await self._watch()
        finally:
            if self._running is not None:
                self._running.cancel()

    async def _look(self) -> None:
        """Take the engine in if it answers."""
        engine = self._engine = self._engine or Engine(self._host)
        if not await engine.is_listening():
            self._say(f"no Docker engine listens at {self._host}")
            return
        if not await engine.probe():
            self._say(engine.fault)
            return
        executor = DockerExecutor(
            engine, self._agent_id, tell=self._runner.tell, artifacts=self._artifacts, remark=self._runner.remark
        )
        running = asyncio.create_task(executor.run(), name="docker-executor")
        try:
            if self._image_volumes is not None:
                await self._image_volumes.attach(executor.anonymous_volumes)
            await self._runner.add_executor(executor)
        except BaseException as error:
            running.cancel()
            if not isinstance(error, ExecutorError):
                raise
            self._say(f"the Docker engine at {self._host} cannot be used yet: {error}")
            return
        self._running, self._executor = running, executor
        await self._ask_runtimes()
        await self._find_drivers(engine)
        may = "tasks may run in containers" if self._accepts else "the tasks that run there are looked after"
        logger.info("the Docker engine at {} answers: {}", self._host, may)
        self._offer(True)

    async def _watch(self) -> None:
        """Offer the executor while the engine answers. Raises what ended it."""
        assert self._engine is not None
        assert self._running is not None
        loop, away_s = asyncio.get_running_loop(), 0.0
        asked_s = loop.time()
        while True:
            done, _ = await asyncio.wait({self._running}, timeout=1.0)
            if done:
                self._running.result()
            away_s = away_s or loop.time() if self._engine.fault else 0.0
            if not away_s:
                await self._ask_runtimes()
                self._offer(True)
                if loop.time() - asked_s >= DRIVERS_PERIOD_S:
                    asked_s = loop.time()
                    await self._find_drivers(self._engine)
            elif loop.time() - away_s >= AWAY_AFTER_S:
                self._offer(False)

    async def _ask_runtimes(self) -> None:
        """It tells once, and anew when it has been away: one is added by a restart of the engine."""
        assert self._executor is not None
        with suppress(ExecutorError):
            found = await self._executor.find_runtimes()
            if found != self.runtimes:
                self.runtimes = found
                self._on_change()

    async def _find_drivers(self, engine: Engine) -> None:
        """Ask which volume drivers there are: plugins come and go."""
        with suppress(ExecutorError):
            found = await find_drivers(engine)
            if found != self.volume_drivers:
                self.volume_drivers = found
                self._on_change()

    def _offer(self, offered: bool) -> None:
        offered = offered and self._accepts
        if offered != self.offered:
            self.offered = offered
            if not offered:
                logger.warning("the Docker engine at {} is away: no tasks are taken for it", self._host)
            self._on_change()

    def _say(self, words: str) -> None:
        """Say why there is no engine, once; loudly only if there should be one."""
        if words != self._said:
            self._said = words
            (logger.warning if self._expected else logger.info)("{}; tasks run as processes only", words)
