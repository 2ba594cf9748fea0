"""An agent's production parts, put together as `agent.components` does, on a simulated host.

`Host` is what outlives the agent: its disk and its tasks' processes. `AgentLife` is one life of the agent's process.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from typing import Any

from cloudless.agent.config import AgentLimits, build_node_info
from cloudless.agent.coordinators.assignments import AssignmentGate, AssignmentHandler, Cursor
from cloudless.agent.coordinators.fence_monitor import FenceMonitor
from cloudless.agent.coordinators.session_dependencies import SessionDependencies
from cloudless.agent.coordinators.session_pool import SessionPool
from cloudless.agent.coordinators.session_stream import StreamBroken
from cloudless.agent.network.component_interface import NetworkParts
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.agent.state.journal import (
    WRITE_TIMEOUT_S,
    AgentState,
    Journal,
    _from_entry,
    _to_entry,
    start_incarnation,
)
from cloudless.agent.state.volumes import VolumeMetadata
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.file_injection import TaskFiles
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import NodeCondition, NodeInfo, Port, Resources
from cloudless.core.tasks.network_drives import MOUNT
from cloudless.core.tasks.node_features import (
    CAPABILITIES_FOR_0_14_COORDINATORS,
    MOUNTS,
    MOVE_VOLUMES,
    NEWEST_FIELDS,
    SECRETS,
)
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.ports import StartRequest
from cloudless.rpc.v1 import agent_pb2
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.harness.fake_network_part import FakeNetworkPart
from tests.harness.sim.clock import SimClock
from tests.harness.sim.connections.streams import Connection, Ended
from tests.harness.sim.events import Began, Finished, Followed, RefusedAssignments, ReportAcknowledged
from tests.harness.sim.loop import Process
from tests.harness.sim.surroundings import Surroundings
from tests.harness.sim.users import NETWORK_DRIVE
from tests.harness.sim.volumes import SimVolumes

ABILITIES = {
    **dict.fromkeys((*CAPABILITIES_FOR_0_14_COORDINATORS, NEWEST_FIELDS), ""),
    MOVE_VOLUMES: "",
    MOUNTS: "",
    SECRETS: "",
    f"{MOUNT}{NETWORK_DRIVE}": "",
}
DISK_MAX_S = 0.004
START_MAX_S = 0.05


@dataclass(slots=True)
class Disk:
    """What an agent wrote and a crash leaves. `slow_max_s`: how long a write may take."""

    head: AgentState | None = None
    entries: dict[str, bytes] = field(default_factory=dict)
    attempts: dict[str, int] = field(default_factory=dict)
    secrets: dict[str, bytes] = field(default_factory=dict)
    volumes: dict[str, VolumeMetadata] = field(default_factory=dict)
    slow_max_s: float = DISK_MAX_S
    failed_since_s: float | None = None
    is_hung: bool = False


@dataclass(slots=True)
class Host:
    """A node's machine. `before_write`, `after_write` are asked at each write: False if the agent dies there."""

    node_id: str
    capacity: Resources
    clock: SimClock
    machine: FakeMachine
    zone: str = ""
    boot_id: str = "boot-1"
    disk: Disk = field(default_factory=Disk)
    before_write: Callable[[], bool] = lambda: True
    after_write: Callable[[], bool] = lambda: True


class MemoryJournal(Journal):
    """A journal on a simulated disk; what is written is what the real one would write."""

    def __init__(self, host: Host, random: Random) -> None:
        self._host = host
        self._random = random

    async def load(self) -> tuple[AgentState, tuple[LocalTask, ...]]:
        disk = self._host.disk
        tasks = tuple(
            _from_entry(name, agent_pb2.JournaledTask.FromString(entry)) for name, entry in sorted(disk.entries.items())
        )
        return disk.head or AgentState(), tasks

    async def save(self, task: LocalTask) -> None:
        entry = _to_entry(task).SerializeToString()
        await self._wait()
        self._host.disk.entries[task.id] = entry
        self._host.disk.attempts[task.id] = task.attempt
        await self._written()

    async def delete(self, task_id: str) -> None:
        await self._wait()
        self._host.disk.entries.pop(task_id, None)
        self._host.disk.attempts.pop(task_id, None)
        await self._written()

    async def save_head(self, head: AgentState) -> None:
        await self._wait()
        self._host.disk.head = head
        await self._written()

    def close(self) -> None:
        return

    async def _wait(self) -> None:
        disk = self._host.disk
        while disk.is_hung and asyncio.get_running_loop().time() < (disk.failed_since_s or 0) + WRITE_TIMEOUT_S:
            await asyncio.sleep(0.5)
        if disk.failed_since_s is not None:
            raise OSError(errno.EIO, "Input/output error")
        await asyncio.sleep(self._random.uniform(0, self._host.disk.slow_max_s))
        if not self._host.before_write():
            await asyncio.sleep(0)  # dead: it does not come back

    async def _written(self) -> None:
        if not self._host.after_write():
            await asyncio.sleep(0)


class SimExecutor(FakeExecutor):
    """An executor whose starts take time and are reported to the world."""

    def __init__(self, host: Host, random: Random, tell: Callable[[Any], None]) -> None:
        super().__init__(host.machine)
        self._host = host
        self._random = random
        self._tell = tell

    async def start(self, request: StartRequest) -> Any:
        await asyncio.sleep(self._random.uniform(0, START_MAX_S))
        return await super().start(request)

    def _begin(self, request: StartRequest, words: tuple[str, ...]) -> None:
        journaled = self._host.disk.attempts.get(request.task_id, -1)
        secrets = tuple(request.env.get(use.env, "") for use in request.spec.secrets)
        self._tell(Began(self._host.node_id, request.task_id, request.attempt, journaled, secrets))
        super()._begin(request, words)


class SimMachine(FakeMachine):
    """A machine that reports every task exit to the world."""

    def __init__(self, node_id: str, clock: SimClock, tell: Callable[[Any], None]) -> None:
        super().__init__(clock)
        self._node_id = node_id
        self._tell = tell

    def end(
        self,
        task_id: str,
        attempt: int,
        *,
        exit_code: int = 0,
        signal_number: int = 0,
        message: str = "",
        reason_code: str = "",
    ) -> None:
        if self.attempts[task_id, attempt].instance.running:
            self._tell(Finished(self._node_id, task_id, attempt))
        super().end(
            task_id, attempt, exit_code=exit_code, signal_number=signal_number, message=message, reason_code=reason_code
        )

    def running(self) -> list[tuple[str, int]]:
        return sorted(key for key, attempt in self.attempts.items() if attempt.instance.running)


class _ObservedGate(AssignmentGate):
    """An assignment gate that reports accepted assignments to the world."""

    tell: Callable[[Any], None]

    async def apply(self, message: agent_pb2.Assignments, cursor: Cursor, runner: AssignmentHandler) -> None:
        await super().apply(message, cursor, runner)
        self.tell(Followed(self._node_id, message.term, message.revision))


class _ObservedReportBuffer(ReportBuffer):
    """A report buffer that reports acknowledgments to the world."""

    tell: Callable[[Any], None]
    node_id: str

    def acknowledge(self, task_id: str, sequence: int) -> None:
        self.tell(ReportAcknowledged(self.node_id, task_id, sequence))
        super().acknowledge(task_id, sequence)


class AgentLife:
    """One life of an agent's process."""

    features = ABILITIES
    reports_incarnation = False
    """Whether coordinators can reject the delayed node information of an earlier agent process."""

    def __init__(self, host: Host, life: int, world: Surroundings, seed: str) -> None:
        self.host = host
        self.life = life
        self._world = world
        self._seed = seed
        self.id = host.node_id
        self.process = Process(host.node_id, world.loop)
        self.runner: TaskRunner | None = None
        self.volumes: SimVolumes | None = None
        self.conditions: tuple[NodeCondition, ...] = ()
        self.links: SessionPool | None = None
        self.kernel = FakeNetworkPart(takes_s=0.01)
        self.certificates = world.find_agent_certificates(self.process, host.clock)
        self.error: BaseException | None = None

    def start(self) -> None:
        self.process.spawn(self._run(), self.id)

    async def _run(self) -> None:
        try:
            await self._live()
        except Exception as error:
            self.error = error

    async def _live(self) -> None:
        host, world, random = self.host, self._world, Random(self._seed)
        limits = AgentLimits()
        settings = AgentSettings(
            node_id=host.node_id,
            coordinators=tuple(world.address_of(id) for id in sorted(world.peers)),
            data_dir=Path("/nowhere"),
            capacity=host.capacity,
            zone=host.zone,
            advertise_address=f"{host.node_id}:1",
        )
        if self.certificates is not None:
            await self.certificates.obtain()
        journal = MemoryJournal(host, random)
        executor = self._build_executor(random)
        reports = _ObservedReportBuffer()
        reports.tell = world.tell
        reports.node_id = host.node_id
        store = world.build_secret_store(host, random, reports.changed.set)
        self.volumes = self._build_volumes(random, reports.changed.set)
        network = ServiceNetwork(host.node_id, host.clock, reports.changed.set)
        await network.load(NetworkParts(kernel=self.kernel))
        components = TaskComponents(
            settings,
            limits,
            {executor.name: executor},
            journal,
            reports,
            host.clock,
            files=TaskFiles(store, None) if store is not None else None,
            volumes=self.volumes,
            hooks=network,
            resolve=_resolve_ports,
        )
        self.runner = runner = components.runner
        head, tasks = await journal.load()
        if store is not None:
            await store.load()
        head = await start_incarnation(
            head, journal, host.clock.wall_ms(), f"{host.node_id}-{random.getrandbits(32):08x}"
        )
        if self.volumes is not None:
            await self.volumes.load(head.agent_id)
        gate = _ObservedGate(head, journal, host.node_id)
        gate.tell = world.tell
        gate.delete_volumes = components.volume_deleter.request
        fences = self._install_fences(gate, runner)
        await runner.recover(tasks, incarnation=head.incarnation)
        info = replace(build_node_info(settings, (executor.name,), head.agent_id, self.features), boot_id=host.boot_id)
        if self.reports_incarnation:
            info = replace(info, incarnation=head.incarnation)
        parts = SessionDependencies(
            info=lambda: self._describe(info),
            limits=limits,
            clock=host.clock,
            random=random,
            dial=self._dial,
            gate=gate,
            runner=runner,
            reports=reports,
            on_round_trip=lambda seconds: None,
            on_refused=lambda kind: world.tell(RefusedAssignments(host.node_id, kind)),
            on_resent=lambda count: None,
            secrets=store,
            network=network,
            fences=fences,
        )
        self.links = links = SessionPool(world.build_seeds(), parts)
        async with asyncio.TaskGroup() as group:
            group.create_task(runner.run())
            group.create_task(network.run())
            group.create_task(links.run())
            if fences is not None:
                group.create_task(self._watch_host(reports.changed.set))
                group.create_task(fences.run(links.send_heartbeats))
            if self.certificates is not None:
                group.create_task(self.certificates.run(links.addresses))

    def _describe(self, info: NodeInfo) -> NodeInfo:
        return (
            replace(info, volumes=self.volumes.volumes, conditions=self.conditions)
            if self.volumes is not None
            else info
        )

    async def _watch_host(self, on_change: Callable[[], None]) -> None:
        return

    def _build_executor(self, random: Random) -> SimExecutor:
        return SimExecutor(self.host, random, self._world.tell)

    def _build_volumes(self, random: Random, on_change: Callable[[], None]) -> SimVolumes | None:
        return SimVolumes(self.host.disk.volumes, random, on_change) if self._world.moving else None

    def _install_fences(self, gate: AssignmentGate, runner: TaskRunner) -> FenceMonitor | None:
        return None

    def _dial(self, address: str) -> _SessionStream:
        return _SessionStream(self._world.connect(self.process, address, "sessions"))


def _resolve_ports(
    ports: Sequence[Port], kept: Mapping[str, int], taken: Collection[int], limits: AgentLimits
) -> dict[str, int]:
    """Return the lowest numbers that no other task has: a simulated host has no sockets to try them with."""
    free = (number for number in range(limits.port_lowest, limits.port_highest) if number not in taken)
    return {port.name: next(free) for port in ports}


class _SessionStream:
    """A SessionStream on a simulated connection."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def write(self, message: Any) -> None:
        try:
            await self._connection.write(message)
        except Ended as error:
            raise StreamBroken(str(error)) from error

    async def read(self) -> Any:
        try:
            return await self._connection.read()
        except Ended as error:
            raise StreamBroken(str(error)) from error

    def cancel(self) -> None:
        self._connection.cancel()

    async def close(self) -> None:
        await self._connection.close()

    async def probe_tcp(self) -> bool:
        return await self._connection.probe_tcp()
