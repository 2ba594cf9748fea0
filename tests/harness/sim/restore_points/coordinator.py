"""Add the production controller and handlers for Compose releases to a simulated coordinator."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from cloudless.coordinator.api.releases.handlers import ReleaseHandlers
from cloudless.coordinator.controllers.compose_projects import ComposeProjectController
from cloudless.coordinator.controllers.controller import Controller
from tests.harness.sim.restore_points.storage import CopyingStorage
from tests.harness.sim.standbys.coordinator import StandbyCoordinator


class ProjectCoordinator(StandbyCoordinator):
    """The handlers receive the simulated storage in place of a dialer (see `scenario.replace_host_access`)."""

    publishes_service_map = True
    storage_type = CopyingStorage

    def __init__(self, *args: Any, **keywords: Any) -> None:
        super().__init__(*args, **keywords)
        context: Any = SimpleNamespace(access=self.access, dialer=self._storage)
        self.releases = ReleaseHandlers(context)

    def _controllers(self) -> tuple[Controller, ...]:
        return (*super()._controllers(), ComposeProjectController(self.replica, self.clock, self.ids))
