"""The additional events of a run with protected volumes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from cloudless.coordinator.standbys.storage_interface import PoolSnapshot
from cloudless.core.model import SwitchKind, TaskDesired, VolumeRecord, VolumeSwitch
from tests.harness.sim.standbys.data import Capture, Directory


@dataclass(frozen=True, slots=True)
class SendStarted:
    """A node starts to send a snapshot to a node that has the `existing` snapshots. A full copy has no `parent`."""

    snapshot: PoolSnapshot
    target_id: str
    existing: Mapping[tuple[str, str], Capture]
    parent: Capture | None


@dataclass(frozen=True, slots=True)
class Mounted:
    """A task is about to write to a directory of the volume `name`."""

    task: TaskDesired
    name: str
    volume_id: str


@dataclass(frozen=True, slots=True)
class Switched:
    """A transaction switched a volume from the directory `old` to `new`. `switch` is None for a planned move."""

    before: VolumeRecord
    after: VolumeRecord
    old: Directory
    new: Directory
    switch: VolumeSwitch | None

    @property
    def is_failover(self) -> bool:
        return self.switch is not None and self.switch.kind is SwitchKind.FAILOVER

    @property
    def is_automatic(self) -> bool:
        return self.switch is not None and self.is_failover and self.switch.automatic

    def describe(self) -> str:
        if self.is_failover:
            return "automatic failover" if self.is_automatic else "manual failover"
        if self.switch is None and self.before.move is not None and self.before.move.for_shutdown:
            return "move for a shutdown"
        return "revert" if self.switch else "planned move"
