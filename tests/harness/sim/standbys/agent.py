"""Add a pool, a watchdog and the production fence monitor to a simulated agent."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random
from signal import SIGKILL, SIGTERM
from types import SimpleNamespace
from typing import Any

from cloudless.adapters.watchdog.program import TICK_S, UPDATE_DELAY_S
from cloudless.agent.coordinators.assignments import AssignmentGate
from cloudless.agent.coordinators.fence_monitor import FenceMonitor
from cloudless.agent.standbys.snapshots.files import StoredSnapshot
from cloudless.agent.standbys.snapshots.final_replication import wait_for_replication
from cloudless.agent.tasks.actions.task_cutoff import PERIOD_S, TaskCutoff
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import NodeCondition, NodeInfo, TaskDesired, TaskState
from cloudless.core.model.node_condition import POOL_BROKEN, SHUTTING_DOWN
from cloudless.core.tasks.fence_lease import FenceDeadline
from cloudless.core.tasks.node_features import PROTECT_VOLUMES
from cloudless.core.tasks.state_machine_types import Probed, ProbePurpose
from cloudless.ports import StartRequest
from tests.harness.sim.agent import ABILITIES, AgentLife, Host, SimExecutor
from tests.harness.sim.events import Tell
from tests.harness.sim.standbys.data import Pool
from tests.harness.sim.surroundings import Surroundings
from tests.harness.sim.volumes import SimVolumes

NOTICE_TIMEOUT_S = 2.0
_ALIVE = (TaskState.STARTING, TaskState.RUNNING, TaskState.STOPPING)


class Runtime:
    """The container runtime and the watchdog of a host, which both outlive the agent.

    A frozen runtime starts no task and delivers no stop signal. The watchdog can then only kill through the cgroup.
    """

    def __init__(self, host: Host, name: str) -> None:
        self._host = host
        self.name = name
        self.conditions: tuple[NodeCondition, ...] = ()
        self.has_cgroups = True
        self.is_frozen = False
        self.deadlines: Sequence[FenceDeadline] = ()

    async def send_deadlines(self, deadlines: Sequence[FenceDeadline]) -> None:
        self.deadlines = deadlines

    async def kill(self, task_id: str) -> int | None:
        if not self.has_cgroups:
            return None
        for key in (key for key in self._host.machine.attempts if key[0] == task_id):
            self._host.machine.end(*key, signal_number=SIGKILL)
        return int(self._host.disk.is_hung)

    def enforce_deadlines(self) -> None:
        now_s, machine = self._host.clock.monotonic_s(), self._host.machine
        for deadline in (deadline for deadline in self.deadlines if now_s - UPDATE_DELAY_S >= deadline.stop_at_s):
            for key in (key for key in machine.attempts if key[0] == deadline.task_id):
                if now_s >= deadline.kill_at_s:
                    machine.end(*key, signal_number=SIGKILL)
                elif not self.is_frozen and not machine.attempts[key].stubborn:
                    machine.end(*key, signal_number=SIGTERM)

    async def wait_until_thawed(self) -> None:
        while self.is_frozen:
            await asyncio.sleep(TICK_S)


class _FreezableExecutor(SimExecutor):
    def __init__(self, host: Host, random: Random, tell: Tell, runtime: Runtime) -> None:
        super().__init__(host, random, tell)
        self._runtime = runtime
        self.name = runtime.name

    async def wait(self, task_id: str, attempt: int) -> Any:
        instance = await super().wait(task_id, attempt)
        await self._runtime.wait_until_thawed()
        return instance

    async def prepare(self, request: StartRequest) -> Any:
        await self._runtime.wait_until_thawed()

    async def stop(self, task_id: str, attempt: int, *, grace_s: float) -> None:
        await self._runtime.wait_until_thawed()
        await super().stop(task_id, attempt, grace_s=grace_s)


class PooledVolumes(SimVolumes):
    """A volume store that puts unused protected directories into the pool before their task starts."""

    def __init__(self, host: Host, random: Random, on_change: Callable[[], None], pool: Pool) -> None:
        super().__init__(host.disk.volumes, random, on_change)
        self._directories = pool.directories
        self._pooled_ids = pool.pooled_ids

    async def open(self, desired: TaskDesired) -> None:
        await super().open(desired)
        for volume_id in desired.protected_volume_ids:
            if not self._directories[volume_id].list_writers():
                self.move_into_pool(volume_id)

    def move_into_pool(self, volume_id: str) -> None:
        self._pooled_ids.add(volume_id)
        self._on_change()


class StandbyAgent(AgentLife):
    """One run of an agent process that supports protected volumes."""

    features = ABILITIES | {PROTECT_VOLUMES: ""}
    reports_incarnation = True

    def __init__(self, host: Host, life: int, world: Surroundings, seed: str, *, pool: Pool, runtime: Runtime) -> None:
        super().__init__(host, life, world, seed)
        self.pool = pool
        self.captured_s: dict[tuple[str, str], float] = {}
        self.transfers: dict[str, tuple[str, asyncio.Task[Any]]] = {}
        self._runtime = runtime

    async def shut_down(self) -> None:
        """Perform the steps of `HostShutdown` that concern volumes. The caller must limit the wait."""
        runner, volumes, clock = self.runner, self.volumes, self.host.clock
        if runner is None or volumes is None or self.links is None:
            return
        runner.suspend_starts()
        self.conditions = (NodeCondition(kind=SHUTTING_DOWN, since_ms=clock.wall_ms(), transient=True),)
        await self.links.publish_node_info(NOTICE_TIMEOUT_S)
        while alive := [task.id for task in runner.tasks.values() if task.state in _ALIVE]:
            for task_id in alive:
                runner.interrupt(task_id)
            await asyncio.sleep(TICK_S)

        async def list_snapshots() -> list[StoredSnapshot]:
            return [StoredSnapshot(volume_id=volume_id, id=id) for volume_id, id in self.pool.captures]

        store: Any = SimpleNamespace(
            list_snapshots=list_snapshots, has_volume=volumes.has, lock_volume=lambda _: asyncio.Lock()
        )
        await wait_for_replication(store, [volume.id for volume in volumes.volumes if volume.pooled], clock)

    def _describe(self, info: NodeInfo) -> NodeInfo:
        info = replace(super()._describe(info), conditions=self.conditions + self._runtime.conditions)
        if all(condition.kind != POOL_BROKEN for condition in info.conditions):
            return info
        return replace(info, capabilities=tuple(name for name in info.capabilities if name != PROTECT_VOLUMES))

    async def _watch_host(self, on_change: Callable[[], None]) -> None:
        assert self.runner is not None
        runner, runtime, reported = self.runner, self._runtime, self._runtime.conditions
        cutoff = TaskCutoff(runner.tasks, runner.post_event, lambda: runtime.conditions, runtime.kill, self.host.clock)
        while True:
            await asyncio.sleep(PERIOD_S)
            if runtime.conditions != reported:
                on_change()
            if runtime.name == "docker":
                for task in runner.tasks.values():
                    runner.post_event(task.id, Probed(task.attempt, ProbePurpose.READINESS, not runtime.conditions))
            reported = runtime.conditions
            await cutoff.check()

    def _build_executor(self, random: Random) -> SimExecutor:
        return _FreezableExecutor(self.host, random, self._world.tell, self._runtime)

    def _build_volumes(self, random: Random, on_change: Callable[[], None]) -> SimVolumes:
        return PooledVolumes(self.host, random, on_change, self.pool)

    def _install_fences(self, gate: AssignmentGate, runner: TaskRunner) -> FenceMonitor:
        fences = FenceMonitor(gate, runner, self.host.clock, self.host.boot_id, self._runtime.send_deadlines)
        runner.fences = fences
        return fences
