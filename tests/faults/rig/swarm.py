"""Many agents in one process: everything of a real agent but its processes and its disk.

`python -m tests.faults.rig.swarm COUNT COORDINATORS` runs agents swarm-0, swarm-1, … until stdin is closed. The first
line of stdin says, as JSON, by which token and where they are let in; nothing of that, and all is plain.
Sessions, links, jitter, gate and task runner are the product's own; tasks run on a fake executor. Four times a second
it prints, as a line of JSON, how many have a primary coordinator, how many a warm one, and how often they dialled.
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, cast

from loguru import logger

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.grpc.channel import INSECURE, Dialer
from cloudless.adapters.grpc.identity_client import call_identity_service
from cloudless.adapters.pki.enrollment import enroll
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.agent.config import AgentLimits
from cloudless.agent.coordinators.session import EndKind
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import Role
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecutor
from tests.harness.fleet import FleetAgent, ForgetfulJournal

ZONE = "swarm"
_TELL_S = 0.25
_COME_TOGETHER = 10


@dataclass(frozen=True, slots=True)
class News:
    """What the swarm tells of itself. `running`: tasks; `refused`: assignments that were not followed."""

    at_s: float
    primary: int
    warm: int
    dialled: int
    running: int
    refused: int
    lost: int


class SwarmAgent(FleetAgent):
    """One agent whose tasks are run by the product's own runner, on a fake executor."""

    def __init__(self, name: str, coordinators: tuple[str, ...], invitation: dict[str, Any]) -> None:
        self._invitation = invitation
        super().__init__(name, coordinators, ZONE, INSECURE, self._build_runner)

    def _build_runner(self, settings: AgentSettings, reports: ReportBuffer) -> TaskRunner:
        executor, journal = FakeExecutor(), cast("Journal", ForgetfulJournal())
        self.runner = TaskComponents(
            settings, AgentLimits(), {executor.name: executor}, journal, reports, SystemClock()
        ).runner
        return self.runner

    async def _enter(self) -> None:
        """Be let in, if there is somebody to be told from."""
        if self._invitation:
            directory = IdentityDir(Path(self._invitation["home"]) / self.name)
            token, doors = self._invitation["token"], self._invitation["doors"]
            made = await enroll(directory, token, self.name, Role.AGENT, doors, call_identity_service)
            self.dialler = Dialer(lambda: made)

    async def run(self) -> None:
        await self._enter()
        await self.runner.recover((), incarnation=1)
        async with asyncio.TaskGroup() as group:
            group.create_task(self.runner.run())
            group.create_task(self.links.run())


def _news(agents: list[SwarmAgent]) -> News:
    lost = (EndKind.BROKEN, EndKind.SILENT, EndKind.SHED)
    return News(
        at_s=time.monotonic(),
        primary=sum(agent.links.primary is not None for agent in agents),
        warm=sum(agent.links.count_warm() > 0 for agent in agents),
        dialled=sum(agent.links.dial_count for agent in agents),
        running=sum(
            count
            for agent in agents
            for state, count in agent.runner.count_states().items()
            if state.value == "RUNNING"
        ),
        refused=sum(agent.refused.total() for agent in agents),
        lost=sum(agent.links.ends[kind] for agent in agents for kind in lost),
    )


async def _run(count: int, coordinators: tuple[str, ...]) -> None:
    reader: Any = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    invitation = json.loads(await reader.readline())
    agents = [SwarmAgent(f"swarm-{number}", coordinators, invitation) for number in range(count)]
    work: list[asyncio.Task[None]] = []
    ending = asyncio.create_task(reader.read())
    while not ending.done():
        # They come a few at a time: all at once, on one machine, they would only be in each other's way.
        if all(agent.links.primary for agent in agents[: len(work)]):
            work += [asyncio.create_task(agent.run()) for agent in agents[len(work) : len(work) + _COME_TOGETHER]]
        print(json.dumps(asdict(_news(agents))), flush=True)
        done, _ = await asyncio.wait([ending, *work], timeout=_TELL_S, return_when=asyncio.FIRST_COMPLETED)
        for task in done - {ending}:
            task.result()
    for task in work:
        task.cancel()
    await asyncio.gather(*work, return_exceptions=True)


if __name__ == "__main__":
    logger.remove()
    asyncio.run(_run(int(sys.argv[1]), tuple(sys.argv[2].split(","))))
