"""Run one seed with restore points.

1. Users deploy a working version, and visitors start to write.
2. Users deploy further versions, most of which fail, and run commands during and after each release. Faults occur.
3. All faults end. Every operation must finish, and the site must answer unless a broken version is deployed.
4. The command that a warning names, and the undo of a rollback with data, must both work.
5. The nodes must store no snapshot or directory that the cluster has forgotten.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from random import Random
from unittest import mock

from cloudless.core.model import AutoRollbackState, DataRollbackPhase, PointState, ReleaseStatus, SwitchPhase
from tests.harness.sim.agent import DISK_MAX_S
from tests.harness.sim.checkers import Violation
from tests.harness.sim.events import Looked
from tests.harness.sim.restore_points.agent import ClosedPorts, IdleSampler
from tests.harness.sim.restore_points.events import StepEntered
from tests.harness.sim.restore_points.faults import ProjectFaults
from tests.harness.sim.restore_points.manifests import GOOD, find_version
from tests.harness.sim.restore_points.users import ProjectUsers
from tests.harness.sim.restore_points.world import ProjectWorld

TICK_S = 0.25
RELEASES = 2
PATIENCE_S = 40.0
"""How long users wait for an operation during the faults before they continue."""
RECOVERY_MAX_S = 330.0
"""Longer than the period in which the leader sweeps the pools."""


@contextmanager
def replace_host_access() -> Iterator[None]:
    """Replace the classes that would use real sockets and files."""
    with (
        mock.patch("cloudless.agent.tasks.probes.PortWatch", ClosedPorts),
        mock.patch("cloudless.agent.tasks.progress_sampler.ProgressSampler", IdleSampler),
        mock.patch("cloudless.coordinator.api.releases.handlers.AgentStandbyStorage", lambda view, storage: storage),
    ):
        yield


class ReleaseScenario:
    """`check` raises the first violation that a checker has found."""

    def __init__(self, world: ProjectWorld, check: Callable[[], None]) -> None:
        self._world = world
        self._check = check
        self._random = Random(f"scenario-{world.options.seed}")
        self._users = ProjectUsers(world)
        self._step_entered = asyncio.Event()
        world.listeners.append(self._notice_step)

    async def run(self) -> float:
        """Return how long the cluster took to recover from the faults. Raises Violation."""
        with replace_host_access():
            playing = asyncio.ensure_future(self._play())
            visitors = asyncio.ensure_future(self._world.programs.send_visitors())
            while not playing.done():
                await asyncio.sleep(TICK_S)
                self._world.tell(Looked())
                self._check()
            visitors.cancel()
            return playing.result()

    async def _play(self) -> float:
        await self._deploy()
        await self._disturb()
        healed_s = self._world.loop.now_s
        await self._require_recovery()
        recovery_s = self._world.loop.now_s - healed_s
        await self._repair()
        if not self._is_good():
            await self._users.deploy(GOOD)
            await self._require_recovery()
        await self._require(self._find_leak)
        return recovery_s

    async def _deploy(self) -> None:
        world = self._world
        await self._require(self._find_offline_node)
        assert await self._users.deploy(GOOD), self._users.error
        await self._require(self._find_deployment)
        for name in world.project.protected:
            assert await self._users.protect(name), self._users.error
            await self._require(self._find_unpooled)
            await self._require_recovery()

    async def _disturb(self) -> None:
        world = self._world
        faults = ProjectFaults(world, Random(f"faults-{world.options.seed}"))
        injecting = asyncio.ensure_future(faults.run())
        for _ in range(RELEASES):
            await self._release()
            await self._react()
        injecting.cancel()
        faults.heal()
        for host in world.hosts.values():
            host.disk.slow_max_s = DISK_MAX_S

    async def _release(self) -> None:
        commands, random = self._world.project.commands, self._random
        if random.random() < 0.85:
            await self._wait(self._find_deployment, PATIENCE_S)
        await self._users.deploy()
        if commands and random.random() < 0.7:
            await self._await_moment()
            await self._users.run(random.choice(commands))
        await self._wait(self._find_operation, PATIENCE_S)
        self._record_outcomes()

    async def _await_moment(self) -> None:
        """Wait for a random time, or until one of the next steps begins."""
        if self._random.random() < 0.4:
            await self._wait(self._find_operation, self._random.uniform(0, 8))
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(8):
                for _ in range(self._random.randint(1, 3)):
                    self._step_entered.clear()
                    await self._step_entered.wait()

    def _notice_step(self, event: object) -> None:
        if isinstance(event, StepEntered):
            self._step_entered.set()

    async def _react(self) -> None:
        """Sometimes restore an earlier release with its data, and sometimes undo that."""
        random = self._random
        await asyncio.sleep(random.uniform(0, 2))
        if random.random() < 0.1:
            await self._users.configure()
            await self._wait(self._find_operation, PATIENCE_S)
        if random.random() < 0.35:
            response = await self._users.roll_back_with_data(await self._users.find_repair_target())
            await self._wait(self._find_operation, PATIENCE_S)
            if response and random.random() < 0.4:
                await self._users.roll_back_with_data(response.replaced_number)
                await self._wait(self._find_operation, PATIENCE_S)

    async def _repair(self) -> None:
        if number := await self._users.find_repair_target():
            await self._require_rollback(number, "the command in the warning")
        project = self._world.get_project()
        rollback = project.data_rollback
        is_newest = rollback is not None and rollback.number == project.releases[-1].number
        if rollback and is_newest and not rollback.is_automatic and self._random.random() < 0.5:
            await self._require_rollback(rollback.replaced_number, "the undo")

    async def _require_rollback(self, number: int, purpose: str) -> None:
        if not await self._users.roll_back_with_data(number):
            raise Violation("Convergence", f"{purpose} is rejected: {self._users.error}")
        await self._require_recovery()
        rollback = self._world.get_project().data_rollback
        if rollback is None or rollback.phase is not DataRollbackPhase.COMPLETED:
            raise Violation("Convergence", f"{purpose} fails without a fault: {rollback}")
        self._world.coverage.add(f"{purpose} works")

    def _record_outcomes(self) -> None:
        project = self._world.get_project()
        if (rollback := project.data_rollback) and rollback.is_automatic and rollback.phase is DataRollbackPhase.FAILED:
            self._world.coverage.add("aborted revert")
        for release in project.releases:
            point, automatic = release.restore_point, release.auto_rollback
            if point is not None and point.state is PointState.FAILED:
                self._world.coverage.add("failed point")
            if point is not None and point.obstacle and automatic and automatic.state is AutoRollbackState.DONE:
                self._world.coverage.add("refused revert")

    # --- conditions ---

    async def _require_recovery(self) -> None:
        since_s = self._world.loop.now_s
        await self._require(lambda: self._find_operation() or self._find_outage(since_s))

    def _find_deployment(self) -> str:
        newest = self._world.get_project().releases[-1]
        return f"release {newest.number} is still deploying" if newest.status is ReleaseStatus.DEPLOYING else ""

    def _find_operation(self) -> str:
        world, newest = self._world, self._world.get_project().releases[-1]
        if world.step:
            return f"the step {world.step} has not finished"
        if newest.is_monitored:
            return f"release {newest.number} is undecided: {newest.auto_rollback}"
        for volume in world.list_volumes():
            if volume.switch and volume.switch.phase in (SwitchPhase.PREPARING, SwitchPhase.STOPPING):
                return f"a switch has not finished: {volume}"
        return ""

    def _find_outage(self, since_s: float) -> str:
        world, version = self._world, self._world.get_deployed_version()
        if not self._is_good():
            return ""
        programs = (program for program in world.programs.running.values() if program.is_healthy)
        healthy = {program.task.workload: find_version(program.task.spec) for program in programs}
        if healthy.get("web") != version or (world.project.database and "db" not in healthy):
            return f"{version} is deployed, but the healthy services are {healthy}"
        workloads = {program.task.workload for program in world.programs.running.values()}
        if world.project.worker and "worker" not in workloads:
            return "the worker does not run"
        return "" if world.programs.answered_s > since_s else "the site answers no visitor"

    def _is_good(self) -> bool:
        return all(version.behavior == GOOD for version in self._world.map_versions().values())

    def _find_offline_node(self) -> str:
        online = {node.id for node in self._world.truth.nodes.values() if node.reachable}
        return next((f"node {node_id} is offline" for node_id in self._world.node_ids if node_id not in online), "")

    def _find_unpooled(self) -> str:
        world = self._world
        protected = (volume for volume in world.list_volumes() if volume.protection)
        return next(
            (f"{v.name} is not in the pool" for v in protected if v.id not in world.pools[v.node_id].pooled_ids), ""
        )

    def _find_leak(self) -> str:
        world, volumes = self._world, self._world.list_volumes()
        recorded = [snapshot for volume in volumes for snapshot in volume.undo_snapshots]
        kept_ids = {*(volume.id for volume in volumes), *(snapshot.directory_id for snapshot in recorded)}
        for node_id, pool in world.pools.items():
            origins = {id: pool.directories[id].origin for id in world.hosts[node_id].disk.volumes}
            # A standby becomes a copy if its primary is offline after a revert.
            ids = {id for id, origin in origins.items() if origin is None or origin.snapshot.undo}
            if forgotten := ids - kept_ids - world.displaced_ids:
                return f"node {node_id} still has the unrecorded directories {sorted(forgotten)}"
            for key, capture in pool.captures.items():
                if capture.snapshot.undo and all(key != (snapshot.source_id, snapshot.id) for snapshot in recorded):
                    return f"node {node_id} still has the unrecorded {capture.snapshot}"
        return ""

    async def _require(self, find_problem: Callable[[], str]) -> None:
        if problem := await self._wait(find_problem, RECOVERY_MAX_S):
            raise Violation("Convergence", problem)

    async def _wait(self, find_problem: Callable[[], str], timeout_s: float) -> str:
        """Return the problem that remains after the timeout, or ""."""
        deadline_s = self._world.loop.now_s + timeout_s
        while (problem := find_problem()) and self._world.loop.now_s < deadline_s:
            await asyncio.sleep(TICK_S)
        return problem
