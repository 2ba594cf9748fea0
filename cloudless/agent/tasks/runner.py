"""Run the node's tasks. The runner feeds events to each task's state machine and executes the resulting actions.

::

    assignments ─┐
    executor ────┼─► event ─► step ─► journal ─► actions ─► executor, timers, reports
    timers ──────┘     (one at a time per task)

The state machine is `core.tasks.state_machine`. The journal is written before any action is executed, so after a crash
the agent knows exactly which attempts may have started. If the journal cannot be written, nothing is started: the task
waits in BACKOFF and reports the reason. Running tasks continue, and their state is saved when the journal is writable
again.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext, suppress
from dataclasses import replace
from typing import Any
from weakref import WeakValueDictionary

from loguru import logger

from cloudless.agent.config import AgentLimits
from cloudless.agent.state.database_file_detection import InspectClaim, skip_inspection
from cloudless.agent.state.journal import Journal
from cloudless.agent.state.network_drives import DriveMonitor
from cloudless.agent.state.registry_logins import RegistryLogins
from cloudless.agent.state.secrets import SecretStore
from cloudless.agent.state.volume_trash import VolumeTrash
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.duplicate_database_check import WriterGuard
from cloudless.agent.tasks.executor_registry import Executors
from cloudless.agent.tasks.file_injection import TaskFiles
from cloudless.agent.tasks.freeze_gate import FreezeGate
from cloudless.agent.tasks.gpu_allocator import GpuAllocator
from cloudless.agent.tasks.images.prefetcher import ImagePrefetcher
from cloudless.agent.tasks.journal_writer import JournalWriter
from cloudless.agent.tasks.lifecycle_hooks import FenceHooks, TaskHooks
from cloudless.agent.tasks.log_hooks import LogHooks
from cloudless.agent.tasks.mount_sources import TaskMounts
from cloudless.agent.tasks.orphans import Orphans
from cloudless.agent.tasks.port_allocator import ResolvePorts, resolve_ports
from cloudless.agent.tasks.port_discovery import PortDiscovery
from cloudless.agent.tasks.probes import Prober
from cloudless.agent.tasks.report_buffer import ReportBuffer, redact_failure
from cloudless.agent.tasks.rollout_overlap import OverlapGuard
from cloudless.agent.tasks.sidecars import Sidecars, build_interruption
from cloudless.agent.tasks.start_blockers import StartBlockers
from cloudless.agent.tasks.task_starter import Starter
from cloudless.agent.tasks.task_stopper import Stopper, StopTimeouts
from cloudless.agent.tasks.telemetry import TransitionLog
from cloudless.agent.tasks.volumes.deletion import VolumeDeleter
from cloudless.agent.tasks.volumes.locks import VolumeLocks
from cloudless.core.model import Instance, TaskDesired, TaskState
from cloudless.core.tasks.disconnect_timeout import is_fenced
from cloudless.core.tasks.gpus import Gpu
from cloudless.core.tasks.state_machine import accept, accept_orphan, observe, step
from cloudless.core.tasks.state_machine_types import (
    Action,
    Adopted,
    Annotated,
    Assigned,
    BackoffOver,
    Event,
    Exited,
    FenceExpired,
    Interrupted,
    LocalTask,
    Moment,
    Remove,
    Report,
    ScheduleAt,
    Start,
    StartFailed,
    StartFault,
    StatusMessageChanged,
    Stop,
    StopRequested,
    Unlisted,
    Watch,
)
from cloudless.errors import ExecutorError, PermanentError, TemporaryError
from cloudless.observability.secret_filter import register_environment_secrets
from cloudless.ports import Clock, Executor
from cloudless.settings import AgentSettings


async def no_fault() -> str:
    return ""


class TaskRunner:
    """Drives the state machines of all tasks on this node.

    Create the runner inside the event loop, call `recover`, and then run `run` in the background. `find_fault` returns
    the reason why no task can start now, or "" if tasks can start. `journal_fault` is the error that currently prevents
    journal writes. `stop_if_overdue` returns a status message if a task's `stopAfter` limit has expired.
    """

    def __init__(
        self,
        settings: AgentSettings,
        limits: AgentLimits,
        executors: Mapping[str, Executor],
        journal: Journal,
        reports: ReportBuffer,
        clock: Clock,
        find_fault: Callable[[], Awaitable[str]] = no_fault,
        files: TaskFiles | None = None,
        volumes: VolumeStore | None = None,
        drives: DriveMonitor | None = None,
        logins: RegistryLogins | None = None,
        find_gpus: Callable[[], tuple[Gpu, ...]] = tuple,
        hooks: TaskHooks | None = None,
        resolve: ResolvePorts = resolve_ports,
        mounts: TaskMounts | None = None,
        inspect_claim: InspectClaim = skip_inspection,
        trash: VolumeTrash | None = None,
        logs: LogHooks | None = None,
    ) -> None:
        self._mounts = mounts
        self._hooks = hooks or TaskHooks()
        self._logs = logs or LogHooks()
        self._clock = clock
        self._settings = settings
        self._limits = limits
        self.executors = Executors(executors)
        self._journal = JournalWriter(journal)
        self._reports = reports
        self._tasks: dict[str, LocalTask] = {}
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._queued_assignments: dict[str, Assigned] = {}
        self._watched: set[tuple[str, int]] = set()
        self.tasks_loaded = False
        self.transitions = TransitionLog()
        self._sequence_floor = 0
        self._files = files or TaskFiles(SecretStore(settings.data_dir / "secrets"), None)
        self._volumes = volumes
        self._volume_locks = VolumeLocks(self._tasks)
        self.freeze_gate = FreezeGate()
        self.fences = FenceHooks()
        self.stop_if_overdue: Callable[[LocalTask], str] = lambda task: ""
        self._writers = WriterGuard(self._tasks, clock, inspect_claim, self.executors.find_image_command, self.set_note)
        self._sidecars = Sidecars(self._tasks, self.post_event)
        self.orphans = Orphans(self._tasks, self.executors, self._files, mounts, limits, self._spawn)
        self._gpus = GpuAllocator(settings.data_dir / "gpus.json", self._tasks, find_gpus, self.orphans.may_run)
        self.volume_deleter = VolumeDeleter(volumes, trash, self._volume_locks, self._spawn, limits.remove_retry_s)
        self._prefetcher = ImagePrefetcher(self.executors, logins, clock, self._spawn, self.report_again)
        self._blockers = StartBlockers(
            executors=self.executors,
            sidecars=self._sidecars,
            volume_locks=self._volume_locks,
            overlaps=OverlapGuard(self._tasks, settings.data_dir, self.executors.find_image_command),
            writers=self._writers,
            gpus=self._gpus,
            drives=drives,
            orphans=self.orphans,
            tasks=self._tasks,
            journal=self._journal,
            retry_s=limits.blocker_retry_s,
            find_node_fault=find_fault,
            get_fences=lambda: self.fences,
            get_task_lock=self._lock,
        )
        self.starter = Starter(
            settings,
            limits,
            self.executors,
            self._tasks,
            self._blockers.find,
            self._files,
            self._gpus,
            self._hooks,
            volumes,
            self._volume_locks,
            logins,
            resolve,
            mounts,
            self.set_note,
            self._writers,
            self._sidecars,
            self._prefetcher,
            self.freeze_gate,
            has_fence_expired=lambda task: self.fences.has_expired(task),
        )
        self.stopper = Stopper(
            limits=limits,
            clock=clock,
            tasks=self._tasks,
            executors=self.executors,
            hooks=self._hooks,
            sidecars=self._sidecars,
            freeze_gate=self.freeze_gate,
            reports=reports,
            timeouts=StopTimeouts(clock),
            get_fences=lambda: self.fences,
            spawn=self._spawn,
        )
        self._background: set[asyncio.Task[None]] = set()
        self._discovery = PortDiscovery(
            clock, self._tasks, self._hooks, self.starter.allocate_more_ports, self._handle_event, self._spawn
        )
        self.probes = Prober(
            clock,
            limits.probe_starts_max,
            self.starter.find_probe_target,
            self.post_event,
            self._spawn,
            self._discovery.before_ready,
        )
        self._failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._detached = False
        self._stopping_all = False

    # --- public interface ---

    @property
    def tasks(self) -> Mapping[str, LocalTask]:
        return self._tasks

    @property
    def journal_fault(self) -> str:
        return self._journal.fault

    def is_journaled(self, task_id: str) -> bool:
        return task_id not in self._journal.unsaved

    def count_states(self) -> Counter[TaskState]:
        return Counter(task.state for task in self._tasks.values())

    def find_executor(self, task_id: str) -> Executor | None:
        """Return the task's executor, or None if the task is unknown or its executor is not available."""
        task = self._tasks.get(task_id)
        return self.executors.find(task) if task else None

    async def recover(
        self,
        tasks: Iterable[LocalTask],
        *,
        incarnation: int,
        awaited: Collection[str] = frozenset(),
        on_known: Callable[[], None] = lambda: None,
    ) -> None:
        """Restore the tasks from the journal and adopt their existing processes and containers.

        Tasks whose executor is in `awaited` are left unchanged until `add_executor` is called, because their state is
        unknown. `on_known` is called after the tasks are loaded and before any action is taken, so a task that it stops
        is not started.

        Report sequence numbers start at `incarnation`, which is at least the wall clock time in milliseconds. They are
        therefore higher than the numbers of any previous agent process, even if that process could not write its
        journal.
        """
        self._sequence_floor = incarnation
        for task in tasks:
            self._add(task)
            self.fences.recover(task)
        self._volume_locks.recover()
        self._writers.recover()
        self._gpus.recover()
        for task in list(self._tasks.values()):
            self._report(task)
        self.tasks_loaded = True
        on_known()
        instances = await self.executors.adopt(awaited)
        self._adopt(instances, {task.desired.spec.executor.value for task in self._tasks.values()} - set(awaited))
        for task in list(self._tasks.values()):
            if reason := self.executors.describe_pending(task):
                self.post_event(task.id, StatusMessageChanged(task.attempt, f"state unknown: {reason}"))

    async def add_executor(self, executor: Executor) -> None:
        """Register an executor that became available after startup, and resume its tasks.

        Raises ExecutorError, in which case nothing is changed.
        """
        self._adopt(await self.executors.add(executor), {executor.name})
        self.orphans.remove_unlisted()

    def set_note(self, task_id: str, attempt: int, note: str, reason_code: str = "") -> None:
        """Set the status message of an active task attempt. An empty string clears the note."""
        self._prefetcher.set_progress(task_id, note)
        self.post_event(task_id, StatusMessageChanged(attempt, note, reason_code))

    def report_again(self, task_id: str) -> None:
        """Send a new report for a running task after its mount details or its prefetch status have changed."""
        self.post_event(task_id, Annotated())

    def _adopt(self, instances: Iterable[Instance], executors: Collection[str]) -> None:
        for task_id, instance in self.orphans.match(instances, executors).items():
            self.post_event(task_id, Adopted(instance))

    def assign(self, desired: TaskDesired) -> None:
        """Apply a task assignment from the coordinator."""
        existing = self._tasks.get(desired.id)
        if existing is None:
            self._accept(desired)
        elif self._is_applied(existing, desired):
            return
        event = self._queued_assignments[desired.id] = Assigned(desired)
        self.post_event(desired.id, event)

    def _is_applied(self, task: LocalTask, desired: TaskDesired) -> bool:
        """Return whether an assignment changes nothing. An assignment that reverts a queued change is still needed."""
        is_current = task.desired == desired and task.id not in self._queued_assignments
        return is_current and task.listed and task.state is not TaskState.ACCEPTED

    def stop(self, task_id: str, reason: str) -> None:
        """Stop a task without a request from a coordinator. The task is not restarted."""
        self.post_event(task_id, StopRequested(reason))

    def interrupt(self, task_id: str, reason: str = "") -> None:
        """Restart a running task. For a shutdown of the host, call `suspend_starts` first."""
        self.post_event(task_id, Interrupted(reason))

    def suspend_starts(self) -> None:
        """Start no more attempts. The next agent process starts the tasks that are still assigned."""
        self._stopping_all = True

    def unassign(self, task_id: str) -> None:
        """Stop and remove a task that the coordinator no longer assigns to this node."""
        if self.orphans.listed is not None:
            self.orphans.listed.discard(task_id)
        if task_id in self._tasks:
            self.post_event(task_id, Unlisted())

    def unassign_others(self, listed: set[str]) -> None:
        """Stop and remove all tasks that are no longer assigned to this node. `listed` is the complete set of assigned
        task IDs.
        """
        for task_id in sorted(self._tasks.keys() - listed):
            self.unassign(task_id)
        self.orphans.listed = listed
        self.orphans.remove_unlisted()
        self._spawn(self._files.sweep(self.orphans.may_run))
        self.orphans.sweep_folders()

    def lock_volume_for_copy(self, volume_id: str) -> AbstractContextManager[None]:
        """Block tasks from using a volume while it is copied. Raises TemporaryError if a task may still write to it."""
        if orphans := self.orphans.list_ids():
            raise TemporaryError(f"orphaned task {orphans[0]} has not stopped yet and may be using the volume")
        return self._volume_locks.lock_for_copy(volume_id)

    async def run(self) -> None:
        """Periodically retry failed disk writes, until canceled. Exceptions from background work are raised here."""
        while True:
            await asyncio.wait({self._failed}, timeout=self._limits.journal_retry_s)
            if self._failed.done():
                self._failed.result()
            if self._volumes is not None:
                await self._volumes.record_created()
            await self._writers.update_warnings()
            for task_id in sorted(self._journal.unsaved):
                async with self._lock(task_id):
                    if task_id in self._tasks:
                        await self._journal.save(self._tasks[task_id])

    def detach(self) -> None:
        """Cancel all background work, leaving the tasks running."""
        self._detached = True
        self.probes.close()
        for background in list(self._background):
            background.cancel()

    # --- task state transitions ---

    def _add(self, task: LocalTask) -> None:
        register_environment_secrets(task.desired.spec.env)
        self._files.store.register(task.desired)
        floor = max(task.sequence, self._sequence_floor)
        self._tasks[task.id] = replace(task, sequence=floor)
        self._hooks.after_step(task)
        self._logs.after_step(task)

    def _accept(self, desired: TaskDesired) -> None:
        if (orphan := self.orphans.found.pop(desired.id, None)) is None:
            self._add(accept(desired, sequence=self._clock.wall_ms()))
        else:
            self._add(accept_orphan(desired, orphan, sequence=self._clock.wall_ms()))
            self.post_event(desired.id, Adopted(orphan))

    def post_event(self, task_id: str, event: Event) -> None:
        """Queue an event for the state machine of a task."""
        self._spawn(self._handle_event(task_id, event))

    async def _handle_event(self, task_id: str, event: Event) -> None:
        """Apply one event to a task. The events of a task are processed one at a time, in order."""
        async with self._lock(task_id), self._prepare_fence_removal(task_id, event):
            # Expired deadlines come first, because the event may be an exit that a watchdog has caused.
            for expiration in self._list_expirations(task_id):
                await self._apply_event(task_id, expiration)
            await self._apply_event(task_id, event)
            if self._queued_assignments.get(task_id) is event:
                del self._queued_assignments[task_id]

    def _prepare_fence_removal(self, task_id: str, event: Event) -> AbstractAsyncContextManager[None]:
        task = self._tasks.get(task_id)
        if task is not None and task.desired.fence and isinstance(event, Assigned) and not event.desired.fence:
            return self.fences.remove_from_watchdog(task_id)
        return nullcontext()

    def _list_expirations(self, task_id: str) -> list[Event]:
        """Return an event for each expired deadline of a task and, if the task is a sidecar, of its owner."""
        if (task := self._tasks.get(task_id)) is None:
            return []
        events: list[Event] = [FenceExpired(task.attempt)] if self.fences.has_expired(task) else []
        if reason := self.stop_if_overdue(task):
            events.append(StopRequested(reason))
        owner = self._tasks.get(task.desired.owner_task_id)
        if owner is not None and self._has_exceeded_deadline(owner):
            events.append(build_interruption(task))
        return events

    def _has_exceeded_deadline(self, task: LocalTask) -> bool:
        is_recorded = task.fence_expired or is_fenced(task)
        return is_recorded or self.fences.has_expired(task) or bool(self.stop_if_overdue(task))

    async def _apply_event(self, task_id: str, event: Event) -> None:
        before = self._tasks.get(task_id)
        if before is None or self._detached:
            return
        after, actions = step(before, redact_failure(event), self._now())
        if after == before and not actions:
            return
        if after != before and not await self._journal.save(after) and any(isinstance(a, Start) for a in actions):
            # Never start an attempt that is not in the journal. Treat the start as failed instead.
            self._blockers.blocked.add(task_id)
            fault = StartFailed(after.attempt, StartFault.AGENT, self.journal_fault)
            after, actions = step(after, fault, self._now())
        self._tasks[task_id] = after
        self.transitions.record(before, after)
        self._hooks.after_step(after)
        self._logs.after_step(after)
        self._sidecars.after_step(after)
        self.fences.after_step(before, after)
        self._prefetcher.update(after)
        for action in actions:
            self._execute_action(after, action)
        if self.find_executor(task_id) is not None:
            self.probes.update(after)
        self._discovery.update(after)

    def _execute_action(self, task: LocalTask, action: Action) -> None:
        match action:
            case Report():
                self._report(task)
            case Start() | ScheduleAt() if self._stopping_all:
                pass
            case Start(attempt):
                self._spawn(self._start(task, attempt))
            case Watch(attempt):
                if (task.id, attempt) not in self._watched:
                    self._watched.add((task.id, attempt))
                    self._spawn(self._watch(task, attempt))
            case Stop(attempt, grace_s):
                self._spawn(self.stopper.stop(task, attempt, grace_s))
            case ScheduleAt(monotonic_s, attempt):
                self._spawn(self._schedule(task.id, monotonic_s, attempt))
            case Remove():
                self._spawn(self._remove(task))

    def _report(self, task: LocalTask) -> None:
        host = self._settings.advertise_address.rpartition(":")[0]
        report = observe(task, node_id=self._settings.node_id, host=host)
        if self._mounts is not None:
            report = self._mounts.annotate(report)
        if fence := self.fences.find_acknowledged(task.id):
            report = replace(report, fence=fence)
        self._reports.put(
            replace(report, gpus=self._gpus.get_allocated(task), prefetch=self._prefetcher.find_status(task.id))
        )

    # --- actions --------------------------------------------------------------------------------

    async def _start(self, task: LocalTask, attempt: int) -> None:
        await self._handle_event(task.id, await self.starter.start(task, attempt))

    async def _watch(self, task: LocalTask, attempt: int) -> None:
        try:
            instance = await self.executors.wait(task, attempt, self._limits.wait_retry_s)
        finally:
            self._watched.discard((task.id, attempt))
        await self._files.clear(task.desired)
        await self._handle_event(task.id, Exited(instance))

    async def _schedule(self, task_id: str, monotonic_s: float, attempt: int) -> None:
        await asyncio.sleep(max(0.0, monotonic_s - self._clock.monotonic_s()))
        await self._blockers.wait_until_unblocked(task_id)
        await self._handle_event(task_id, BackoffOver(attempt))

    async def _remove(self, task: LocalTask) -> None:
        """Remove a finished task, retrying until its files have been deleted."""
        while True:
            await self._logs.before_remove(task.id)
            async with self._lock(task.id):
                current = self._tasks.get(task.id)
                if current is None or current.listed:
                    return
                try:
                    with suppress(PermanentError):  # the node no longer has this executor
                        await self.executors.get(task).remove(task.id)
                    await self._files.clear(task.desired)
                    await self._files.store.forget(task.id)
                    if self._mounts is not None:
                        await self._mounts.forget(task.desired)
                    await self._journal.delete(task.id)
                except (ExecutorError, OSError) as error:
                    logger.warning("cannot remove task {task} yet: {}", error, task=task.id)
                else:
                    self._tasks.pop(task.id)
                    self.probes.forget(task.id)
                    self.starter.forget(task.id)
                    self._sidecars.forget(task.id)
                    self._prefetcher.forget(task.id)
                    self._hooks.forget(task.id)
                    self._logs.forget(task.id)
                    self._reports.forget(task.id)
                    if any(volume.folder for volume in task.desired.spec.volumes):
                        self.orphans.sweep_folders()
                    return
            await asyncio.sleep(self._limits.remove_retry_s)

    # --- clock, locks and background work ---

    def _now(self) -> Moment:
        """Return the current monotonic and wall clock times.

        Decisions use the monotonic time, which counts seconds since boot and includes system sleep. The wall clock time
        is only for display.
        """
        return Moment(self._clock.monotonic_s(), self._clock.wall_ms())

    def _lock(self, task_id: str) -> asyncio.Lock:
        return self._locks.setdefault(task_id, asyncio.Lock())

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._background.add(task)
        task.add_done_callback(self._on_done)
        return task

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._background.discard(task)
        if not task.cancelled() and (error := task.exception()) and not self._failed.done():
            # This is a bug. `run` raises the exception and the agent exits, but its tasks keep running.
            self._failed.set_exception(error)
