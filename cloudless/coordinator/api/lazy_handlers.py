"""Load the handlers that are declared with `option (handler)` in `protos/`.

A handler's module is imported on the first call, so an RPC that is never used takes no memory.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from cloudless.coordinator.api.grpc_services import LAZY_HANDLERS

if TYPE_CHECKING:
    from cloudless.adapters.grpc.channel import Dialer
    from cloudless.coordinator.api.registry_images.resolver import ImageResolver
    from cloudless.coordinator.api.state_access import StateAccess
    from cloudless.coordinator.api.storage.artifact_transfers import ArtifactTransfers
    from cloudless.coordinator.identity.certificate_issuer import Issuer
    from cloudless.coordinator.membership.members import Members
    from cloudless.coordinator.problems.monitor import ProblemMonitor
    from cloudless.coordinator.volume_backups.repositories import Repositories
    from cloudless.coordinator.workers.manifest_cache import ReadManifests
    from cloudless.coordinator.workers.planner_thread import RequestPlanner
    from cloudless.settings import CoordinatorSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class HandlerContext:
    """The parts of a coordinator that are available to a handler.

    `get_handler` returns the handler of another RPC, given its component and method name.
    """

    access: StateAccess
    settings: CoordinatorSettings
    dialer: Dialer
    issuer: Issuer
    members: Members
    problems: ProblemMonitor
    read_manifests: ReadManifests
    planner: RequestPlanner
    artifact_transfers: ArtifactTransfers
    get_backup_repositories: Callable[[], Repositories]
    get_image_resolver: Callable[[], ImageResolver]
    get_handler: Callable[[str, str], Callable[..., Any]]


class LazyHandlers:
    """Creates one instance of each declared handler class when it is first needed."""

    def __init__(self, context: HandlerContext) -> None:
        self._context = context
        self._instances: dict[str, object] = {}

    def find(self, component: str, method: str) -> Callable[..., Any] | None:
        """Return the handler of an RPC, or None if the RPC does not declare a handler class."""
        path = LAZY_HANDLERS.get((component, method))
        return None if path is None else getattr(self.load(path), method)

    def load(self, path: str) -> Any:
        """Return the instance of a handler class, which is given as in `option (handler)`."""
        if path not in self._instances:
            module, _, class_name = f"{__package__}.{path}".rpartition(".")
            self._instances[path] = getattr(importlib.import_module(module), class_name)(self._context)
        return self._instances[path]
