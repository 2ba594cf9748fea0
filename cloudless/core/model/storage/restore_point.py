"""The restore point of a Compose release, and the request that rolls back code and data together."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from cloudless.core.model.unknown_fields import Evolving


class PointState(Enum):
    """Whether the snapshots of a restore point exist.

    PENDING     the release waits for the snapshots
    TAKEN       the snapshots exist, unless they have since been deleted
    REFRESHING  the old version has stopped, and the snapshots are being updated before the new version starts
    FAILED      there is no restore point
    """

    PENDING = "PENDING"
    TAKEN = "TAKEN"
    REFRESHING = "REFRESHING"
    FAILED = "FAILED"


@dataclass(frozen=True, slots=True, kw_only=True)
class PointBaseline(Evolving):
    """The `access_mark` of each task by task ID, at a moment when no client of the data was running."""

    access_marks: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class RestorePoint(Evolving):
    """The data of a project just before a release. It consists of the undo snapshot `snapshot_id` of all `volumes`.

    - `workloads` may migrate the data. With `is_required`, the release does not start without the point.
    - `omitted` lists the volumes that have no database and were too large to copy. They are not in `volumes`.
    - `host_paths` lists the writable host paths and network drives, which no point contains.
    - `error` is the reason for the state FAILED.
    - `baseline` is set while an automatic revert may still be lossless. `obstacle` is why it no longer is. Both are set
      between a canceled automatic revert and the rollback of the code.
    - `has_started` means that a task of one of the `workloads` has started, which is recorded if the release fails or
      is replaced.
    """

    state: PointState = PointState.PENDING
    workloads: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    omitted: tuple[str, ...] = ()
    host_paths: tuple[str, ...] = ()
    is_required: bool = False
    snapshot_id: str = ""
    captured_at_ms: int = 0
    error: str = ""
    baseline: PointBaseline | None = None
    obstacle: str = ""
    has_started: bool = False


class DataRollbackPhase(Enum):
    """The current phase of a `DataRollback`.

    PREPARING  agents turn the snapshots into directories
    DRAINING   the clients of the data stop, and the proxies hold their requests
    STOPPING   the databases stop
    STARTING   code and data have been restored, and services wait for their dependencies
    COMPLETED  all services may run
    FAILED     neither code nor data has changed
    """

    PREPARING = "PREPARING"
    DRAINING = "DRAINING"
    STOPPING = "STOPPING"
    STARTING = "STARTING"
    COMPLETED = "COMPLETED"
    FAILED = "FAILED"


@dataclass(frozen=True, slots=True, kw_only=True)
class DataRollback(Evolving):
    """A request to restore release `target_number` together with the restore point of release `point_number`.

    `order` identifies the request and the switches of its volumes. It is canceled if `replaced_number` is no longer the
    newest release. `number` is the release that records the rollback, once it exists. `workloads` are stopped for the
    switch. `message` explains why the request is waiting or has failed.
    """

    order: str
    phase: DataRollbackPhase = DataRollbackPhase.PREPARING
    target_number: int = 0
    point_number: int = 0
    replaced_number: int = 0
    number: int = 0
    workloads: tuple[str, ...] = ()
    created_by: str = ""
    is_automatic: bool = False
    run_jobs: bool = False
    synced_folders: tuple[str, ...] = ()
    message: str = ""

    @property
    def is_active(self) -> bool:
        """Whether the volumes have yet to be switched."""
        return self.phase in (DataRollbackPhase.PREPARING, DataRollbackPhase.DRAINING, DataRollbackPhase.STOPPING)
