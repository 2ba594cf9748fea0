"""Run the project's programs as containers of a simulated agent, which checks their health with its own probes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from dataclasses import replace
from random import Random
from typing import Any

from cloudless.agent.tasks.port_checks import PortWatch
from cloudless.core.model import TaskProgress
from cloudless.core.tasks.migration_progress import MEASURING_MIN_S
from cloudless.errors import NotFound
from cloudless.ports import ExecRequest, StartRequest
from tests.harness.sim.agent import Host, SimExecutor
from tests.harness.sim.events import Tell
from tests.harness.sim.standbys.agent import PooledVolumes, StandbyAgent
from tests.harness.sim.standbys.data import Pool


class ClosedPorts(PortWatch):
    """Replaces `PortWatch`, which reads the socket tables of the real host."""

    async def wait(self, host: str, until_s: float) -> None:
        await self._clock.sleep(max(0.0, until_s - self._clock.monotonic_s()))


class IdleSampler:
    """Replaces `ProgressSampler`, which reads the files of the real host. Simulated migrations are too short for it."""

    def __init__(self, *_: Any) -> None:
        return

    async def follow(self) -> AsyncGenerator[TaskProgress, None]:
        await asyncio.sleep(MEASURING_MIN_S)
        yield TaskProgress.NONE


class _ProgramExecutor(SimExecutor):
    """Every container runs until it is stopped or its program ends it. A stop takes a while."""

    name = "docker"

    def __init__(self, host: Host, random: Random, tell: Tell, is_healthy: Callable[[str], bool]) -> None:
        super().__init__(host, random, tell)
        self._is_healthy = is_healthy

    async def start(self, request: StartRequest) -> Any:
        return await super().start(replace(request, spec=replace(request.spec, command=("run",))))

    async def stop(self, task_id: str, attempt: int, *, grace_s: float) -> None:
        await asyncio.sleep(self._random.uniform(0, grace_s / 2))
        await super().stop(task_id, attempt, grace_s=grace_s)

    def exec(self, request: ExecRequest) -> Any:
        exit_code = "0" if self._is_healthy(request.attempt.task_id) else "1"
        return super().exec(replace(request, command=("exit", exit_code)))


class _VolumesWithCopies(PooledVolumes):
    """Deletes the copies of a directory together with it, as the agent's copy store does."""

    def __init__(self, host: Host, random: Random, on_change: Callable[[], None], pool: Pool) -> None:
        super().__init__(host, random, on_change, pool)
        self._captures = pool.captures

    async def delete(self, volume_id: str) -> None:
        await super().delete(volume_id)
        for key, capture in list(self._captures.items()):
            if key[0] == volume_id and (capture.snapshot.size_bytes or capture.snapshot.is_omitted):
                del self._captures[key]


class ProjectAgent(StandbyAgent):
    def __init__(self, *args: Any, is_healthy: Callable[[str], bool], **keywords: Any) -> None:
        super().__init__(*args, **keywords)
        self._is_healthy = is_healthy

    async def run_session(self, task_id: str, duration_s: float, edit: Callable[[], None]) -> None:
        """Track an `exec` session as the agent's handler does. The user calls `edit` at its start and at its end."""
        if self.runner is None or task_id not in self.runner.tasks:
            return
        with suppress(NotFound), self.runner.accesses.track_session(task_id):
            edit()
            await asyncio.sleep(duration_s)
            edit()

    async def _watch_host(self, on_change: Callable[[], None]) -> None:
        return

    def _build_volumes(self, random: Random, on_change: Callable[[], None]) -> PooledVolumes:
        return _VolumesWithCopies(self.host, random, on_change, self.pool)

    def _build_executor(self, random: Random) -> SimExecutor:
        return _ProgramExecutor(self.host, random, self._world.tell, self._is_healthy)
