"""The parts of a coordinator that notifications use."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from cloudless.adapters.notifications import process
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.monitoring.problems.monitor import ProblemMonitor
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core.monitoring.notifications.messages import Message
from cloudless.core.monitoring.problems.coordinator_problems import Observations
from cloudless.core.registry_images.deployed_images import DeployedImage
from cloudless.ports import Clock


class NotifierDependencies(NamedTuple):
    own_id: str
    replica: Replica
    committer: Committer
    issuer: Issuer
    problems: ProblemMonitor
    observe: Callable[[], Observations]
    clock: Clock
    deliver: Callable[[str, Message | None], Awaitable[None]] = process.deliver
    check_images: Callable[[], Awaitable[list[DeployedImage]]] | None = None
