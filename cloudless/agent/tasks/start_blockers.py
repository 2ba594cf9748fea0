"""Check the conditions that a task must wait for before it starts."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from cloudless.agent.state.network_drives import DriveMonitor
from cloudless.agent.tasks.duplicate_database_check import WriterGuard
from cloudless.agent.tasks.executor_registry import Executors
from cloudless.agent.tasks.gpu_allocator import GpuAllocator
from cloudless.agent.tasks.rollout_overlap import OverlapGuard
from cloudless.agent.tasks.sidecars import Sidecars
from cloudless.agent.tasks.volumes.locks import WAITING_FOR_COPY, VolumeLocks, describe_wait, list_lock_keys
from cloudless.core.reason_codes import Reason
from cloudless.core.tasks.state_machine_types import LocalTask


@dataclass(frozen=True, slots=True, kw_only=True)
class StartBlockers:
    """The components that can delay the start of a task."""

    executors: Executors
    sidecars: Sidecars
    volume_locks: VolumeLocks
    overlaps: OverlapGuard
    writers: WriterGuard
    gpus: GpuAllocator
    drives: DriveMonitor | None
    list_orphans: Callable[[], list[str]]
    find_node_fault: Callable[[], Awaitable[str]]
    find_fence_blocker: Callable[[str], Awaitable[str]]

    async def find(self, task: LocalTask) -> Reason:
        """Return the first reason why the task cannot start now, or an empty reason if it can."""
        return (
            Reason(self.executors.describe_pending(task) or self.sidecars.find_blocker(task.desired))
            or self._find_volume_conflict(task)
            or await self.overlaps.find_blocker(task.desired)
            or await self.writers.find_blocker(task)
            or Reason(
                self.gpus.find_blocker(task.desired)
                or await self.find_node_fault()
                or await self.find_fence_blocker(task.id)
                or (await self.drives.find_fault(task.desired.spec.volumes) if self.drives else "")
            )
        )

    def _find_volume_conflict(self, task: LocalTask) -> Reason:
        """A task must wait while one of its exclusive volumes is in use or is being copied."""
        if self.volume_locks.is_being_copied(task.desired):
            return Reason(WAITING_FOR_COPY)
        if holder := self.volume_locks.find_holder(task.desired):
            return describe_wait(holder)
        if list_lock_keys(task.desired) and (orphans := self.list_orphans()):
            return Reason(f"waiting for orphaned task {orphans[0]} to stop because it may be using the same volume")
        return Reason()
