"""Run one seed with protected volumes.

1. Users deploy a database and protect it.
2. The database's host suffers an outage, while short faults occur and users run commands.
3. All faults end. The database must run again and have a current standby.
4. Some hosts lose power permanently. The cluster must settle in the state that `cluster what-if` has predicted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from random import Random
from typing import Any

from cloudless.adapters.watchdog.program import TICK_S
from cloudless.core.model import SwitchPhase
from tests.harness.sim.agent import DISK_MAX_S
from tests.harness.sim.checkers import Violation
from tests.harness.sim.convergence import find_trouble
from tests.harness.sim.events import Looked
from tests.harness.sim.faults import Faults
from tests.harness.sim.standbys.outages import Outages
from tests.harness.sim.standbys.users import StandbyUsers
from tests.harness.sim.standbys.what_if import LossExperiment
from tests.harness.sim.standbys.world import StandbyWorld

DURATION_MAX_S = 600.0
RECOVERY_MAX_S = 120.0
CALM_S = 3.5
"""The time from the recovery to the prediction.

If a node fails just after the quorum has returned, the leader waits five minutes, which what-if does not report.
"""
FAILOVER_MAX_S = 32.0
"""The time in which a failover must complete. The default fence is at least 8 s longer than the simulated fences."""
FENCE_MAX_S = 13.0
"""The time after which a fence would have stopped a task on a remaining node."""


class StandbyScenario:
    """`check` raises the first violation that a checker has found."""

    def __init__(self, world: StandbyWorld, check: Callable[[], None]) -> None:
        assert world.options.standbys is not None
        self._world = world
        self._check = check
        self._options = world.options.standbys
        self._random = Random(f"scenario-{world.options.seed}")
        self._users = StandbyUsers(world, self._options)
        self._healed_s = 0.0

    async def run(self) -> float:
        """Return how long the cluster took to recover from the faults. Raises Violation."""
        await self._complete(self._users.deploy())
        if self._random.random() < 0.85:
            await self._wait_for("Convergence", self._find_unprotected, RECOVERY_MAX_S)
        await self._disturb()
        await self._complete(self._users.uncordon_nodes())
        await self._wait_for("Convergence", self._find_unrecovered, RECOVERY_MAX_S)
        recovery_s = self._world.loop.now_s - self._healed_s
        await self._complete(self._users.deploy_neighbors())
        await self._sleep_until(self._healed_s + recovery_s + CALM_S)
        await self._wait_for("Convergence", self._find_unrecovered, RECOVERY_MAX_S)
        await self._wait_for("Convergence", self._find_leftover_base, RECOVERY_MAX_S)
        await self._verify_prediction()
        return recovery_s

    async def _disturb(self) -> None:
        world = self._world
        faults, outages = (
            Faults(world, Random(f"faults-{world.options.seed}")),
            Outages(world, self._users, self._random),
        )
        await self._complete(outages.run(self._options.outage), faults.run(), self._users.run())
        faults.heal()
        for host in world.hosts.values():
            host.disk.slow_max_s = DISK_MAX_S
        for clock in world.clocks.values():  # what-if measures the loss with wall clocks
            clock.wall_offset_ms = 0
        self._healed_s = world.loop.now_s

    async def _verify_prediction(self) -> None:
        world = self._world
        await self._wait_for("Convergence", self._find_unrecorded, RECOVERY_MAX_S)
        experiment, cut_s = LossExperiment(world, self._draw_lost_nodes()), world.loop.now_s
        experiment.cut_power()
        await self._wait_for("WhatIfAgrees", experiment.find_difference, FAILOVER_MAX_S)
        may_fail_over = any(
            volume.protection and volume.node_id in world.off_since_s for volume in world.list_volumes()
        )
        await self._sleep_until(cut_s + (FAILOVER_MAX_S if may_fail_over and world.host.has_quorum else FENCE_MAX_S))
        await self._wait_for("WhatIfAgrees", experiment.find_difference, 0.0)
        world.coverage.update(experiment.list_situations())

    def _draw_lost_nodes(self) -> list[str]:
        """Return the database's node, any node, any two nodes or a zone."""
        world, random = self._world, self._random
        other = world.hosts[random.choice(world.node_ids)]
        zone = [node_id for node_id, host in world.hosts.items() if host.zone == other.zone]
        losses = [self._users.get_database_volume().node_id], [other.node_id], random.sample(world.node_ids, 2), zone
        return random.choices(losses, (5, 2, 1, 2))[0]

    def _find_unrecovered(self) -> str:
        offline = [node.id for node in self._world.truth.nodes.values() if not node.reachable]
        return f"{offline} are offline" if offline else self._find_unprotected() or find_trouble(self._world)

    def _find_leftover_base(self) -> str:
        """Find a snapshot of a previous directory on a node that no longer needs it to rebuild a standby."""
        world = self._world
        current_ids = {volume.id for volume in world.list_volumes()}
        for standby in filter(None, map(world.find_standby, world.list_volumes())):
            if any(former.base_for for former in standby.retired):
                return f"a base is still recorded: {standby}"
        for volume in world.list_volumes():
            for snapshot in (capture.snapshot for capture in world.pools[volume.node_id].captures.values()):
                if snapshot.volume_id not in current_ids and not snapshot.undo:
                    return f"node {volume.node_id} still has {snapshot}"
        return ""

    def _find_unrecorded(self) -> str:
        """Find a snapshot whose record could be committed after the power cut, which would outdate the prediction."""
        for standby in filter(None, map(self._world.find_standby, self._world.list_volumes())):
            for volume_id, snapshot_id in self._world.pools[standby.node_id].captures:
                if volume_id == standby.source_id and snapshot_id > standby.snapshot_id:
                    return f"snapshot {snapshot_id} has not been recorded: {standby}"
        return ""

    def _find_unprotected(self) -> str:
        world = self._world
        for volume in world.list_volumes():
            is_switching = volume.switch and volume.switch.phase in (SwitchPhase.PREPARING, SwitchPhase.STOPPING)
            if is_switching or (volume.move and not volume.move.fault):
                return f"a move or switch has not finished: {volume}"
            if not world.get_directory(volume).list_writers():
                return f"no task uses {volume}"
            standby = world.find_standby(volume)
            copy = world.pools[standby.node_id].captures.get((volume.id, standby.snapshot_id)) if standby else None
            if volume.protection and (copy is None or copy.at_s < self._healed_s):
                return f"volume {volume.name} has no current standby: {standby}"
        return ""

    async def _complete(self, work: Coroutine[Any, Any, None], *background: Coroutine[Any, Any, None]) -> None:
        tasks = [asyncio.ensure_future(job) for job in (work, *background)]
        while not tasks[0].done():
            await self._tick()
        for task in tasks:
            if not task.cancel():
                task.result()

    async def _wait_for(self, checker: str, find_problem: Callable[[], str], timeout_s: float) -> None:
        deadline_s = self._world.loop.now_s + timeout_s
        while problem := find_problem():
            if self._world.loop.now_s >= deadline_s:
                raise Violation(checker, problem)
            await self._tick()

    async def _sleep_until(self, at_s: float) -> None:
        while self._world.loop.now_s < at_s:
            await self._tick()

    async def _tick(self) -> None:
        await asyncio.sleep(TICK_S)
        for runtime in self._world.runtimes.values():
            runtime.enforce_deadlines()
        self._world.tell(Looked())
        self._check()
