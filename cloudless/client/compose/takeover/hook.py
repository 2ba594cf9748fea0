"""The interface through which the CLI adds the takeover of a local Docker Compose project to a deployment."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import Protocol

from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hand_back.stored_record import require_no_hand_back
from cloudless.client.compose.safeguards.local_docker_data import (
    confirm_unreadable_docker,
    confirm_without_local_data,
    find_local_project,
)
from cloudless.client.compose.takeover.decision import TakeoverDecision, save_decision


class PlannedTakeover(Protocol):
    """The migration of a local Docker Compose project to the cluster."""

    is_accepted: bool

    def perform(self, timeout_s: float) -> AbstractContextManager[None]:
        """Migrate the data before the `with` block, and roll the migration back if the block fails."""


@dataclass(slots=True)
class _DeclinedTakeover:
    """Stores the decision not to migrate `claims`, so that later deployments need no confirmation."""

    deployment: Deployment
    claims: frozenset[str]
    is_accepted: bool = False

    @contextmanager
    def perform(self, timeout_s: float) -> Iterator[None]:
        save_decision(self.deployment, TakeoverDecision(self.is_accepted, self.claims))
        yield


class TakeoverHook:
    """Finds a local Docker Compose project and decides whether to migrate it.

    The default never migrates anything, and requests a confirmation before a project starts without its data.
    """

    def decide(self, deployment: Deployment) -> PlannedTakeover | None:
        """Decide whether `up` migrates a local Docker Compose project. Return None if there is nothing to decide."""
        require_no_hand_back(deployment)
        confirm_unreadable_docker(deployment)
        local = find_local_project(deployment)
        if local is None:
            return None
        confirm_without_local_data(deployment, local)
        claims = local.decided_claims.union(deployment.full_conversion.prerequisites.volumes, local.volumes)
        return _DeclinedTakeover(deployment, claims)

    def describe(self, deployment: Deployment) -> Iterable[str]:
        """Return the lines with which `plan` announces a possible takeover."""
        return ()

    def require_decided(self, deployment: Deployment) -> None:
        """Raise UserError if the user has to decide about a takeover before a one-off command may run."""
        require_no_hand_back(deployment)


NO_TAKEOVER = TakeoverHook()
