"""Check the guarantees of protected volumes against the simulated data (`standbys.data`)."""

from __future__ import annotations

from typing import Any

from cloudless.core.model import VolumeRecord, VolumeStandby
from cloudless.core.standbys.base_snapshots import BASE_TTL_MS
from cloudless.core.standbys.snapshot_ids import is_cycle_snapshot
from tests.harness.sim.checkers.checker import Checker
from tests.harness.sim.events import Looked, Stored
from tests.harness.sim.standbys.data import Capture, measure_loss_s
from tests.harness.sim.standbys.events import Mounted, SendStarted, Switched

BLACKOUT_WAIT_S = 295.0
"""Five minutes on a fast clock."""


class OneWriter(Checker):
    """Only the current directory of a volume is ever written to, and by at most one task of each workload."""

    def on_Mounted(self, mounted: Mounted) -> None:
        task = mounted.task
        volume = next(volume for volume in self.world.list_volumes() if volume.name == mounted.name)
        if (volume.node_id, volume.id) != (task.node_id, mounted.volume_id):
            raise self.refuse(f"task {task.id} starts on a former directory of {volume.name} on {task.node_id}")
        for task_id, _ in self.world.get_directory(volume).list_writers():
            if self.world.tasks[task_id].workload == task.workload:
                raise self.refuse(f"task {task.id} starts while {task_id} writes to {volume.name}")

    def on_Switched(self, switched: Switched) -> None:
        if writers := switched.old.list_writers():
            raise self.refuse(f"the {switched.describe()} of {switched.after.name} commits while {writers} still write")


class NewestPromoted(Checker):
    """A failover promotes a copy of the current directory that is at least as new as every copy ever recorded.

    The leader also never prefers the standby to a primary that is online, or that may boot after a site-wide power cut.
    """

    def __init__(self, world: Any) -> None:
        super().__init__(world)
        self._recorded: dict[str, list[Capture]] = {}

    def on_Stored(self, stored: Stored) -> None:
        for standby in (transition.after for transition in stored.transitions):
            if isinstance(standby, VolumeStandby) and standby.snapshot_id:
                capture = self.world.pools[standby.node_id].captures.get((standby.source_id, standby.snapshot_id))
                if capture is not None:
                    self._recorded.setdefault(standby.source_id, []).append(capture)

    def on_Switched(self, switched: Switched) -> None:
        if not switched.is_failover:
            return
        volume, promoted = switched.before, switched.new.origin
        if promoted is None or promoted.snapshot.volume_id != volume.id:
            raise self.refuse(f"the promoted copy of {volume.name} is not a copy of {volume.id}: {promoted}")
        for recorded in self._recorded.get(volume.id, ()):
            if measure_loss_s(recorded.content, promoted.content):
                raise self.refuse(f"{promoted.snapshot} is promoted over the newer {recorded.snapshot}")
        if switched.is_automatic:
            self._check_primary(volume)

    def _check_primary(self, volume: VolumeRecord) -> None:
        world = self.world
        node = world.truth.nodes[volume.node_id]
        if node.reachable and node.pool_failure:
            world.coverage.add("failover from a failed disk")
        elif node.reachable:
            raise self.refuse(f"{volume.name} fails over although {volume.node_id} is online")
        has_booted = world.off_since_s.get(volume.node_id, world.loop.now_s) > world.blackout_at_s
        if not has_booted and world.loop.now_s < world.blackout_at_s + BLACKOUT_WAIT_S:
            raise self.refuse(f"{volume.name} fails over within five minutes of a site-wide power cut")


class LossBounded(Checker):
    """An automatic failover loses no more than `volume protect` has printed."""

    def on_Switched(self, switched: Switched) -> None:
        content = switched.old.read(self.world.loop.now_s)
        unwritable = self.world.pools[switched.before.node_id].unwritable
        loss_s = measure_loss_s(content, switched.new.periods, unwritable)
        if switched.is_automatic and loss_s > self.world.promised_loss_s:
            raise self.refuse(f"{switched.after.name} loses {loss_s:.1f} s, above {self.world.promised_loss_s:g} s")


class SwitchesExact(Checker):
    """A planned move loses nothing. A failover or revert takes all of its volumes to the same instant."""

    def __init__(self, world: Any) -> None:
        super().__init__(world)
        self._instants_s: dict[str, float] = {}

    def on_Switched(self, switched: Switched) -> None:
        name, switch, origin = switched.after.name, switched.switch, switched.new.origin
        if switch is None:
            if switched.new.periods != switched.old.periods:
                raise self.refuse(f"the move of {name} turns {switched.old.periods} into {switched.new.periods}")
        elif origin is None or origin.snapshot.id != switch.snapshot_id:
            raise self.refuse(f"the {switched.describe()} of {name} does not use snapshot {switch.snapshot_id}")
        elif self._instants_s.setdefault(switch.order, origin.at_s) != origin.at_s:
            raise self.refuse(f"the {switched.describe()} takes {name} to another instant than the rest of its group")


class BasesReused(Checker):
    """The first standby after a switch is not copied in full to a node that still has the common snapshot."""

    def __init__(self, world: Any) -> None:
        super().__init__(world)
        self._standbys: dict[str, VolumeStandby] = {}
        self._bases: dict[str, tuple[str, Capture, Switched]] = {}
        self._may_have_expired = False

    def on_Stored(self, stored: Stored) -> None:
        if any(abs(clock.wall_offset_ms) >= BASE_TTL_MS / 2 for clock in self.world.clocks.values()):
            self._may_have_expired = True  # A jump of a wall clock can make a base expire early.
        for standby in (transition.after for transition in stored.transitions):
            if isinstance(standby, VolumeStandby) and standby.snapshot_id:
                self._standbys[standby.source_id] = standby
                self._bases.pop(standby.source_id, None)

    def on_Switched(self, switched: Switched) -> None:
        before, after = switched.before, switched.after
        self._bases.pop(before.id, None)
        node_id, base = before.node_id, switched.new.origin
        if node_id == after.node_id and (standby := self._standbys.get(before.id)):
            node_id, base = standby.node_id, self.world.pools[node_id].captures.get((before.id, standby.snapshot_id))
        if base is not None and after.protection:
            self._bases[after.id] = (node_id, base, switched)

    def on_SendStarted(self, send: SendStarted) -> None:
        if send.snapshot.volume_id not in self._bases or not is_cycle_snapshot(send.snapshot.id):
            return
        node_id, base, switched = self._bases[send.snapshot.volume_id]
        if send.parent is not None:
            if send.parent.snapshot.volume_id not in (switched.before.id, switched.after.id):
                raise self.refuse(f"{send.snapshot} is based on the unrelated {send.parent.snapshot}")
            self.world.coverage.add(f"increment after {switched.describe()}")
        elif send.target_id == node_id and base in send.existing.values() and not self._may_have_expired:
            raise self.refuse(f"{send.snapshot} is sent in full, although {node_id} has {base.snapshot}")


class CopiesKept(Checker):
    """The current directories, the recorded standbys and the directories that were displaced all stay on disk."""

    def __init__(self, world: Any) -> None:
        super().__init__(world)
        self._displaced: list[VolumeRecord] = []

    def on_Switched(self, switched: Switched) -> None:
        if switched.switch is not None:
            self._displaced.append(switched.before)

    def on_Looked(self, looked: Looked) -> None:
        world, volumes = self.world, self.world.list_volumes()
        for volume in (*volumes, *self._displaced):
            if world.get_directory(volume).periods and volume.id not in world.hosts[volume.node_id].disk.volumes:
                raise self.refuse(f"directory {volume.id} of {volume.name} is missing on {volume.node_id}")
        for volume in (volume for volume in volumes if volume.protection):
            standby = world.find_standby(volume)
            if standby and (volume.id, standby.snapshot_id) not in world.pools[standby.node_id].captures:
                raise self.refuse(f"the recorded snapshot is missing: {standby}")
