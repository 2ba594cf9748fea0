"""Start an attempt of a task: have secrets and image there, wait for a turn, choose its ports, tell its executor.

Between any two of these the task may be stopped, or the node lose what it needs: so it is looked at again.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import partial

from cloudless.agent.config import AgentLimits
from cloudless.agent.state.registry_logins import RegistryLogins
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.executors import Executors
from cloudless.agent.tasks.files import TaskFiles
from cloudless.agent.tasks.gpu_use import GpuUse
from cloudless.agent.tasks.hooks import TaskHooks
from cloudless.agent.tasks.log import note_outcome, start_span
from cloudless.agent.tasks.mounts import TaskMounts
from cloudless.agent.tasks.ports import ResolvePorts, resolve_ports
from cloudless.agent.tasks.start_limiter import StartLimiter
from cloudless.agent.tasks.start_request import build_request
from cloudless.agent.tasks.volume_use import LENT, VolumeUse
from cloudless.agent.tasks.writer_guard import WriterGuard
from cloudless.core.model import Port, TaskState
from cloudless.core.tasks.local_task import LocalTask, Started, StartFailed, StartFault
from cloudless.core.tasks.predecessors import list_predecessors
from cloudless.errors import ExecutorAway, ExecutorError, Permanent, PortTaken, Temporary
from cloudless.observability import tracing
from cloudless.settings import AgentSettings


class Starter:
    """Starts the node's `tasks`, which others change meanwhile.

    `find_hindrance` returns why a task cannot be started on this node now, "" if it can.
    """

    def __init__(
        self,
        settings: AgentSettings,
        limits: AgentLimits,
        executors: Executors,
        tasks: Mapping[str, LocalTask],
        find_hindrance: Callable[[LocalTask], Awaitable[str]],
        files: TaskFiles,
        gpus: GpuUse,
        hook: TaskHooks,
        volumes: VolumeStore | None = None,
        use: VolumeUse | None = None,
        logins: RegistryLogins | None = None,
        resolve: ResolvePorts = resolve_ports,
        mounts: TaskMounts | None = None,
        tell: Callable[[str, int, str], None] = lambda task_id, attempt, words: None,
        writers: WriterGuard | None = None,
    ) -> None:
        self._writers = writers
        self._tell = tell
        self._mounts = mounts
        self._resolve = resolve
        self._settings = settings
        self._limits = limits
        self._executors = executors
        self._tasks = tasks
        self._find_hindrance = find_hindrance
        self._files = files
        self._gpus = gpus
        self._hook = hook
        self._volumes = volumes
        self._use = use or VolumeUse(tasks)
        self._logins = logins
        self._ports: dict[str, dict[str, int]] = {}
        # Apart by executor: one that hangs must not keep the other's tasks from starting.
        self._starts: defaultdict[str, StartLimiter] = defaultdict(lambda: StartLimiter(limits.starts_max))

    async def start(self, task: LocalTask, attempt: int) -> Started | StartFailed:
        """Start an attempt and return what came of it."""
        with start_span(task, attempt) as span:
            outcome = await self._try_start(task, attempt)
            note_outcome(span, outcome)
        return outcome

    def choose_more(self, task: LocalTask, ports: Sequence[Port]) -> dict[str, int]:
        """Return numbers for further ports of a running attempt. Raises PortTaken."""
        chosen = self._resolve(ports, {}, self._list_taken(task) | set(task.ports.values()), self._limits)
        self._ports[task.id] = {**task.ports, **chosen}
        return chosen

    def forget(self, task_id: str) -> None:
        """Give up the ports of a task that is gone."""
        self._ports.pop(task_id, None)

    async def _try_start(self, task: LocalTask, attempt: int) -> Started | StartFailed:
        try:
            await self._check(task, attempt)
            executor = self._executors.get(task)
            await self._files.obtain(task.desired)
            # Holds no place among the starts: one image that is slow to come must not keep the others waiting.
            request = build_request(task.desired, attempt, {}, self._settings)
            login = self._logins.find(task.desired) if self._logins is not None else None
            with tracing.child("prepare"):
                await executor.prepare(replace(request, login=login))
            await self._obtain_folders(task, attempt)
            if self._writers is not None:
                await self._writers.admit(task, partial(self._require_wanted, task, attempt))
            async with self._starts[executor.name].hold():
                await self._check(task, attempt)
                await self._open_volumes(task)
                await self._gpus.take(task.desired)
                ports = self._ports[task.id] = self._resolve_ports(task)
                request = build_request(task.desired, attempt, ports, self._settings)
                request = self._gpus.add_to(self._files.add_to(request, task.desired), task.desired)
                request = replace(request, inherits_from=list_predecessors(task.desired, self._tasks))
                with tracing.child("network"):
                    request = await self._hook.before_start(task.desired, request)
                async with (
                    self._mounts.add_to(request, task.desired) if self._mounts else nullcontext(request) as whole
                ):
                    self._require_wanted(task, attempt)
                    with tracing.child("executor start"):
                        started = await executor.start(whole)
                await self._hook.after_start(task.desired, started)
                if self._volumes is not None:
                    await self._volumes.settle()
                return Started(started)
        except (ExecutorError, OSError) as error:
            return StartFailed(attempt, fault_of(error), str(error))

    async def _check(self, task: LocalTask, attempt: int) -> None:
        """Raise ExecutorError if the attempt is no longer wanted, or nothing can be started on this node now."""
        self._require_wanted(task, attempt)
        if hindrance := await self._find_hindrance(task):
            raise ExecutorAway(hindrance)

    def _require_wanted(self, task: LocalTask, attempt: int) -> None:
        current = self._tasks.get(task.id)
        if current is None or (current.state, current.attempt) != (TaskState.STARTING, attempt):
            raise Temporary("stopped before it was begun")

    async def _obtain_folders(self, task: LocalTask, attempt: int) -> None:
        """Have the task's folders on this node. Raises ExecutorError, also if it is stopped meanwhile."""
        if self._mounts is None or not any(volume.folder for volume in task.desired.spec.volumes):
            return
        say = partial(self._tell, task.id, attempt)
        obtaining = asyncio.create_task(self._mounts.folders.obtain(task.desired, say))
        try:
            while not (await asyncio.wait({obtaining}, timeout=self._limits.hindrance_retry_s))[0]:
                self._require_wanted(task, attempt)
            obtaining.result()
        finally:
            obtaining.cancel()
            say("")

    async def _open_volumes(self, task: LocalTask) -> None:
        """Give the task its persistent volumes. Raises ExecutorError, also while another may run with one of them."""
        if self._use.is_lent(task.desired):
            raise ExecutorAway(LENT)
        if holder := self._use.take(task.desired):
            raise ExecutorAway(f"waits until task {holder} has ended, which has its volume")
        if self._volumes is not None:
            await self._volumes.open(task.desired)

    def _resolve_ports(self, task: LocalTask) -> dict[str, int]:
        return self._resolve(task.desired.spec.ports, task.ports, self._list_taken(task), self._limits)

    def _list_taken(self, task: LocalTask) -> set[int]:
        # Also what tasks that are only now being started were given: nobody listens there yet.
        held = (self._ports.get(other.id, other.ports) for other in self._tasks.values() if other.id != task.id)
        return {number for ports in held for number in ports.values()} | self._hook.list_reserved_ports()


def fault_of(error: Exception) -> StartFault:
    """Return what a start's failure means for its task; what nobody can tell may be better the next time."""
    match error:
        case PortTaken():
            return StartFault.PORT_TAKEN
        case ExecutorAway():
            return StartFault.AGENT
        case Permanent():
            return StartFault.PERMANENT
        case _:
            return StartFault.TEMPORARY
