"""Add the production controllers and handlers for protected volumes to a simulated coordinator."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any

from cloudless.coordinator.api.standbys.volume_protection import ProtectionHandlers
from cloudless.coordinator.api.standbys.volume_undo import UndoHandlers
from cloudless.coordinator.controllers.controller import Controller
from cloudless.coordinator.controllers.standbys import StandbyController
from cloudless.coordinator.controllers.volume_mover import VolumeMover
from cloudless.coordinator.standbys.fence_updater import FenceUpdater
from cloudless.coordinator.standbys.storage_interface import Disk
from cloudless.core.standbys.groups import VolumeGroup
from tests.harness.sim.clock import SimClock
from tests.harness.sim.coordinator import CoordinatorLife
from tests.harness.sim.standbys.storage import SimStandbyStorage
from tests.harness.sim.surroundings import Surroundings
from tests.harness.sim.trace import Trace


class _UndoHandlers(UndoHandlers):
    def __init__(self, context: Any, storage: SimStandbyStorage) -> None:
        super().__init__(context)
        self._storage = storage

    async def _list_existing(self, group: VolumeGroup) -> set[tuple[str, str]]:
        snapshots = await self._storage.list_snapshots(Disk(group.node_id, group.agent_id))
        return {(snapshot.volume_id, snapshot.id) for snapshot in snapshots}


class StandbyCoordinator(CoordinatorLife):
    """One run of a coordinator process that supports protected volumes."""

    publishes_service_map = False
    storage_type = SimStandbyStorage

    def __init__(
        self,
        own_id: str,
        life: int,
        world: Surroundings,
        clock: SimClock,
        seed: str,
        *,
        trace: Trace,
        coverage: set[str],
    ) -> None:
        super().__init__(own_id, life, world, clock, seed)
        # The service map would only slow down the run, and assignments wait for the map of a subscribed session.
        if not self.publishes_service_map:
            self.sessions.maps.subscribe = lambda session, agent_map: None  # type: ignore[method-assign]
        self._storage = self.storage_type(own_id, world, trace, Random(f"{seed}-pools"), coverage)
        self._standbys = StandbyController(self.replica, self.heartbeats, self._storage, clock)
        context: Any = SimpleNamespace(access=self.access, dialer=None)
        self.protection = ProtectionHandlers(context)
        self.undo = _UndoHandlers(context, self._storage)

    def _controllers(self) -> tuple[Controller, ...]:
        replica, clock = self.replica, self.clock
        return (
            *super()._controllers(),
            self._standbys,
            FenceUpdater(replica, clock),
            VolumeMover(replica, self.transfers, clock),
        )
