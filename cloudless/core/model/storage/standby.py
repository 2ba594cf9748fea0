"""The records of protected volumes, which have a standby copy on another node."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.model.unknown_fields import Evolving, Record

UNKNOWN_AGE_MS = 10**12
"""The age of a snapshot whose real age is unknown. It exceeds every lag limit."""


class FailoverMode(Enum):
    """Whether a user or the leader promotes the standby after the primary's node has failed."""

    MANUAL = "manual"
    AUTO = "auto"


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeProtection(Evolving):
    """The settings of a protected volume.

    The standby is updated every `interval_s`. It is promoted automatically only if it was at most `max_lag_s` behind at
    the primary's last contact. With automatic failover, `stop_after_s` and `stop_grace_s` define the `VolumeFence`.
    """

    failover: FailoverMode = FailoverMode.MANUAL
    interval_s: float = 10.0
    max_lag_s: float = 60.0
    stop_after_s: float = 15.0
    stop_grace_s: float = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeFence(Evolving):
    """The limit for a task that mounts a volume with automatic failover.

    The task receives its stop signal `stop_after_s` after its node has lost contact with the majority of the
    coordinators, and is killed `stop_grace_s` later. `revision` is 0 if the task was created with this fence.
    Otherwise, it is the store revision at which the leader planned the fence, and makes the acknowledgment unique.
    """

    stop_after_s: float = 0.0
    stop_grace_s: float = 0.0
    revision: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class RetiredStandby(Evolving):
    """A former standby that its node still stores. With `keep`, it may be the only remaining data of `source_id`."""

    source_id: str
    node_id: str
    agent_id: str
    snapshot_id: str = ""
    keep: bool = False
    base_for: str = ""
    """The directory whose standby can start from these snapshots (see `core.standbys.base_snapshots`)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WriterStop(Evolving):
    """The moment at which the leader found that no task can write to a volume (see `core.standbys.writer_stops`).

    `lag_ms` is the standby's lag at that moment. Snapshots from `snapshot_id` on contain all writes. `attempts` has
    opaque tokens, which change whenever a task may have written again.
    """

    lag_ms: int = 0
    snapshot_id: str = ""
    attempts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeStandby(Record):
    """The leader's record of a volume's standby on `node_id`, which is empty until a node has been chosen.

    `source_id` is the directory that is replicated. The standby can be promoted only while the volume still uses that
    directory. `snapshot_id` is the newest snapshot that the standby has received completely, or "" before the first.
    It contains everything that was synced to disk before `captured_at_ms`. Volumes that are used together always have
    the same node and snapshot ID. `error` is the reason why the standby cannot be created or updated.

    While the volumes do not change, the leader renews `captured_at_ms` and `age_ms` and keeps the snapshot.
    `age_ms` is the age of the snapshot when that field was written, measured with monotonic clocks. `failover_wait` is
    the reason why an automatic failover has not happened although the primary is unavailable.
    """

    namespace: str
    name: str
    source_id: str = ""
    node_id: str = ""
    agent_id: str = ""
    snapshot_id: str = ""
    captured_at_ms: int = 0
    error: str = ""
    age_ms: int = 0
    failover_wait: str = ""
    failover_pending: bool = False
    """Whether the wait in `failover_wait` ends without a user."""
    retired: tuple[RetiredStandby, ...] = ()
    writer_stop: WriterStop | None = None
    copied_bytes: int = 0
    """The progress of the first copy of the whole group."""


class SwitchKind(Enum):
    """The reason why a volume switches to other storage.

    CONVERT   the directory moves into the Btrfs pool of its node and keeps its ID
    FAILOVER  the standby is promoted without a final transfer
    REVERT    the volume returns to an undo snapshot
    """

    CONVERT = "convert"
    FAILOVER = "failover"
    REVERT = "revert"


class SwitchPhase(Enum):
    """The current phase of a `VolumeSwitch`.

    PREPARING  an agent prepares the new directory, and the volume's tasks are unaffected
    STOPPING   the volume's tasks are being stopped, and no task starts
    COMPLETED  the volume uses the new directory
    FAILED     the switch failed or was canceled, and the volume is unchanged
    """

    PREPARING = "preparing"
    STOPPING = "stopping"
    COMPLETED = "completed"
    FAILED = "failed"


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeSwitch(Evolving):
    """A request to switch a volume to the directory `id` on `node_id`, which is created from `snapshot_id`.

    Volumes with the same `order` switch together. `message` explains why the switch is waiting or has failed.
    `confirmed` means that a user has confirmed that the primary's host is off.
    """

    order: str
    kind: SwitchKind = SwitchKind.CONVERT
    phase: SwitchPhase = SwitchPhase.PREPARING
    id: str = ""
    node_id: str = ""
    agent_id: str = ""
    snapshot_id: str = ""
    captured_at_ms: int = 0
    ordered_at_ms: int = 0
    automatic: bool = False
    message: str = ""
    confirmed: bool = False
    wal_stream_id: str = ""
    """The log that a failover has yet to replay. The replay advances `captured_at_ms`, or sets `replay_error`."""
    replay_error: str = ""
    with_release: bool = False
    """Whether the revert belongs to a `DataRollback`, which switches the volumes of all nodes together."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeFailover(Evolving):
    """A completed failover that no user has acknowledged yet.

    Writes after `captured_at_ms` exist only in the directory `displaced_id` on `from_node_id`.
    """

    from_node_id: str
    to_node_id: str
    displaced_id: str = ""
    captured_at_ms: int = 0
    completed_at_ms: int = 0
    automatic: bool = False
    cause: str = ""
    node_was_offline: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class UndoSnapshot(Evolving):
    """A snapshot of the directory `source_id`, taken before the release that `label` describes.

    Users select a snapshot by its `number`. Volumes that were captured together have the same `id`.

    A snapshot outside the pool is a full copy of `size_bytes`, which a revert uses up: it becomes the directory
    `directory_id`. The data that a rollback has displaced is such a directory already, and is deleted at
    `expires_at_ms` unless that is 0. An `is_omitted` snapshot has no data, and only shows whether the volume changes.
    """

    number: int
    id: str
    source_id: str
    captured_at_ms: int = 0
    label: str = ""
    directory_id: str = ""
    size_bytes: int = 0
    expires_at_ms: int = 0
    is_omitted: bool = False
