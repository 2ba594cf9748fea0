"""The operations on the snapshots of volumes that coordinators request from agents.

All operations are idempotent, return only after their result is on disk, and raise `CloudlessError`. A snapshot is
immutable. On every node, it is identified by the ID of the directory that it was taken from and by a snapshot ID.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from cloudless.core.backups.volumes.replay_result import ReplayResult
from cloudless.core.model import HeldVolume
from cloudless.core.model.storage.wal_archive import WalStream


@dataclass(frozen=True, slots=True)
class Disk:
    """The disk of a node. An agent rejects requests for any other agent ID."""

    node_id: str
    agent_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolSnapshot:
    """A complete snapshot. The agent may delete an `undo` snapshot to free space. `label` describes its purpose."""

    volume_id: str
    id: str
    captured_at_ms: int = 0
    undo: bool = False
    label: str = ""
    age_ms: int | None = field(default=None, compare=False)
    """The time since the capture. It is listed only by the agent process that has captured the snapshot."""
    is_current: bool = field(default=False, compare=False)
    """Whether the snapshot contains every write that its volume had when the list was requested."""
    is_omitted: bool = field(default=False, compare=False)
    """Whether a copy has no data, and only records the moment for `is_current`."""
    size_bytes: int = field(default=0, compare=False)
    """The size of a copy."""


@dataclass(frozen=True, slots=True)
class CopyOrder:
    """The request for one copy.

    `base_id` is an earlier copy of the same directory, which is updated in place and thereby ceases to exist. It may be
    missing. With `may_omit`, the agent leaves out a volume that has no database and is too large to copy in time.
    """

    snapshot: PoolSnapshot
    base_id: str = ""
    may_omit: bool = False


class StandbyStorage(Protocol):
    """The interface to the pools of all nodes."""

    async def convert(self, disk: Disk, volume_id: str, *, final: bool) -> None:
        """Copy a directory into the pool. The `final` pass replaces the directory, and fails while a task uses it."""

    async def capture(self, disk: Disk, snapshots: Sequence[PoolSnapshot], *, final: bool = False) -> None:
        """Take snapshots of several volumes at one instant. A `final` capture fails while a task uses a volume."""

    async def copy(self, disk: Disk, orders: Sequence[CopyOrder], *, dry_run: bool = False) -> Sequence[PoolSnapshot]:
        """Take undo snapshots of several volumes at one instant by copying them, and return the snapshots.

        A dry run changes nothing. It reports which volumes would be omitted, and fails if the others would not fit.
        """

    async def transfer(
        self,
        source: Disk,
        target: Disk,
        snapshot: PoolSnapshot,
        on_copied: Callable[[int], None],
        base_volume_id: str = "",
    ) -> None:
        """Copy a snapshot to another node, incrementally if both nodes have an earlier snapshot of the volume.

        The earlier snapshot may also be from `base_volume_id`, a previous directory of the volume.

        The transfer continues if this call is canceled, and a repeated call waits for it. It fails if the source's
        snapshot is deleted, or if the target starts to receive another snapshot of the volume.
        """

    async def clone(self, disk: Disk, volume_id: str, snapshot_id: str, directory: HeldVolume) -> None:
        """Create a new, writable volume directory from a snapshot. The node then reports the directory.

        A copy, for which `directory.pooled` is false, becomes the directory and ceases to exist as a snapshot.
        """

    async def clone_and_replay(
        self, disk: Disk, volume_id: str, snapshot_id: str, directory: HeldVolume, stream: WalStream
    ) -> ReplayResult:
        """Like `clone`, but also replay the log that the node has received, if that is possible."""

    async def list_snapshots(self, disk: Disk, compared_ids: Sequence[str] = ()) -> Sequence[PoolSnapshot]:
        """Return all complete snapshots on a node. `is_current` is determined only for the volumes `compared_ids`."""

    async def is_downloading(self, disk: Disk) -> bool:
        """Return whether a node is still downloading the images and folders that it needs to take over volumes."""

    async def delete_snapshots(self, disk: Disk, snapshot_ids: Mapping[str, Sequence[str]]) -> None:
        """Delete the snapshots that are listed for each volume ID."""
