"""Stop the tasks that have a volume fence when the node's lease expires (`core.tasks.fence_lease`).

The agent and the watchdog enforce the same deadlines. A renewal takes effect in the agent only after the watchdog has
received it. The agent can therefore attribute every stop by the watchdog to the fence, and resumes the task later.
To preserve this after a crash, the saved lease does not advance while an expiration is missing from the journal, and a
fence is removed from the watchdog before it is removed from the journal. If the watchdog cannot be updated, the removal
continues, and the watchdog of a previous agent process may still stop the task.

A fence that is added to an existing task is *pending* until the node has a recent lease, so that adding the fence does
not stop the task. A pending fence is neither enforced nor acknowledged.

The watchdog kills tasks through their cgroups, without Docker or the agent. With a new lease, a replica resumes
regardless of its restart policy, but an interrupted run is not repeated. A task whose volume has manual failover needs
no lease, but starts only after the agent has received its assignments.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

from loguru import logger

from cloudless.agent.coordinators.assignments import AssignmentGate
from cloudless.agent.coordinators.fence_lease_file import FenceLeaseFile
from cloudless.agent.tasks.lifecycle_hooks import FenceHooks
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import TaskState, VolumeFence
from cloudless.core.tasks.disconnect_timeout import LastContact
from cloudless.core.tasks.fence_lease import FenceDeadline, FenceLease, build_deadline, extend_deadline
from cloudless.core.tasks.state_machine_types import FenceAcknowledged, FenceExpired, LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.ports import Clock

POLL_PERIOD_S = 0.5
PING_AFTER_S = 2.5
"""The age of the lease at which the agent sends extra heartbeats. A busy agent otherwise sends none."""
PING_PERIOD_S = 1.0
SAVE_PERIOD_S = 1.5
"""How often the lease is saved, so that a restarted agent does not stop its tasks."""
NO_LEASE = "waiting for the coordinators to confirm that the container's volume is still on this node"

SendDeadlines = Callable[[Sequence[FenceDeadline]], Awaitable[None]]
"""A callback that replaces the deadlines of the watchdog. It raises OSError if no watchdog is available."""


class FenceMonitor(FenceHooks):
    """Assign the monitor to `runner.fences` before the runner recovers its tasks, and keep `run` running."""

    def __init__(
        self,
        gate: AssignmentGate,
        runner: TaskRunner,
        clock: Clock,
        boot_id: str,
        send_deadlines: SendDeadlines,
        lease_file: FenceLeaseFile | None = None,
    ) -> None:
        self._gate = gate
        self._runner = runner
        self._clock = clock
        self._boot_id = boot_id
        self._send_deadlines = send_deadlines
        self._lease = FenceLease()
        self._lease_file = lease_file
        saved = (gate.head.fence_lease, lease_file.read() if lease_file is not None else LastContact())
        valid_s = (lease.heard_s for lease in saved if boot_id and lease.boot_id == boot_id)
        self._saved_s = max(valid_s, default=-math.inf)
        self._pinged_s = -math.inf
        self._deadlines: dict[str, FenceDeadline] = {}
        self._acknowledged: dict[str, VolumeFence] = {}
        self._pending: set[str] = set()
        self._removing: set[str] = set()
        self._posted: set[tuple[str, int]] = set()
        self._watchdog_error = ""
        self._sending = asyncio.Lock()
        self._in_use = asyncio.Event()
        self._in_use.set()  # the first update replaces the watchdog of the previous agent process

    def record_reachable(self, reachable_s: float, revision: int) -> None:
        self._lease = self._lease.apply_response(reachable_s, revision)

    def record_assignments(self, revision: int) -> None:
        self._lease = self._lease.apply_assignments(revision)

    async def run(self, send_heartbeats: Callable[[], None]) -> None:
        """Run until canceled. Each job has its own loop, so that a hung disk or watchdog cannot delay a stop."""
        async with asyncio.TaskGroup() as loops:
            for job in (partial(self._check_deadlines, send_heartbeats), self._update_watchdog, self._save_lease):
                loops.create_task(self._repeat(job))

    # --- hooks of the task runner ---

    def recover(self, task: LocalTask) -> None:
        if (fence := task.desired.fence) is not None:
            self._deadlines[task.id] = build_deadline(task, fence, self._saved_s)

    def after_step(self, before: LocalTask, after: LocalTask) -> None:
        if after.desired.fence is not None:
            self._in_use.set()
            if before.desired.fence is None:
                self._pending.add(after.id)

    @asynccontextmanager
    async def remove_from_watchdog(self, task_id: str) -> AsyncIterator[None]:
        self._removing.add(task_id)
        try:
            await self._update_watchdog()
            yield
        finally:
            self._removing.discard(task_id)

    def has_expired(self, task: LocalTask) -> bool:
        if (fence := task.desired.fence) is None or task.id in self._pending:
            return False
        return self._clock.monotonic_s() >= self._get_deadline(task, fence).stop_at_s

    def limit_grace_s(self, task: LocalTask, grace_s: float) -> float:
        if (fence := task.desired.fence) is None:
            return grace_s
        return max(0.0, min(grace_s, self._get_deadline(task, fence).kill_at_s - self._clock.monotonic_s()))

    def awaits_lease(self, task: LocalTask) -> bool:
        if (fence := task.desired.fence) is None:  # a user may have failed the volume over while the host was off
            return bool(task.desired.protected_volume_ids) and not self._lease.applied_revision
        # A saved lease permits no start, because the previous agent process may have crashed before it journaled the
        # assignments on which that lease depended.
        return self._clock.monotonic_s() >= self._lease.renewed_s + fence.stop_after_s

    async def find_start_blocker(self, task: LocalTask) -> str:
        if self.awaits_lease(task):
            return NO_LEASE
        if task.desired.fence is None:
            return ""
        await self._update_watchdog()
        return self._watchdog_error

    def find_acknowledged(self, task_id: str) -> VolumeFence | None:
        return self._acknowledged.get(task_id)

    # --- background jobs ---

    async def _repeat(self, job: Callable[[], Awaitable[None]]) -> None:
        while True:
            await self._in_use.wait()
            await job()
            await asyncio.sleep(POLL_PERIOD_S)

    async def _check_deadlines(self, send_heartbeats: Callable[[], None]) -> None:
        fenced, now_s = self._list_fenced(), self._clock.monotonic_s()
        expired = {(task.id, task.attempt) for task, _ in fenced if self.has_expired(task)}
        for task_id, attempt in sorted(expired - self._posted):
            logger.warning("the volume fence of task {task} has expired", task=task_id)
            self._runner.post_event(task_id, FenceExpired(attempt))
        self._posted = expired
        if fenced and now_s >= max(self._lease.renewed_s + PING_AFTER_S, self._pinged_s + PING_PERIOD_S):
            self._pinged_s = now_s
            send_heartbeats()

    async def _update_watchdog(self) -> None:
        async with self._sending:
            if self._clock.monotonic_s() < self._lease.renewed_s + PING_AFTER_S:
                self._pending.clear()
            fenced = [(task, fence) for task, fence in self._list_fenced() if task.id not in self._pending]
            deadlines = [self._extend(build_deadline(task, fence, self._renewed_s)) for task, fence in fenced]
            enforced = [deadline for deadline in deadlines if deadline.task_id not in self._removing]
            try:
                await self._send_deadlines(enforced)
            except OSError as error:
                message = f"cannot start the watchdog that enforces volume fences: {error.strerror or error}"
                if message != self._watchdog_error:
                    logger.warning("{}", message)
                self._watchdog_error = message
                return
            self._watchdog_error = ""
            # A deadline may have expired while its renewal was being sent.
            self._deadlines = {deadline.task_id: self._extend(deadline) for deadline in deadlines}
            self._acknowledge({task.id: fence for task, fence in fenced})
            if not fenced and not self._list_fenced():
                self._in_use.clear()

    def _acknowledge(self, fences: dict[str, VolumeFence]) -> None:
        self._acknowledged = {task_id: fence for task_id, fence in self._acknowledged.items() if task_id in fences}
        for task_id, fence in fences.items():
            if self._acknowledged.get(task_id) != fence and self._runner.is_journaled(task_id):
                self._acknowledged[task_id] = fence
                self._runner.post_event(task_id, FenceAcknowledged())

    async def _save_lease(self) -> None:
        """Save the lease for the next agent process. The saved lease must not extend the watchdog's deadlines."""
        fenced, renewed_s = self._list_fenced(), self._lease.renewed_s
        for task, fence in fenced:
            if self._needs_saved_deadline(task):
                renewed_s = min(renewed_s, self._get_deadline(task, fence).stop_at_s - fence.stop_after_s)
        if fenced and renewed_s > self._saved_s + SAVE_PERIOD_S:
            self._saved_s = renewed_s
            await self._write_lease(LastContact(renewed_s, self._boot_id))

    async def _write_lease(self, lease: LastContact) -> None:
        """Use the journal if the node has no usable tmpfs."""
        if self._lease_file is not None:
            with suppress(OSError):
                self._lease_file.write(lease)
                return
        await self._gate.save_fence_lease(lease)

    def _needs_saved_deadline(self, task: LocalTask) -> bool:
        if task.fence_expired:
            return not self._runner.is_journaled(task.id)
        return task.state in (TaskState.STARTING, TaskState.RUNNING) and task.id not in self._pending

    # --- deadlines ---

    @property
    def _renewed_s(self) -> float:
        return max(self._saved_s, self._lease.renewed_s)

    def _list_fenced(self) -> list[tuple[LocalTask, VolumeFence]]:
        """Include tasks that wait for a restart, because Docker may still carry out a start that has timed out."""
        tasks = self._runner.tasks.values()
        return [(task, task.desired.fence) for task in tasks if task.desired.fence and not is_final(task.state)]

    def _get_deadline(self, task: LocalTask, fence: VolumeFence) -> FenceDeadline:
        existing = self._deadlines.get(task.id)
        if existing is None or existing.attempt < task.attempt:
            existing = self._deadlines[task.id] = build_deadline(task, fence, self._renewed_s)
        return existing

    def _extend(self, renewed: FenceDeadline) -> FenceDeadline:
        return extend_deadline(self._deadlines.get(renewed.task_id), renewed, self._clock.monotonic_s())
