"""Measure the files that containers have written, and remove the large containers of terminated tasks.

A terminated task normally keeps its container until its record is deleted. The container is removed earlier if the
leader discards it (`core.orchestration.disk_reclaim`), or if it is very large and an update has replaced the task.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field

from loguru import logger

from cloudless.adapters.docker.executor import DockerExecutor
from cloudless.agent.state.disk_space import DiskMonitor
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import TaskState
from cloudless.core.model.node_condition import CONTAINERS_MAX
from cloudless.core.monitoring.disk_usage.measurements import UNKNOWN_SIZE
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

POLL_PERIOD_S, FULL_DISK_POLL_PERIOD_S = 2.0, 0.2
MEASURE_PERIOD_S = 60.0
MEASURE_TIMEOUT_S = 60.0
REMOVAL_RETRY_S = 5.0
REPORTED_MIN_BYTES = 32 << 20
REPLACED_MIN_BYTES = 256 << 20


@dataclass(slots=True)
class ContainerFiles:
    """Terminated tasks are measured once. Running tasks are measured periodically, but only while the disk is full."""

    runner: TaskRunner
    disks: DiskMonitor
    clock: Clock
    _sizes_bytes: dict[str, int] = field(default_factory=dict)
    _due_s: dict[str, float] = field(default_factory=dict)
    _final_ids: set[str] = field(default_factory=set)
    _removed_ids: set[str] = field(default_factory=set)

    def list_large(self) -> dict[str, int]:
        """Return the size of the largest containers by task ID, rounded down so that it rarely changes."""
        sizes_bytes = sorted(self._sizes_bytes.items(), key=lambda entry: -entry[1])[:CONTAINERS_MAX]
        return {task_id: size >> 24 << 24 for task_id, size in sizes_bytes if size >= REPORTED_MIN_BYTES}

    async def run(self) -> None:
        async with asyncio.TaskGroup() as loops:  # A slow measurement must not delay a removal.
            loops.create_task(self._measure_periodically())
            loops.create_task(self._remove_periodically())

    async def measure(self, task: LocalTask, timeout_s: float) -> int:
        executor = self.runner.executors.find(task)
        if not isinstance(executor, DockerExecutor):
            return 0
        with suppress(CloudlessError, OSError, TimeoutError):
            return await asyncio.wait_for(executor.measure_written_bytes(task.id, with_volumes=False), timeout_s)
        return UNKNOWN_SIZE

    async def update_sizes(self) -> None:
        tasks, replaced_ids = self.runner.tasks, self._list_replaced_ids()
        is_low = bool(self.disks.list_conditions())
        relevant_ids = {
            task.id
            for task in tasks.values()
            if self.disks.fault or task.id in replaced_ids or (is_low and is_final(task.state))
        } - self._removed_ids
        self._sizes_bytes = {id: size for id, size in self._sizes_bytes.items() if id in relevant_ids}
        self._due_s = {id: due_s for id, due_s in self._due_s.items() if id in relevant_ids}
        self._final_ids &= relevant_ids
        for task_id in sorted(relevant_ids - self._final_ids):
            if task_id in tasks and self.clock.monotonic_s() >= self._due_s.get(task_id, 0.0):
                await self._update_size(tasks[task_id])

    async def remove_unneeded(self) -> None:
        self._removed_ids.intersection_update(self.runner.tasks)
        large_ids = {task_id for task_id, size in self._sizes_bytes.items() if size >= REPLACED_MIN_BYTES}
        unneeded_ids = large_ids and large_ids & self._list_replaced_ids()
        for task in list(self.runner.tasks.values()):
            is_unneeded = task.desired.discards_container or task.id in unneeded_ids
            if is_unneeded and is_final(task.state) and task.id not in self._removed_ids:
                await self._remove(task)

    async def _measure_periodically(self) -> None:
        while True:
            await self.update_sizes()
            await self.clock.sleep(POLL_PERIOD_S)

    async def _remove_periodically(self) -> None:
        while True:
            await self.remove_unneeded()
            await self.clock.sleep(FULL_DISK_POLL_PERIOD_S if self.disks.fault else POLL_PERIOD_S)

    async def _update_size(self, task: LocalTask) -> None:
        size_bytes = await self.measure(task, MEASURE_TIMEOUT_S)
        self._due_s[task.id] = self.clock.monotonic_s() + MEASURE_PERIOD_S
        if size_bytes != UNKNOWN_SIZE and task.id not in self._removed_ids:
            self._sizes_bytes[task.id] = size_bytes
            if is_final(task.state):
                self._final_ids.add(task.id)

    def _list_replaced_ids(self) -> set[str]:
        """Return the terminated tasks in whose slot a later task with another template is running on this node."""
        tasks = [task for task in self.runner.tasks.values() if not task.desired.run]
        running = {_get_slot(task): task.desired for task in tasks if task.state is TaskState.RUNNING}
        return {
            task.id
            for task in tasks
            if is_final(task.state) and (successor := running.get(_get_slot(task)))
            if successor.task_generation > task.desired.task_generation
        }

    async def _remove(self, task: LocalTask) -> None:
        await self.runner.logs.before_remove(task.id)
        try:
            async with self.runner.get_lock(task.id):
                await self.runner.executors.get(task).remove(task.id)
        except (CloudlessError, OSError) as error:
            logger.warning("cannot remove the container of task {task} yet: {}", error, task=task.id)
            await self.clock.sleep(REMOVAL_RETRY_S)
            return
        logger.info("removed the container of task {task} to free disk space", task=task.id)
        await self.disks.check()  # first, so that the leader never sees a full disk without this container
        self._removed_ids.add(task.id)
        self._sizes_bytes.pop(task.id, None)


def _get_slot(task: LocalTask) -> tuple[str, int]:
    return task.desired.workload_uid, task.desired.slot
