"""Run the programs inside the project's tasks, and send visitors to them.

A program belongs to its host, so it keeps running while the agent is frozen or dead.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING

from cloudless.core.model import TaskDesired
from tests.harness.sim.options import LARGE_VOLUME
from tests.harness.sim.restore_points.events import ProgramStarted
from tests.harness.sim.restore_points.manifests import (
    BRIEFLY_READY,
    CRASHES,
    FAILS_MIGRATION,
    NEVER_READY,
    RECOVERS,
    find_version,
)

if TYPE_CHECKING:
    from tests.harness.sim.restore_points.world import ProjectWorld

PAUSE_MAX_S = 0.6


@dataclass(slots=True)
class Program:
    """One attempt of a task. It can listen without being healthy."""

    task: TaskDesired
    attempt: int
    is_listening: bool = False
    is_healthy: bool = False


class Programs:
    """`running` is keyed by task ID. `answered_s` is the time of the latest write that a visitor has made."""

    def __init__(self, world: ProjectWorld) -> None:
        self._world = world
        self._random = Random(f"programs-{world.options.seed}")
        self._jobs: dict[str, asyncio.Task[None]] = {}
        self._migrated: dict[int, set[int]] = {}
        self.running: dict[str, Program] = {}
        self.answered_s = 0.0

    def start(self, task: TaskDesired, attempt: int) -> None:
        program = self.running[task.id] = Program(task, attempt)
        self._jobs[task.id] = self._world.loop.world_task(self._run(program))
        self._world.tell(ProgramStarted(task))

    def stop(self, task_id: str) -> None:
        del self.running[task_id]
        self._jobs.pop(task_id).cancel()

    def is_healthy(self, task_id: str) -> bool:
        return task_id in self.running and self.running[task_id].is_healthy

    async def send_visitors(self) -> None:
        """Send each request to a random node, which routes it by the service map that it has applied."""
        world, random = self._world, self._random
        while True:
            await self._pause()
            node_id = random.choice(world.node_ids)
            service = next((item for item in world.agents[node_id].kernel.services.services if item.routes), None)
            if service is None or node_id in world.off_since_s:
                continue
            backends = service.backends if world.project.publishes_port else service.tasks
            program = self.running.get(random.choice(backends).id) if backends else None
            if program and program.is_listening and self._reaches(node_id, program) and self.edit(program):
                self.answered_s = world.loop.now_s

    def edit(self, program: Program) -> bool:
        """Make an acknowledged write to one of the volumes that a program can reach, if there is any."""
        if targets := self._list_targets(program):
            self._world.write(program.task, *self._random.choice(targets), is_acknowledged=True)
        return bool(targets)

    async def _run(self, program: Program) -> None:
        await self._pause()
        command = program.task.spec.args[0] if program.task.spec.args else "store"
        exit_code = await getattr(self, f"_{command}")(program)
        if exit_code is not None:
            self._world.hosts[program.task.node_id].machine.end(program.task.id, program.attempt, exit_code=exit_code)

    async def _store(self, program: Program) -> None:
        program.is_listening = program.is_healthy = True

    async def _serve(self, program: Program) -> int | None:
        behavior = program.task.spec.env["BEHAVIOR"]
        has_failed = self._world.project.migrator == "startup" and await self._migrate(program)
        if has_failed or behavior == CRASHES or (behavior == RECOVERS and program.attempt <= 2):
            return 1
        program.is_listening, program.is_healthy = True, behavior != NEVER_READY
        if behavior != BRIEFLY_READY:
            return None
        await asyncio.sleep(self._random.uniform(1.0, 2.3))
        return 1

    async def _migrate(self, program: Program) -> int:
        """Change the volumes one by one, unless they already contain a complete migration of this version."""
        version = find_version(program.task.spec)
        assert version is not None
        while self._world.project.database and self._find_database(program) is None:
            await self._pause()
        done = self._migrated.setdefault(version.number, set())
        if any(write.number in done for write in self._world.list_current_writes()):
            return 0
        changes_large = self._random.random() < 0.2
        for index in range(len(self._world.list_volumes())):
            for volume, owner in self._list_targets(program)[index : index + 1]:
                if volume != LARGE_VOLUME or changes_large:
                    self._world.write(program.task, volume, owner, is_acknowledged=False)
            await self._pause()
        if version.behavior == FAILS_MIGRATION:
            return 1
        for target in self._list_targets(program)[:1]:
            done.add(self._world.write(program.task, *target, is_acknowledged=False).number)
        return 0

    async def _work(self, program: Program) -> None:
        while True:
            self.edit(program)
            await asyncio.sleep(self._random.uniform(0, 2))

    async def _edit(self, program: Program) -> int:
        return int(not self.edit(program))

    def _list_targets(self, program: Program) -> list[tuple[str, TaskDesired]]:
        """Return each volume that a program can change now, with the task that mounts it."""
        database = self._find_database(program)
        owners = (database.task, program.task) if database and database is not program else (program.task,)
        return [(volume.name, owner) for owner in owners for volume in owner.spec.volumes]

    def _find_database(self, client: Program) -> Program | None:
        servers = (program for program in self.running.values() if program.task.workload == "db")
        return next(
            (server for server in servers if server.is_listening and self._reaches(client.task.node_id, server)), None
        )

    def _reaches(self, node_id: str, program: Program) -> bool:
        network, other_id = self._world.network, program.task.node_id
        return network.reaches(node_id, other_id) and network.reaches(other_id, node_id)

    async def _pause(self) -> None:
        await asyncio.sleep(self._random.uniform(0, PAUSE_MAX_S))
