"""Remove a finished task from the node.

The journal entry is deleted after the task's container and files, so a restarted agent can complete the removal.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from loguru import logger

from cloudless.agent.tasks.executor_registry import Executors
from cloudless.agent.tasks.file_injection import TaskFiles
from cloudless.agent.tasks.journal_writer import JournalWriter
from cloudless.agent.tasks.log_hooks import LogHooks
from cloudless.agent.tasks.mount_sources import TaskMounts
from cloudless.agent.tasks.orphans import Orphans
from cloudless.core.tasks.state_machine_types import (
    LocalTask,
)
from cloudless.errors import ExecutorError, PermanentError


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskRemover:
    """Deletes a task from the disk and from `tasks`, and then passes its ID to each callback in `on_removed`."""

    tasks: dict[str, LocalTask]
    executors: Executors
    files: TaskFiles
    mounts: TaskMounts | None
    journal: JournalWriter
    logs: LogHooks
    orphans: Orphans
    retry_s: float
    get_task_lock: Callable[[str], asyncio.Lock]
    on_removed: Sequence[Callable[[str], None]]

    async def remove(self, task: LocalTask) -> None:
        """Remove a finished task, retrying until its files have been deleted."""
        while True:
            await self.logs.before_remove(task.id)
            async with self.get_task_lock(task.id):
                current = self.tasks.get(task.id)
                if current is None or current.listed:
                    return
                try:
                    with suppress(PermanentError):  # the node no longer has this executor
                        await self.executors.get(task).remove(task.id)
                    await self.files.clear(task.desired)
                    await self.files.store.forget(task.id)
                    if self.mounts is not None:
                        await self.mounts.forget(task.desired)
                    await self.journal.delete(task.id)
                except (ExecutorError, OSError) as error:
                    logger.warning("cannot remove task {task} yet: {}", error, task=task.id)
                else:
                    self.tasks.pop(task.id)
                    for forget in self.on_removed:
                        forget(task.id)
                    if any(volume.folder for volume in task.desired.spec.volumes):
                        self.orphans.sweep_folders()
                    return
            await asyncio.sleep(self.retry_s)
