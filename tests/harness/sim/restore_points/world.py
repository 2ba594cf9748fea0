"""A simulated cluster that runs one Compose project. Each server has an agent and a coordinator.

A directory contains single writes here. Each is stored as an empty period of `standbys.data`, under its number.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from cloudless.core.model import (
    ComposeProjectRecord,
    DataRollbackPhase,
    PointState,
    TaskDesired,
    VolumeRecord,
    WorkloadRecord,
)
from cloudless.core.state.releases import find_project, is_compose_service
from tests.harness.sim.events import Began, Finished, Stored
from tests.harness.sim.options import Options
from tests.harness.sim.restore_points.agent import ProjectAgent
from tests.harness.sim.restore_points.coordinator import ProjectCoordinator
from tests.harness.sim.restore_points.events import Restored, StepEntered, Write
from tests.harness.sim.restore_points.manifests import NAMESPACE, Version, find_version
from tests.harness.sim.restore_points.programs import Programs
from tests.harness.sim.restore_points.storage import COPY_SIZES_BYTES, FaultyPool
from tests.harness.sim.standbys.data import Period, Writer
from tests.harness.sim.standbys.events import Switched
from tests.harness.sim.standbys.world import StandbyWorld

_FINAL_PHASES = (DataRollbackPhase.COMPLETED, DataRollbackPhase.FAILED)


class ProjectWorld(StandbyWorld):
    """`versions` has the result of `map_versions` for each release. `step` is the current step, or "".

    `displaced_ids` lists the directories that users have displaced, which stay until they delete them.
    """

    def __init__(self, options: Options, *, keep_trace: bool = False) -> None:
        super().__init__(options, keep_trace=keep_trace)
        assert options.restore_points is not None
        self.project = options.restore_points
        self.pools = {node_id: FaultyPool(copy_bytes=self.random.choice(COPY_SIZES_BYTES)) for node_id in self.node_ids}
        self.programs = Programs(self)
        self.versions: dict[int, dict[str, Version]] = {}
        self.step = ""
        self.displaced_ids: set[str] = set()
        self._writes: list[Write] = []
        self._template_releases: dict[tuple[str, int], int] = {}

    def get_project(self) -> ComposeProjectRecord:
        project = find_project(self.truth, NAMESPACE)
        assert project is not None
        return project

    def get_deployed_version(self) -> Version:
        return self.map_versions()["web"]

    def map_versions(self) -> dict[str, Version]:
        """Return the deployed version of each released service. They differ after a partial rollback."""
        records = filter(is_compose_service, (workload.record for workload in self.truth.workloads.values()))
        return {record.name: version for record in records if (version := find_version(record.spec))}

    def list_writes(self, content: Iterable[Writer]) -> list[Write]:
        return [self._writes[number] for _, number in content]

    def list_current_writes(self) -> list[Write]:
        directories = (self.pools[volume.node_id].directories[volume.id] for volume in self.list_volumes())
        return [write for directory in directories for write in self.list_writes(directory.periods)]

    def write(self, task: TaskDesired, volume: str, owner: TaskDesired, *, is_acknowledged: bool) -> Write:
        """Let `task` change the directory that `owner` mounts, which is the task itself or its database."""
        number, now_s = len(self._writes), self.loop.now_s
        release = self._template_releases[task.workload_uid, task.task_generation]
        write = Write(number, volume, owner.volume_ids[volume], task.id, release, now_s, is_acknowledged)
        self._writes.append(write)
        self.pools[owner.node_id].directories[write.directory_id].periods[task.id, number] = Period(now_s, now_s)
        if not is_acknowledged:
            self.trace.note(task.node_id, f"task {task.id} migrates {volume}")
        self.tell(write)
        return write

    def power_off(self, names: list[str]) -> None:
        """Mark the attempts as interrupted, as Docker's executor does after a reboot."""
        attempts = [
            attempt for name in names if name in self.hosts for attempt in self.hosts[name].machine.attempts.values()
        ]
        running = [attempt for attempt in attempts if attempt.instance.running]
        super().power_off(names)
        for attempt in running:
            attempt.instance = replace(attempt.instance, interrupted=True)

    def list_colocated(self, node_id: str) -> list[str]:
        return [node_id, f"c{node_id[1:]}"]

    def _build_agent(self, name: str, seed: str) -> ProjectAgent:
        host, pool, runtime = self.hosts[name], self.pools[name], self.runtimes[name]
        return ProjectAgent(
            host, self._lives, self.surroundings, seed, pool=pool, runtime=runtime, is_healthy=self.programs.is_healthy
        )

    def _build_coordinator(self, name: str, seed: str) -> ProjectCoordinator:
        return ProjectCoordinator(
            name, self._lives, self.surroundings, self.clocks[name], seed, trace=self.trace, coverage=self.coverage
        )

    def _track_data(self, event: object) -> None:
        match event:
            case Stored():
                self._track_transaction(event)
            case Began():
                task = self.tasks[event.task_id]
                self.trace.note(task.node_id, f"task {task.id} starts {task.spec.args} {find_version(task.spec)}")
                self.programs.start(task, event.attempt)
            case Finished():
                self.trace.note(event.node_id, f"task {event.task_id} exits")
                self.programs.stop(event.task_id)

    def _track_transaction(self, stored: Stored) -> None:
        switches = {}
        for before, after in ((transition.before, transition.after) for transition in stored.transitions):
            if isinstance(after, TaskDesired):
                self.tasks[after.id] = after
            elif isinstance(after, WorkloadRecord):
                number = self.get_project().releases[-1].number if is_compose_service(after) else 0
                self._template_releases.setdefault((after.uid, after.task_generation), number)
            elif isinstance(after, ComposeProjectRecord):
                self._track_project(after)
            elif isinstance(before, VolumeRecord) and isinstance(after, VolumeRecord) and before.id != after.id:
                self.trace.note(after.node_id, f"volume {after.name} switches from {before.id} to {after.id}")
                directories = self.get_directory(before), self.get_directory(after)
                switches[after.name] = Switched(before, after, *directories, after.switch)
        if switches:
            restored = Restored(switches, self.get_project().data_rollback)
            if not restored.is_automatic:
                self.displaced_ids.update(switch.before.id for switch in switches.values())
            self.tell(restored)

    def _track_project(self, project: ComposeProjectRecord) -> None:
        newest, rollback = project.releases[-1], project.data_rollback
        self.versions.setdefault(newest.number, self.map_versions())
        self.trace.note("-", _describe_project(project))
        if "internal error" in repr(project):
            self.loop.complaints.append(f"a job of the leader raised an unexpected exception: {project}")
        step = ""
        if rollback is not None and rollback.phase not in _FINAL_PHASES:
            step = f"{'automatic' if rollback.is_automatic else 'manual'} rollback {rollback.phase.value}"
        elif newest.restore_point and newest.restore_point.state in (PointState.PENDING, PointState.REFRESHING):
            step = f"point {newest.restore_point.state.value}"
        is_new, self.step = step != self.step, step
        if step and is_new:
            self.tell(StepEntered(step))


def _describe_project(project: ComposeProjectRecord) -> str:
    newest = project.releases[-1]
    parts = [f"release {newest.number} is {newest.status.value} {newest.reason}"]
    if automatic := newest.auto_rollback:
        parts.append(f"rollback to {automatic.target_number} {automatic.state.value} {automatic.notes}")
    if point := newest.restore_point:
        parts.append(f"point {point.state.value} {point.snapshot_id} {point.baseline} {point.error}{point.obstacle}")
    if rollback := project.data_rollback:
        numbers = f"release {rollback.target_number} with point {rollback.point_number}"
        parts.append(f"data rollback to {numbers} {rollback.phase.value} {rollback.message}")
    return "; ".join(parts)
