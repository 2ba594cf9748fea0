"""Add power cuts and storage faults to the random faults, and aim a fault at the steps of points and rollbacks."""

from __future__ import annotations

from random import Random
from typing import Any

from tests.harness.sim.faults import Faults
from tests.harness.sim.restore_points.events import StepEntered
from tests.harness.sim.restore_points.storage import STORAGE_FAULTS
from tests.harness.sim.restore_points.world import ProjectWorld

AIMED_KINDS = (
    "crash-leader",
    "transfer",
    "lose-lease",
    "pause-coordinator",
    "crash-agent",
    "pause-agent",
    "cut-power",
    "isolate",
    "break-storage",
    "break-storage",
)


class ProjectFaults(Faults):
    _world: ProjectWorld

    def __init__(self, world: ProjectWorld, random: Random) -> None:
        super().__init__(world, random)
        world.listeners.append(self._aim)

    def _aim(self, event: object) -> None:
        if isinstance(event, StepEntered) and self._random.random() < self._world.project.step_fault_share:
            loop, delay_s = self._world.loop, self._random.choice((0.0, 0.01, 0.1, 1.0)) * self._random.random()
            loop.world_at(loop.now_s + delay_s, self._hit)

    def _hit(self) -> None:
        if self._healed:
            return
        kind = self._random.choice(AIMED_KINDS)
        if kind == "transfer" and len(self._world.coordinator_ids) == 1:
            kind = "crash-leader"
        if self._world.step:
            self._world.coverage.update((f"fault in {self._world.step}", f"{kind} in a step"))
        self._begin(kind)

    def _node(self) -> str:
        """Prefer the nodes that store the project's data."""
        return self._random.choice((super()._node(), *(volume.node_id for volume in self._world.list_volumes())))

    def _cut_power(self) -> None:
        world, node_id = self._world, self._node()
        names = world.list_colocated(node_id) if self._random.random() < 0.8 else list(world.clocks)
        world.power_off(names)
        self._during("cut-power", node_id, self._random.uniform(0.5, 6.0), lambda: world.power_on(names))

    def _break_storage(self) -> None:
        node_id = self._node()
        pool: Any = self._world.pools[node_id]
        pool.fault = self._random.choice(STORAGE_FAULTS)

        def over() -> None:
            pool.fault = ""

        self._during(f"storage {pool.fault}", node_id, self._random.uniform(0.5, 8.0), over)
