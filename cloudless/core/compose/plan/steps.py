"""The steps that the Compose planner returns."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum


class ApplyMode(Enum):
    """How the manifest of a service is applied.

    RUNNING   the manifest is applied unchanged
    STOPPED   the service was stopped before, so it is applied as stopped and started after its dependencies
    DEFERRED  the service has exited and must not run again yet, so it is treated like a stopped service
    """

    RUNNING = "running"
    STOPPED = "stopped"
    DEFERRED = "deferred"


@dataclass(frozen=True, slots=True)
class ApplyStep:
    """Apply the manifest of a service. All apply steps of a plan are sent in one request."""

    service: str
    mode: ApplyMode = ApplyMode.RUNNING


class RestartReason(Enum):
    """Why a service needs new tasks although its manifest may be unchanged.

    NEW_VALUES         the tasks use an outdated version of a secret or config
    DEPENDENCY         a dependency with `restart: true` gets new tasks
    REQUESTED          the user requested the restart
    EXITED             a task has exited and the cluster will not restart it
    IMAGE_UNAVAILABLE  the new image could not be fetched, and a new rollout retries without a backoff
    PRE_DEPLOY_FAILED  a pre-deploy step has failed, and a new rollout repeats the steps
    """

    NEW_VALUES = "new-values"
    DEPENDENCY = "dependency"
    REQUESTED = "requested"
    EXITED = "exited"
    IMAGE_UNAVAILABLE = "image-unavailable"
    PRE_DEPLOY_FAILED = "pre-deploy-failed"


@dataclass(frozen=True, slots=True)
class RestartStep:
    """Replace the tasks of a service. With `recreate`, the new containers do not keep the old containers' files."""

    service: str
    reason: RestartReason
    recreate: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class StartupPlan:
    """The steps that make services run. All sequences are in start order.

    `restarts`: executed first.
    `starts`: the stopped services. Each one is started when its dependencies are ready.
    `awaited`: the services that must be running or have completed at the end.
    `renewed`: the services that get new tasks because of a change. A rerun of an exited service is not a change.
    """

    restarts: tuple[RestartStep, ...] = ()
    starts: tuple[str, ...] = ()
    awaited: tuple[str, ...] = ()
    renewed: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class UpPlan:
    """The steps of `compose up`, in the order of execution.

    `orphans` names the workloads that are no longer in the project. `removals` names the orphans that are removed.
    """

    orphans: tuple[str, ...]
    removals: tuple[str, ...]
    applies: tuple[ApplyStep, ...]
    startup: StartupPlan
