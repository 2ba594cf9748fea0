"""Prepare a task's resources and start its process or container.

The steps are: fetch the secrets and the image, wait for the start limiter, allocate ports, and call the executor. The
preconditions are checked again between steps, because the task may be stopped or the node may lose a required resource
in the meantime.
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
from cloudless.agent.tasks.actions.start_limiter import StartLimiter
from cloudless.agent.tasks.duplicate_database_check import WriterGuard
from cloudless.agent.tasks.executor_registry import Executors
from cloudless.agent.tasks.executor_request_builder import build_request, get_probe_address
from cloudless.agent.tasks.file_injection import TaskFiles
from cloudless.agent.tasks.freeze_gate import FreezeGate
from cloudless.agent.tasks.gpu_allocator import GpuAllocator
from cloudless.agent.tasks.images.prefetcher import ImagePrefetcher
from cloudless.agent.tasks.lifecycle_hooks import TaskHooks
from cloudless.agent.tasks.mount_sources import TaskMounts
from cloudless.agent.tasks.port_allocator import ResolvePorts
from cloudless.agent.tasks.probes import ProbeTarget
from cloudless.agent.tasks.sidecars import Sidecars
from cloudless.agent.tasks.telemetry import record_outcome, start_span
from cloudless.agent.tasks.volumes.locks import WAITING_FOR_COPY, VolumeLocks, describe_wait
from cloudless.agent.tasks.volumes.redis_snapshots import seed_append_only_file
from cloudless.core.model import Port, TaskState
from cloudless.core.reason_codes import Reason
from cloudless.core.tasks.hostnames import choose_container_hostname
from cloudless.core.tasks.state_machine_types import LocalTask, Started, StartFailed, StartFault
from cloudless.core.tasks.writable_layer_reuse import list_predecessors
from cloudless.errors import ExecutorError, ExecutorUnavailable, PermanentError, PortTaken, TemporaryError
from cloudless.observability import tracing
from cloudless.ports import StartRequest
from cloudless.settings import AgentSettings


class Starter:
    """Starts attempts of the node's tasks.

    The runner updates `tasks` concurrently. `find_blocker` returns the reason why a task cannot start now, if any.
    """

    def __init__(
        self,
        settings: AgentSettings,
        limits: AgentLimits,
        executors: Executors,
        tasks: Mapping[str, LocalTask],
        find_blocker: Callable[[LocalTask], Awaitable[Reason]],
        files: TaskFiles,
        gpus: GpuAllocator,
        hook: TaskHooks,
        volumes: VolumeStore | None,
        volume_locks: VolumeLocks,
        logins: RegistryLogins | None,
        resolve: ResolvePorts,
        mounts: TaskMounts | None,
        set_note: Callable[[str, int, str], None],
        writers: WriterGuard,
        sidecars: Sidecars,
        prefetcher: ImagePrefetcher,
        freeze_gate: FreezeGate,
        has_fence_expired: Callable[[LocalTask], bool],
    ) -> None:
        self._has_fence_expired = has_fence_expired
        self._freeze_gate = freeze_gate
        self._prefetcher = prefetcher
        self._sidecars = sidecars
        self._writers = writers
        self._set_note = set_note
        self._mounts = mounts
        self._resolve = resolve
        self._settings = settings
        self._limits = limits
        self._executors = executors
        self._tasks = tasks
        self._find_blocker = find_blocker
        self._files = files
        self._gpus = gpus
        self._hook = hook
        self._volumes = volumes
        self._volume_locks = volume_locks
        self._logins = logins
        self._ports: dict[str, dict[str, int]] = {}
        # One limiter per executor, so that a hanging executor does not block the tasks of other executors.
        self._starts: defaultdict[str, StartLimiter] = defaultdict(lambda: StartLimiter(limits.starts_max))

    async def start(self, task: LocalTask, attempt: int) -> Started | StartFailed:
        """Start a task attempt and return the result."""
        with start_span(task, attempt) as span:
            outcome = await self._try_start(task, attempt)
            record_outcome(span, outcome)
        return outcome

    def allocate_more_ports(self, task: LocalTask, ports: Sequence[Port]) -> dict[str, int]:
        """Allocate additional host ports for a task that is already running. Raises PortTaken."""
        chosen = self._resolve(ports, {}, self._list_taken(task) | set(task.ports.values()), self._limits)
        self._ports[task.id] = {**task.ports, **chosen}
        return chosen

    def forget(self, task_id: str) -> None:
        """Release the ports of a task that has been removed."""
        self._ports.pop(task_id, None)

    def find_probe_target(self, task: LocalTask) -> ProbeTarget | None:
        """Return the target for probes and commands in a task's latest attempt, or None without its executor."""
        executor = self._executors.find(task)
        request = self._build_request(task, task.attempt, task.ports)
        return ProbeTarget(get_probe_address(self._settings), request, executor) if executor else None

    def _build_request(self, task: LocalTask, attempt: int, ports: Mapping[str, int]) -> StartRequest:
        request = build_request(task.desired, attempt, ports, self._settings)
        return self._gpus.add_to(self._files.add_to(request, task.desired), task.desired)

    async def _try_start(self, task: LocalTask, attempt: int) -> Started | StartFailed:
        try:
            await self._check(task, attempt)
            executor = self._executors.get(task)
            await self._files.obtain(task.desired)
            # This runs outside the start limiter, so that a slow image pull does not block other tasks.
            request = build_request(task.desired, attempt, {}, self._settings)
            request = self._prefetcher.avoid_second_pull(request, task.desired)
            login = self._logins.find(task.desired) if self._logins is not None else None
            with tracing.child("prepare"):
                await executor.prepare(replace(request, login=login))
            await self._obtain_folders(task, attempt)
            if self._volumes is not None and self._volumes.pool is not None:
                await self._volumes.pool.admit(task.desired, partial(self._set_note, task.id, attempt))
            await self._writers.admit(task, partial(self._require_wanted, task, attempt))
            # An exec task uses the mounts of its owner, and Docker rejects it while the owner is frozen.
            is_exec = task.desired.spec.container.sidecar_of.exec
            mounting_task = self._tasks.get(task.desired.owner_task_id, task) if is_exec else task
            async with self._freeze_gate.admit_start(mounting_task.desired), self._starts[executor.name].hold():
                await self._check(task, attempt)
                await self._open_volumes(task)
                await self._gpus.allocate(task.desired)
                ports = self._ports[task.id] = self._resolve_ports(task)
                request = self._build_request(task, attempt, ports)
                request = replace(
                    request,
                    inherits_from=list_predecessors(task.desired, self._tasks),
                    hostname=choose_container_hostname(task, self._tasks.values()),
                    reuses_container=task.desired.reuses_container,
                )
                if not task.desired.spec.container.sidecar_of.shares_network:
                    with tracing.child("network"):
                        request = await self._hook.before_start(task.desired, request)
                request = self._sidecars.add_to(request, task.desired)
                async with (
                    self._mounts.add_to(request, task.desired)
                    if self._mounts and not is_exec
                    else nullcontext(request) as final_request
                ):
                    if not is_exec:
                        await seed_append_only_file(final_request)
                    self._require_wanted(task, attempt)
                    with tracing.child("executor start"):
                        started = await executor.start(final_request)
                await self._hook.after_start(task.desired, started)
                if self._volumes is not None:
                    await self._volumes.record_created()
                return Started(started)
        except (ExecutorError, OSError) as error:
            reason_code = error.reason_code if isinstance(error, ExecutorError) else ""
            return StartFailed(attempt, classify_start_error(error), str(error), reason_code)

    async def _check(self, task: LocalTask, attempt: int) -> None:
        """Raise ExecutorError if the task attempt must not start because it is canceled or blocked."""
        self._require_wanted(task, attempt)
        if blocker := await self._find_blocker(task):
            raise ExecutorUnavailable(blocker.message).with_reason(blocker.code)

    def _require_wanted(self, task: LocalTask, attempt: int) -> None:
        current = self._tasks.get(task.id)
        if current is None or (current.state, current.attempt) != (TaskState.STARTING, attempt):
            raise TemporaryError("the task was stopped before it started")
        if self._has_fence_expired(current):
            raise ExecutorUnavailable(
                "the container mounts a volume with a standby and waits for contact with the coordinators"
            )

    async def _obtain_folders(self, task: LocalTask, attempt: int) -> None:
        """Download the folders that the task mounts from the cluster to this node. Raises ExecutorError if fetching
        fails or the task is stopped in the meantime.
        """
        if self._mounts is None or not any(volume.folder for volume in task.desired.spec.volumes):
            return
        notify = partial(self._set_note, task.id, attempt)
        fetch_task = asyncio.create_task(self._mounts.folders.obtain(task.desired, notify))
        try:
            while not (await asyncio.wait({fetch_task}, timeout=self._limits.blocker_retry_s))[0]:
                self._require_wanted(task, attempt)
            fetch_task.result()
        finally:
            fetch_task.cancel()
            notify("")

    async def _open_volumes(self, task: LocalTask) -> None:
        """Lock and open the task's persistent volumes.

        Raises ExecutorError on failure, including when another task may still be using one of the volumes.
        """
        if self._volume_locks.is_being_copied(task.desired):
            raise ExecutorUnavailable(WAITING_FOR_COPY)
        if holder := self._volume_locks.acquire(task.desired):
            reason = describe_wait(holder)
            raise ExecutorUnavailable(reason.message).with_reason(reason.code)
        if self._volumes is not None:
            await self._volumes.open(task.desired)

    def _resolve_ports(self, task: LocalTask) -> dict[str, int]:
        return self._resolve(task.desired.spec.ports, task.ports, self._list_taken(task), self._limits)

    def _list_taken(self, task: LocalTask) -> set[int]:
        # Include the ports of tasks that are still starting, because nothing is listening on them yet.
        allocated = (self._ports.get(other.id, other.ports) for other in self._tasks.values() if other.id != task.id)
        return {number for ports in allocated for number in ports.values()} | self._hook.list_reserved_ports()


def classify_start_error(error: Exception) -> StartFault:
    """Map an exception from starting a task to a failure category, such as a port conflict or a permanent error.
    Unrecognized errors are treated as temporary.
    """
    match error:
        case PortTaken():
            return StartFault.PORT_TAKEN
        case ExecutorUnavailable():
            return StartFault.AGENT
        case PermanentError():
            return StartFault.PERMANENT
        case _:
            return StartFault.TEMPORARY
