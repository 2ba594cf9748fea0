"""A simulated cluster whose hosts have pools and can lose power.

Coordinator `cN` and its etcd member share a host with node `nN`, so a power cut can also end the leadership or the
quorum. If there is only one coordinator, it has its own host.
"""

from __future__ import annotations

from signal import SIGKILL
from typing import Any

from cloudless.core.model import TaskDesired, VolumeRecord, VolumeStandby
from cloudless.core.volumes.names import build_volume_name
from tests.harness.sim.etcd.cluster import STORE
from tests.harness.sim.events import Began, Copied, CopyBegan, Finished, Stored
from tests.harness.sim.options import Options
from tests.harness.sim.standbys.agent import Runtime, StandbyAgent
from tests.harness.sim.standbys.coordinator import StandbyCoordinator
from tests.harness.sim.standbys.data import Content, Directory, Period, Pool
from tests.harness.sim.standbys.events import Mounted, Switched
from tests.harness.sim.world import USERS, World

NODE_CPU_MILLICORES = 1000


class StandbyWorld(World):
    """`off_since_s` lists the processes whose host has no power. `promised_loss_s` is the bound from `protect`."""

    def __init__(self, options: Options, *, keep_trace: bool = False) -> None:
        super().__init__(options, keep_trace=keep_trace)
        self.pools = {node_id: Pool() for node_id in self.node_ids}
        self.executor = "docker" if options.standbys and options.standbys.outage == "docker-down" else "process"
        self.runtimes = {node_id: Runtime(host, self.executor) for node_id, host in self.hosts.items()}
        self.off_since_s: dict[str, float] = {}
        self.blackout_at_s = 0.0
        self.promised_loss_s = 0.0
        self.tasks: dict[str, TaskDesired] = {}
        self._copies: dict[int, Content] = {}
        self.listeners.append(self._track_data)

    def list_volumes(self) -> list[VolumeRecord]:
        records = (entry.record for _, entry in sorted(self.truth.entries_of(VolumeRecord).items()))
        return [record for record in records if isinstance(record, VolumeRecord)]

    def find_standby(self, volume: VolumeRecord) -> VolumeStandby | None:
        """Return the recorded standby of a volume's current directory, if its first copy is complete."""
        entry = self.truth.entries_of(VolumeStandby).get((volume.namespace, volume.name))
        standby = entry.record if entry else None
        if isinstance(standby, VolumeStandby) and standby.source_id == volume.id and standby.snapshot_id:
            return standby
        return None

    def get_directory(self, volume: VolumeRecord) -> Directory:
        return self.pools[volume.node_id].directories[volume.id]

    def list_running_tasks(self) -> list[TaskDesired]:
        attempts = (attempt for host in self.hosts.values() for attempt in host.machine.attempts.values())
        return [self.tasks[attempt.instance.task_id] for attempt in attempts if attempt.instance.running]

    async def call(self, service: str, method: str, request: Any, timeout_s: float) -> Any:
        return await self._call(self.random.choice(self.coordinator_ids), service, method, request, timeout_s)

    # --- hosts ---

    def list_colocated(self, node_id: str) -> list[str]:
        """Return the names of the processes on a node's host."""
        if len(self.coordinator_ids) == 1:
            return [node_id]
        return [node_id, *(name for name in self.coordinator_ids if name[1:] == node_id[1:])]

    def list_links(self, names: list[str]) -> list[tuple[str, str]]:
        """Return both directions of all links between the named processes and the rest of the cluster."""
        others = [name for name in (*self.clocks, STORE, USERS) if name not in names]
        return [link for name in names for other in others for link in ((name, other), (other, name))]

    def power_off(self, names: list[str]) -> None:
        for name in (name for name in names if name not in self.off_since_s):
            self.off_since_s[name] = self.loop.now_s
            self.trace.note(name, "loses power")
            self.kill(name, told=False)
            for link in self.list_links([name]):
                self.network.cut(*link)
            if host := self.hosts.get(name):
                self.runtimes[name].deadlines = ()
                for key in host.machine.attempts:
                    host.machine.end(*key, signal_number=SIGKILL)
        if self.off_since_s.keys() == self.clocks.keys():
            self.blackout_at_s = self.loop.now_s
        self._update_quorum()

    def power_on(self, names: list[str]) -> None:
        for name in (name for name in names if name in self.off_since_s):
            del self.off_since_s[name]
            for link in self.list_links([name]):
                self.network.heal(*link)
            self.clocks[name].reboot()
            if host := self.hosts.get(name):
                host.boot_id = f"boot-{self._lives}"
            self.start(name)
        self._update_quorum()

    def start(self, name: str) -> None:
        if name not in self.off_since_s:
            super().start(name)

    def _update_quorum(self) -> None:
        has_quorum = 2 * len(set(self.coordinator_ids) - self.off_since_s.keys()) > len(self.coordinator_ids)
        if has_quorum and not self.host.has_quorum:
            self.host.memory.extend_leases()
        self.host.has_quorum = has_quorum

    def _build_agent(self, name: str, seed: str) -> StandbyAgent:
        pool, runtime = self.pools[name], self.runtimes[name]
        return StandbyAgent(self.hosts[name], self._lives, self.surroundings, seed, pool=pool, runtime=runtime)

    def _build_coordinator(self, name: str, seed: str) -> StandbyCoordinator:
        return StandbyCoordinator(
            name, self._lives, self.surroundings, self.clocks[name], seed, trace=self.trace, coverage=self.coverage
        )

    @property
    def _zoned(self) -> bool:
        return True

    def _node_cpu_millicores(self) -> int:
        return NODE_CPU_MILLICORES

    # --- data ---

    def _track_data(self, event: object) -> None:
        match event:
            case Stored():
                for transition in event.transitions:
                    self._track_record(transition.before, transition.after)
            case Began():
                self._start_writing(self.tasks[event.task_id], event.attempt)
            case Finished():
                self.trace.note(event.node_id, f"task {event.task_id} exits")
                for directory in self.pools[event.node_id].directories.values():
                    directory.close((event.task_id, event.attempt), self.loop.now_s)
            case CopyBegan():
                self._copies[event.number] = (
                    self.pools[event.node_id].directories[event.volume_id].read(self.loop.now_s)
                )
            case Copied():
                self.pools[event.node_id].directories[event.volume_id] = Directory(dict(self._copies[event.number]))

    def _track_record(self, before: object, after: object) -> None:
        if isinstance(after, VolumeRecord | VolumeStandby) and "internal error" in repr(after):
            self.loop.complaints.append(f"a job of the leader raised an unexpected exception: {after}")
        if isinstance(after, TaskDesired):
            self.tasks[after.id] = after
        elif isinstance(before, VolumeRecord) and isinstance(after, VolumeRecord) and before.id != after.id:
            switch = after.switch if after.switch is not None and after.switch.id == after.id else None
            switched = Switched(before, after, self.get_directory(before), self.get_directory(after), switch)
            self.trace.note(after.node_id, f"{switched.describe()} of {after.name}: {before.id} becomes {after.id}")
            self.coverage.add(switched.describe())
            self.tell(switched)

    def _start_writing(self, task: TaskDesired, attempt: int) -> None:
        self.trace.note(task.node_id, f"task {task.id} starts on {sorted(task.volume_ids.values())}, {task.fence}")
        for volume in task.spec.volumes:
            volume_id = task.volume_ids[volume.name]
            self.tell(Mounted(task, build_volume_name(task.workload, volume, task.slot), volume_id))
            self.pools[task.node_id].directories[volume_id].periods[task.id, attempt] = Period(self.loop.now_s)
