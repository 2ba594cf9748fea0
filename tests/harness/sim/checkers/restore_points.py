"""Check the guarantees of restore points against the simulated writes and programs (`restore_points.world`)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from cloudless.core.model import ComposeProjectRecord, PointState, TaskDesired, VolumeRecord
from tests.harness.sim.checkers.checker import Checker
from tests.harness.sim.events import Looked, Stored
from tests.harness.sim.options import LARGE_VOLUME
from tests.harness.sim.restore_points.events import ProgramStarted, Restored, RollbackRequested, Write
from tests.harness.sim.restore_points.manifests import Version, find_version


class WritesKept(Checker):
    """Only a user's request removes an acknowledged write from the current volumes, and each request does so once."""

    def __init__(self, world: Any) -> None:
        super().__init__(world)
        self._unused_requests = 0

    def on_RollbackRequested(self, requested: RollbackRequested) -> None:
        self._unused_requests += 1

    def on_Write(self, write: Write) -> None:
        if all(volume.id != write.directory_id for volume in self.world.list_volumes()):
            raise self.refuse(f"{write} goes to a former directory")

    def on_Stored(self, stored: Stored) -> None:
        for before, after in _list_project_changes(stored):
            previous, rollback = before.data_rollback, after.data_rollback
            if rollback and not rollback.is_automatic and (previous is None or previous.order != rollback.order):
                self._unused_requests -= 1
        if self._unused_requests < 0:
            raise self.refuse("a manual rollback with data starts without a new request")

    def on_Restored(self, restored: Restored) -> None:
        self.world.coverage.add("automatic revert" if restored.is_automatic else "manual revert")
        for write in _list_removed(self.world, restored):
            if restored.is_automatic and write.is_acknowledged:
                raise self.refuse(f"an automatic revert removes {write}")


class AllOrNone(Checker):
    """One transaction restores the code and all volumes, from one point.

    Only the large volume may be left out, unless it is protected. An automatic revert then requires that the failed
    release has not changed it.
    """

    def on_Stored(self, stored: Stored) -> None:
        has_switch = any(_is_switch(transition.before, transition.after) for transition in stored.transitions)
        for before, after in _list_project_changes(stored):
            newest = after.releases[-1]
            if newest.number > before.releases[-1].number and newest.restored_point_number and not has_switch:
                raise self.refuse(f"release {newest.number} restores the code, but no volume")

    def on_Restored(self, restored: Restored) -> None:
        world, rollback = self.world, restored.rollback
        skipped = {volume.name for volume in world.list_volumes()} - restored.switches.keys()
        omittable = {
            volume.name for volume in world.list_volumes() if volume.name == LARGE_VOLUME and not volume.protection
        }
        if rollback is None or skipped - omittable:
            raise self.refuse(f"{sorted(restored.switches)} are restored without {sorted(skipped)}")
        if world.map_versions() != world.versions[rollback.target_number]:
            raise self.refuse(f"the data of release {rollback.target_number} is restored with {world.map_versions()}")
        directories = (switch.new for switch in restored.switches.values())
        fresh = {new.origin.snapshot.id for new in directories if new.origin and new.periods == new.origin.content}
        if len(fresh) > 1:
            raise self.refuse(f"the volumes are restored from different snapshots: {sorted(fresh)}")
        for write in world.list_current_writes() if restored.is_automatic else ():
            if write.release >= rollback.point_number:
                raise self.refuse(f"an automatic revert leaves {write} of the failed release")
        self._record_coverage(restored, has_omitted=bool(skipped))

    def _record_coverage(self, restored: Restored, *, has_omitted: bool) -> None:
        volumes = [switch.after for switch in restored.switches.values()]
        situations = {
            "without the large volume": has_omitted,
            "on several nodes": len({volume.node_id for volume in volumes}) > 1,
            "of a protected volume": any(volume.protection for volume in volumes),
        }
        kind = "automatic" if restored.is_automatic else "manual"
        self.world.coverage.update(f"{kind} revert {name}" for name, applies in situations.items() if applies)


class VersionsApart(Checker):
    """Only the restored version runs on restored data, and an automatic revert precedes its first start.

    A one-off command that a user submits after the switch may run any version.
    """

    def __init__(self, world: Any) -> None:
        super().__init__(world)
        self._starts: list[tuple[float, TaskDesired]] = []
        self._versions: set[Version | None] = set()
        """The versions that were deployed since the latest switch."""
        self._replaced_ids: set[str] = set()
        self._earlier_workloads: set[str] = set()

    def on_Stored(self, stored: Stored) -> None:
        if self._versions:
            self._versions.update(self.world.map_versions().values())

    def on_ProgramStarted(self, started: ProgramStarted) -> None:
        self._starts.append((self.world.loop.now_s, started.task))
        self._check_task(started.task)

    def on_Restored(self, restored: Restored) -> None:
        world, version = self.world, self.world.get_deployed_version()
        self._versions = {None, *world.map_versions().values()}
        self._replaced_ids |= {id for id, task in world.tasks.items() if find_version(task.spec) not in self._versions}
        self._earlier_workloads = {name for _, name in world.truth.workloads}
        for program in world.programs.running.values():
            self._check_task(program.task)
        if not restored.is_automatic or not (removed := _list_removed(world, restored)):
            return
        changed_s = min(write.at_s for write in removed)
        for started_s, task in self._starts:
            if started_s > changed_s and find_version(task.spec) == version:
                raise self.refuse(f"task {task.id} of the old version has started on the failed version's data")

    def _check_task(self, task: TaskDesired) -> None:
        version = find_version(task.spec)
        if task.id in self._replaced_ids or (
            task.workload in self._earlier_workloads and version not in self._versions
        ):
            raise self.refuse(f"task {task.id} runs {version} on restored data")


class DisplacedKept(Checker):
    """Until the next release, a copy has the writes that a manual rollback has removed. The undo brings them back."""

    def __init__(self, world: Any) -> None:
        super().__init__(world)
        self._latest: Restored | None = None
        self._release = 0

    def on_Restored(self, restored: Restored) -> None:
        previous, newest = self._latest, self.world.get_project().releases[-1].number
        if previous and previous.rollback and restored.rollback and not restored.is_automatic:
            is_undo = restored.rollback.target_number == previous.rollback.replaced_number
            if is_undo and newest == self._release + 1:
                self._check_undo(previous)
        self._latest, self._release = restored, newest

    def on_Looked(self, looked: Looked) -> None:
        world, restored = self.world, self._latest
        if restored is None or restored.is_automatic or world.get_project().releases[-1].number != self._release:
            return
        for name, switch in restored.switches.items():
            if switch.before.id not in world.hosts[switch.before.node_id].disk.volumes:
                raise self.refuse(
                    f"directory {switch.before.id}, which has the writes to {name} that were reverted, is gone"
                )

    def _check_undo(self, undone: Restored) -> None:
        self.world.coverage.add("undo")
        current = set(self.world.list_current_writes())
        for switch in undone.switches.values():
            for write in self.world.list_writes(switch.old.periods):
                if write not in current:
                    raise self.refuse(f"the undo does not bring back {write}")


class PointsPrecede(Checker):
    """A point contains no write of its own release, and restored data no write of a release after the restored one."""

    def on_Stored(self, stored: Stored) -> None:
        for _, project in _list_project_changes(stored):
            for release in project.releases:
                if release.restore_point and release.restore_point.state is PointState.TAKEN:
                    self._check_point(release.number, release.restore_point.snapshot_id)

    def on_Restored(self, restored: Restored) -> None:
        if restored.rollback is None:
            return
        for switch in restored.switches.values():
            for write in self.world.list_writes(switch.new.periods):
                if write.release > restored.rollback.target_number and not write.is_acknowledged:
                    raise self.refuse(f"release {restored.rollback.target_number} is restored with {write}")

    def _check_point(self, number: int, snapshot_id: str) -> None:
        captures = (capture for pool in self.world.pools.values() for capture in pool.captures.values())
        for capture in (capture for capture in captures if capture.snapshot.id == snapshot_id):
            for write in self.world.list_writes(capture.content):
                if write.release >= number:
                    raise self.refuse(f"the point of release {number} contains {write}")


def _list_project_changes(stored: Stored) -> Iterator[tuple[ComposeProjectRecord, ComposeProjectRecord]]:
    for transition in stored.transitions:
        if isinstance(transition.before, ComposeProjectRecord) and isinstance(transition.after, ComposeProjectRecord):
            yield transition.before, transition.after


def _is_switch(before: Any, after: Any) -> bool:
    return isinstance(before, VolumeRecord) and isinstance(after, VolumeRecord) and before.id != after.id


def _list_removed(world: Any, restored: Restored) -> list[Write]:
    switches = restored.switches.values()
    return world.list_writes(key for switch in switches for key in switch.old.periods if key not in switch.new.periods)
