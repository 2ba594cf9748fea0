"""The additional events of a run with restore points."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from cloudless.core.model import DataRollback, TaskDesired
from tests.harness.sim.standbys.events import Switched


@dataclass(frozen=True, slots=True)
class Write:
    """A change to the directory `directory_id` of `volume`, by a task that `release` has deployed, or else 0.

    A write is acknowledged unless it belongs to a migration.
    """

    number: int
    volume: str
    directory_id: str
    task_id: str
    release: int
    at_s: float
    is_acknowledged: bool


@dataclass(frozen=True, slots=True)
class ProgramStarted:
    task: TaskDesired


@dataclass(frozen=True, slots=True)
class Restored:
    """One transaction has switched the directories of these volumes. `rollback` is the project's latest request."""

    switches: Mapping[str, Switched]
    rollback: DataRollback | None

    @property
    def is_automatic(self) -> bool:
        return self.rollback is None or self.rollback.is_automatic


@dataclass(frozen=True, slots=True)
class RollbackRequested:
    """A user sends a rollback with data under a new request ID."""


@dataclass(frozen=True, slots=True)
class StepEntered:
    """The newest restore point or the rollback with data has entered a state in which the leader has work to do."""

    step: str
